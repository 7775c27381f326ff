//! Runs a transfer as a Lua script on Valkey, with fsync before each response.
//!
//! Finds `valkey-server`, `valkey-cli` and `valkey-benchmark` on the search path.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::compare::output;
use crate::failure::Failure;
use crate::peers::Servers;

const PORT: &str = "16379";

/// The number of transfers in one run, which takes a few seconds.
const TRANSFERS: u64 = 200_000;

const TRANSFER: &str = "local from = tonumber(redis.call('GET', KEYS[1]) or 1e9) if from < 1 then \
    return 0 end redis.call('SET', KEYS[1], from - 1) redis.call('SET', KEYS[2], \
    (redis.call('GET', KEYS[2]) or 1e9) + 1) return 1";

/// Returns `None` if Valkey is not installed.
pub fn version() -> Option<String> {
    output(Path::new("valkey-server"), &["--version".into()]).ok()
}

/// Returns the transfers per second among 10,000 accounts, with 256 in flight on 4 connections.
pub fn transfer_rate() -> Result<f64, Failure> {
    let (directory, mut server) = (tempfile::tempdir_in("target")?, Command::new("valkey-server"));
    server.args(["--bind", "127.0.0.1", "--port", PORT, "--save", ""]);
    server.args(["--appendonly", "yes", "--appendfsync", "always"]);
    let _server = Servers(vec![server.current_dir(&directory).stdout(Stdio::null()).spawn()?]);
    std::thread::sleep(Duration::from_secs(1));
    let load = ["-p", PORT, "SCRIPT", "LOAD", TRANSFER].map(String::from);
    let hash = output(Path::new("valkey-cli"), &load)?;
    let arguments = format!(
        "-p {PORT} --csv -n {TRANSFERS} -c 4 -P 64 -r 10000 EVALSHA {hash} 2 __rand_int__ \
         __rand_int__"
    );
    let arguments = Vec::from_iter(arguments.split_whitespace().map(String::from));
    let table = output(Path::new("valkey-benchmark"), &arguments)?;
    let rate = table.lines().nth(1).and_then(|row| row.split(',').nth(1));
    Ok(rate.ok_or("valkey-benchmark printed no rate")?.trim_matches('"').parse()?)
}

//! Compares a transfer function on an embedded node with a Lua script on Redis. Both fsync before
//! responding.
//!
//! Finds `redis-server` and `redis-benchmark` on the search path. Redis incurs socket overhead that
//! the embedded node does not.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use tokio_real::runtime::Runtime;

use crate::compare::median;
use crate::failure::Failure;
use crate::load;
use crate::peers::Servers;

const IN_FLIGHT: usize = 1_000;
const PORT: &str = "16379";

const TRANSFER: &str = "local from = tonumber(redis.call('GET', KEYS[1]) or 1e9) if from < 1 then \
    return 0 end redis.call('SET', KEYS[1], from - 1) redis.call('SET', KEYS[2], \
    (redis.call('GET', KEYS[2]) or 1e9) + 1) return 1";

/// Runs the benchmark three times on each system.
pub fn measure(bank: &[u8], time: Duration) -> Result<(), Failure> {
    let Ok(version) = Command::new("redis-server").arg("--version").output() else {
        println!("\nAspen vs. Redis: NOT RUN, Redis is not installed");
        return Ok(());
    };
    print!("\ntransfers, {IN_FLIGHT} in flight, vs. {}", String::from_utf8(version.stdout)?);
    let (directory, runtime) = (tempfile::tempdir_in("target")?, Runtime::new()?);
    let _redis = start(directory.path())?;
    let store = runtime.block_on(aspen_node::open(directory.path().join("aspen")))?;
    let (client, mut rates) = (store.client(), [vec![], vec![], vec![]]);
    runtime.block_on(load::open_accounts(&client, bank))?;
    for _ in 0..3 {
        let ours = runtime.block_on(load::run(&client, load::transfer, IN_FLIGHT, time))?;
        let turn = [ours.rate, on_redis(ours.count, 1)?, on_redis(ours.count, 20)?];
        rates.iter_mut().zip(turn).for_each(|(all, rate)| all.push(rate));
    }
    runtime.block_on(store.close());
    let names = ["Aspen, embedded", "Redis", "Redis, pipelines of 20"];
    let rates = rates.map(median);
    for (name, rate) in names.into_iter().zip(rates) {
        println!("{name:<24} Aspen: {:.2}x relative to {rate:.0}/s", rates[0] / rate);
    }
    Ok(())
}

fn start(directory: &Path) -> Result<Servers, Failure> {
    let mut server = Command::new("redis-server");
    server.args([
        "--bind",
        "127.0.0.1",
        "--port",
        PORT,
        "--save",
        "",
        "--appendonly",
        "yes",
        "--appendfsync",
        "always",
    ]);
    Ok(Servers(vec![server.current_dir(directory).stdout(Stdio::null()).spawn()?]))
}

/// Runs `count` transfers, with `pipeline` requests in flight per connection, and returns the
/// throughput.
fn on_redis(count: u64, pipeline: usize) -> Result<f64, Failure> {
    let hash =
        Command::new("redis-cli").args(["-p", PORT, "SCRIPT", "LOAD", TRANSFER]).output()?.stdout;
    let (hash, connections) = (String::from_utf8(hash)?, IN_FLIGHT / pipeline);
    let args = format!(
        "-p {PORT} --csv -n {count} -c {connections} -P {pipeline} -r 10000 EVALSHA {hash} 2 \
         __rand_int__ __rand_int__"
    );
    let table = String::from_utf8(
        Command::new("redis-benchmark").args(args.split_whitespace()).output()?.stdout,
    )?;
    let rate = table.lines().nth(1).and_then(|row| row.split(',').nth(1));
    Ok(rate.ok_or("redis-benchmark failed")?.trim_matches('"').parse()?)
}

//! `aspen top` on a terminal.

use std::io::{Read, Write};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::process::server::{ASPEN, path, require, run};
use crate::process::txn::Node;

#[test]
fn process_top_shows_the_cluster_on_a_terminal_and_exits() {
    let node = Node::start(2);
    let (code, _, errors) = run(&node.dir, &["top"]);
    assert!(code == 2 && errors.contains("aspen status --watch"), "{errors}");
    // `script` from util-linux provides a pseudoterminal.
    let mut command = Command::new("script");
    let top = format!("stty rows 24 cols 80; {ASPEN} --connect {} top", path(&node.dir));
    command.args(["-qec", &top, "/dev/null"]).env("TERM", "xterm-256color");
    let mut script = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let (mut output, mut seen) = (script.stdout.take().unwrap(), vec![]);
    let mut read = |until: &str| {
        let mut some = [0; 4096];
        while !String::from_utf8_lossy(&seen).contains(until) {
            let count = output.read(&mut some).unwrap();
            assert!(count > 0, "no {until:?} in {}", String::from_utf8_lossy(&seen));
            seen.extend(&some[..count]);
        }
    };
    read("cluster is healthy: nodes 1, shards 2");
    script.stdin.as_mut().unwrap().write_all(b"\tq").unwrap();
    // Wait for the escape sequence that leaves the alternate screen (xterm mode 1049).
    read("\x1b[?1049l");
    assert!(script.wait().unwrap().success());
}

/// An 80x24 terminal, identified by its tmux socket.
pub struct Terminal(pub String);

impl Terminal {
    pub fn tmux(&self, args: &[&str]) -> String {
        let mut tmux = Command::new("tmux");
        tmux.args(["-S", &self.0, "-f", "/dev/null"]).args(args).env_remove("TMUX");
        String::from_utf8(tmux.output().unwrap().stdout).unwrap()
    }

    /// Presses keys and waits until lines 7 onward start with `wanted`. `?` matches any character.
    fn shows(&self, keys: &[&str], wanted: &[&str]) {
        self.tmux(&[&["send-keys"], keys].concat());
        let is_like = |(seen, wanted): (&str, &&str)| {
            let mut both = seen.chars().zip(wanted.chars());
            seen.len() == wanted.len() && both.all(|(seen, wanted)| [seen, '?'].contains(&wanted))
        };
        let started = Instant::now();
        loop {
            let screen = self.tmux(&["capture-pane", "-p"]);
            if screen.lines().count() == 24 && screen.lines().skip(6).zip(wanted).all(is_like) {
                return;
            }
            assert!(started.elapsed() < Duration::from_secs(60), "{wanted:#?} in\n{screen}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.tmux(&["kill-server"]);
    }
}

#[test]
fn process_top_fits_details_hot_keys_and_faults_in_80_by_24() {
    require(Command::new("tmux").arg("-V").output().is_ok(), "tmux");
    let node = Node::start(2);
    std::fs::write(node.file("bank.wasm"), aspen_tests::guests::component("bank")).unwrap();
    node.does(&format!("upload {} --name bank", node.file("bank.wasm")));
    node.does("auth scope bank none");
    node.fails("call bank open --key account/a a 1", 7, "accessed account/a");
    for read in ["read hot version 7", "read hot version 7", "read cold version 7"] {
        assert_eq!(node.run(&["txn", read]).0, 5);
    }
    let terminal = Terminal(node.file("tmux"));
    terminal.tmux(&[
        "new-session",
        "-d",
        "-x80",
        "-y24",
        ASPEN,
        "--connect",
        path(&node.dir),
        "top",
    ]);
    terminal.shows(&[], &["[nodes] shards  replicas  functions  clients  conflicts  log  memory"]);
    let replicas = [
        " nodes  shards [replicas] functions  clients  conflicts  log  memory",
        "node  shard             term  applied  to apply  keys  state",
        "n1    s1                   ?       ??         0     0  leader",
        "",
    ];
    terminal.shows(&["Tab", "Down", "Enter"], &replicas);
    let log = [
        " nodes  shards  replicas  functions  clients  conflicts [log] memory",
        "time       function   line",
        "??:??:??Z  bank:open  fault: accessed account/a, outside its key scope: see `asp",
    ];
    terminal.shows(&["Tab", "Enter"], &log);
    let conflicts = [
        " nodes  shards  replicas  functions  clients [conflicts] log  memory",
        "per second  total  key",
        "         0      2  hot",
        "         0      1  cold",
    ];
    terminal.shows(&["BTab"], &conflicts);
}

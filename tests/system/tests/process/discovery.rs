//! `aspen node --peers`: mistakes in the configuration, growth, and the loss of a quorum.
//!
//! Node N is named 127.0.0.N, in a network namespace of the test's own. Out of scope: the order of
//! starts and kills (the simulator), and host names (`orchestrators.rs`).

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use aspen_testbed::{Network, Process, Uplink, output, wait_for};
use tempfile::TempDir;

use crate::process::server::ASPEN;

struct Machine {
    network: Network,
    files: TempDir,
}

impl Machine {
    fn new() -> Machine {
        let network = Network::new(&[Uplink::Public]).unwrap();
        let machine = Machine { network, files: tempfile::tempdir().unwrap() };
        machine.run("auth new-key secret");
        machine
    }

    fn aspen(&self, line: &str) -> Command {
        let mut command = self.network.command(0, ASPEN);
        command.current_dir(&self.files).args(line.split_whitespace());
        command.env("ASPEN_SECRET_FILE", "secret");
        command
    }

    #[track_caller]
    fn run(&self, line: &str) -> String {
        output(&mut self.aspen(line)).unwrap()
    }

    /// Starts node `number`, whose peers are the first `peers` nodes.
    fn start(&self, number: u8, peers: u8, options: &str) -> Process {
        self.spawn(&format!("--data n{number} --advertise 127.0.0.{number} {options}"), peers)
    }

    fn spawn(&self, options: &str, peers: u8) -> Process {
        let mut command = self.aspen(&format!("node --peers {} {options}", names(peers)));
        Process::spawn(&mut command, None).unwrap()
    }

    /// Waits until node `number` is ready, and the cluster has this many healthy nodes.
    #[track_caller]
    fn wait_for_health(&self, number: u8, nodes: u8) {
        let healthy = format!("healthy: nodes {nodes}");
        let mut ready = self.aspen(&format!("cluster ready --advertise 127.0.0.{number}"));
        let mut status = self.aspen(&format!("status --connect n{number}"));
        let mut last = Ok(String::new());
        let waited = wait_for("a healthy cluster", || {
            last = output(&mut ready).and_then(|_| output(&mut status));
            Ok(last.as_ref().is_ok_and(|text| text.contains(&healthy)))
        });
        assert!(waited.is_ok(), "{last:?}");
    }

    fn directory(&self, number: u8) -> PathBuf {
        self.files.path().join(format!("n{number}"))
    }

    fn has_node(&self, number: u8) -> bool {
        self.directory(number).join("node.json").exists()
    }
}

fn names(count: u8) -> String {
    Vec::from_iter((1..=count).map(|number| format!("127.0.0.{number}"))).join(",")
}

#[track_caller]
fn wait_for_log(node: &mut Process, words: &str) {
    let waited = wait_for(words, || node.check_running().map(|()| node.log().contains(words)));
    assert!(waited.is_ok(), "{waited:?}\n{}", node.log());
}

#[test]
fn process_nodes_wait_for_a_wrong_secret_or_peer_list_to_be_corrected() {
    let machine = Machine::new();
    machine.run("auth new-key other");
    let mut nodes = [1, 2].map(|number| machine.start(number, 3, "--shards 2"));

    let mut third = machine.start(3, 4, "");
    wait_for_log(&mut nodes[0], "needs the same --peers");
    third.stop().unwrap();

    let mut third = machine.start(3, 3, "--secret-file other");
    wait_for_log(&mut third, "waiting for 127.0.0.1:4001, because a new cluster needs all");
    assert!(third.log().contains("with the same secret"));
    third.stop().unwrap();
    assert!(!(1..=3).any(|number| machine.has_node(number)));

    let _third = machine.start(3, 3, "");
    machine.wait_for_health(3, 3);
    assert!(machine.run("status --connect n3").contains("shards 2"));
}

#[test]
fn process_cluster_grows_to_five_nodes_and_refuses_a_duplicate_name() {
    let machine = Machine::new();
    let _first = [3, 2, 1].map(|number| machine.start(number, 3, ""));
    machine.wait_for_health(1, 3);

    let mut twin = machine.spawn("--data n9 --advertise 127.0.0.2 --listen 127.0.0.9:4001", 3);
    wait_for_log(&mut twin, "another node has the name 127.0.0.2:4001");

    // One new node has the new list, and the other has the old one, without its own name.
    let _added = [machine.start(4, 5, ""), machine.start(5, 3, "")];
    machine.wait_for_health(4, 5);
    machine.wait_for_health(5, 5);
    assert!(!machine.has_node(9));
}

#[test]
fn process_two_empty_nodes_wait_until_the_third_is_recovered() {
    let machine = Machine::new();
    let ticket = machine.run(&format!("auth ticket --admin --peers {}", names(3)));
    let mut nodes = [1, 2, 3].map(|number| machine.start(number, 3, ""));
    machine.run(&format!("put key value --connect {ticket}"));
    machine.wait_for_health(3, 3);

    for number in [1, 2] {
        let node = &mut nodes[usize::from(number - 1)];
        node.stop().unwrap();
        fs::remove_dir_all(machine.directory(number)).unwrap();
    }
    nodes[0] = machine.start(1, 3, "--timeout 2s");
    nodes[1] = machine.start(2, 3, "--timeout 2s");
    wait_for_log(&mut nodes[0], "recover with `aspen backup from-node`");
    assert!(!machine.has_node(1) && !machine.has_node(2));

    nodes.iter_mut().for_each(|node| node.stop().unwrap());
    machine.run("backup from-node n3 rescued");
    fs::remove_dir_all(machine.directory(3)).unwrap();
    machine.run("backup restore rescued --data n3");
    let _nodes = [1, 2, 3].map(|number| machine.start(number, 3, ""));
    machine.wait_for_health(1, 3);
    assert_eq!(machine.run(&format!("get key --connect {ticket}")), "value");
}

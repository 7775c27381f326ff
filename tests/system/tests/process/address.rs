//! Node addressing: IPv6, host names, address changes and dead members.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use aspen_client::Ticket;

use crate::process::server::{Server, path, run};

/// Returns directories for `count` nodes.
fn directories(of: &Path, count: usize) -> Vec<PathBuf> {
    (1..=count).map(|n| of.join(format!("n{n}"))).collect()
}

/// Bootstraps a one-shard cluster in the first directory and joins the others.
fn cluster(dirs: &[PathBuf], listen: &[&str]) -> Vec<Server> {
    let (first, others) = (path(&dirs[0]), dirs[1..].iter().zip(&listen[1..]));
    let init = ["node", "--data", first, "--init", "--shards", "1", "--listen", listen[0]];
    let mut servers = vec![Server::start(&init)];
    for (dir, listen) in others {
        let join = ["node", "--data", path(dir), "--join", first, "--listen", listen];
        servers.push(Server::start(&join));
    }
    arrived(&dirs[0], dirs.len());
    servers
}

/// Waits until the shard has this many replicas.
fn arrived(dir: &Path, count: usize) {
    let has_all = |status: &str| {
        let status: serde_json::Value = serde_json::from_str(status).unwrap_or_default();
        status["shards"][0]["replicas"].as_array().is_some_and(|all| all.len() == count)
    };
    while !has_all(&run(dir, &["cluster", "status", "--json"]).1) {}
}

/// Waits until these nodes' tickets, and hence their placement maps, list these IP addresses. All
/// of 127.0.0.0/8 is local.
fn know(dirs: &[PathBuf], ips: &[&str]) {
    for dir in dirs {
        let named = || {
            let text = std::fs::read_to_string(dir.join("ticket")).unwrap();
            let ticket: Ticket = text.parse().unwrap();
            let ips =
                ticket.nodes().iter().map(|node| node.addr.socket().unwrap().ip().to_string());
            ips.collect::<BTreeSet<_>>()
        };
        while !ips.iter().all(|ip| named().contains(*ip)) {
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

#[test]
fn process_ipv4_and_ipv6_addresses_are_reachable() {
    let directory = tempfile::tempdir().unwrap();
    let dirs = directories(directory.path(), 3);
    let mut servers = cluster(&dirs, &["[::1]:0", "127.0.0.1:0", "[::1]:0"]);
    assert_eq!(run(&dirs[0], &["put", "k", "v"]).0, 0);
    // The two remaining nodes use different address families.
    servers.remove(0).kill();
    assert_eq!(run(&dirs[2], &["get", "k"]).1, "v");
    assert_eq!(run(&dirs[1], &["put", "k", "w"]).0, 0);
}

#[test]
fn process_advertised_address_may_be_a_hostname() {
    let directory = tempfile::tempdir().unwrap();
    let dirs = directories(directory.path(), 2);
    let init = ["node", "--data", path(&dirs[0]), "--init", "--listen", "0.0.0.0:0"];
    let refused = Server::try_start(&init).err().unwrap();
    assert!(refused.contains("use --advertise"), "{refused}");
    assert!(!dirs[0].exists(), "a refused start leaves nothing");
    let first = Server::start(&[&init[..], &["--advertise", "localhost"]].concat());
    let join =
        ["node", "--data", path(&dirs[1]), "--join", path(&dirs[0]), "--advertise", "localhost"];
    let _second = Server::start(&join);
    assert_eq!(run(&dirs[1], &["put", "k", "v"]).0, 0);
    let members = run(&dirs[0], &["cluster", "members", "--json"]).1;
    assert_eq!(members.matches("@localhost:").count(), 2, "{members}");
    first.interrupt();
    // The node has kept both addresses.
    let _first = Server::start(&["node", "--data", path(&dirs[0])]);
    assert_eq!(run(&dirs[0], &["get", "k"]).1, "v");
}

#[test]
fn process_address_may_change_on_one_node_and_on_all() {
    let directory = tempfile::tempdir().unwrap();
    let dirs = directories(directory.path(), 3);
    let mut servers = cluster(&dirs, &["127.0.0.1:0"; 3]);
    assert_eq!(run(&dirs[0], &["put", "k", "1"]).0, 0);
    servers.pop().unwrap().interrupt();
    servers.push(Server::start(&["node", "--data", path(&dirs[2]), "--listen", "127.0.0.2:0"]));
    know(&dirs, &["127.0.0.2"]);
    // The node that moved is now needed for quorum.
    servers.remove(0).interrupt();
    assert_eq!(run(&dirs[1], &["put", "k", "2"]).0, 0);
    drop(servers);

    // Every node gets a new address. The others know only the one in the first node's ticket.
    let first = ["node", "--data", path(&dirs[0]), "--listen", "127.0.0.3:0"];
    let mut servers = vec![Server::start(&first)];
    for (dir, listen) in dirs[1..].iter().zip(["127.0.0.4:0", "127.0.0.5:0"]) {
        let again = ["node", "--data", path(dir), "--listen", listen, "--join", path(&dirs[0])];
        servers.push(Server::start(&again));
    }
    know(&dirs, &["127.0.0.3", "127.0.0.4", "127.0.0.5"]);
    servers.remove(0).kill();
    assert_eq!(run(&dirs[1], &["get", "k"]).1, "2");
}

#[test]
fn process_address_changes_need_only_one_stable_node() {
    let directory = tempfile::tempdir().unwrap();
    let dirs = directories(directory.path(), 3);
    drop(cluster(&dirs, &["127.0.0.1:0"; 3]));
    // The second and third nodes discover each other through the first.
    let start = |dir: &Path, more: &[&str]| {
        Server::start(&[&["node", "--data", path(dir)][..], more].concat())
    };
    let _second = start(&dirs[1], &["--listen", "127.0.0.2:0"]);
    let _third = start(&dirs[2], &["--listen", "127.0.0.3:0"]);
    let first = start(&dirs[0], &[]);
    know(&dirs, &["127.0.0.1", "127.0.0.2", "127.0.0.3"]);
    first.kill();
    assert_eq!(run(&dirs[1], &["put", "k", "v"]).0, 0);
}

#[test]
fn process_address_may_change_before_the_node_has_the_map() {
    let directory = tempfile::tempdir().unwrap();
    let dirs = directories(directory.path(), 2);
    let first = ["node", "--data", path(&dirs[0]), "--init", "--shards", "1"];
    let _first = Server::start(&first);
    Server::start(&["node", "--data", path(&dirs[1]), "--join", path(&dirs[0])]).kill();
    let _second = Server::start(&["node", "--data", path(&dirs[1]), "--listen", "127.0.0.2:0"]);
    know(&dirs, &["127.0.0.1", "127.0.0.2"]);
}

#[test]
fn process_address_of_a_cloned_node_does_not_replace_the_original() {
    let directory = tempfile::tempdir().unwrap();
    let dirs = directories(directory.path(), 2);
    let data = path(&dirs[0]);
    Server::start(&["node", "--data", data, "--init", "--shards", "1"]).interrupt();
    let copied = std::process::Command::new("cp").args(["-r", data, path(&dirs[1])]).status();
    assert!(copied.unwrap().success());
    let _first = Server::start(&["node", "--data", data]);
    let copy = ["node", "--data", path(&dirs[1]), "--listen", "127.0.0.2:0"];
    let refused = Server::try_start(&copy).err().unwrap();
    assert!(refused.contains("another process is running as node n1"), "{refused}");
}

#[test]
fn process_ticket_of_any_node_discovers_all_members() {
    let directory = tempfile::tempdir().unwrap();
    let dirs = directories(directory.path(), 3);
    let mut servers = cluster(&dirs, &["127.0.0.1:0"; 3]);
    assert_eq!(run(&dirs[0], &["put", "k", "v"]).0, 0);
    for dir in &dirs {
        let named = || {
            let text = std::fs::read_to_string(dir.join("ticket")).unwrap();
            text.parse::<Ticket>().unwrap().nodes().len()
        };
        while named() < 3 {
            std::thread::sleep(Duration::from_millis(20));
        }
    }
    servers.remove(0).kill();
    assert_eq!(run(&dirs[0], &["get", "k"]).1, "v");
}

//! Runs the commands of `docs/operations/nat.md` on machines behind real NATs.
//!
//! Each command runs on the host that its prompt names.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use aspen_testbed::Uplink::{self, Nat, Public, SymmetricNat};
use aspen_testbed::{Network, Process};
use tempfile::TempDir;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const HOSTS: [&str; 5] = ["n1", "n2", "n3", "client", "relay"];
const PATIENCE: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Hosts that share one directory.
struct Site {
    servers: Vec<Option<Process>>,
    network: Network,
    directory: TempDir,
}

#[test]
fn process_cluster_forwards_to_a_node_behind_nat_without_tcp_or_third_parties() {
    let mut site = Site::new(&[Public, Public, Nat, Nat]);
    site.follow("Request forwarding");
    let leads = |line: &str| line.starts_with('s') && line.split_whitespace().nth(1) == Some("n3");
    site.until("client", "aspen status", |status| {
        status.contains("this client reaches n3 (10.0.2.2:4001) only through n")
            && status.lines().any(leads)
    });
    assert!(site.run("client", "aspen scan").contains("hello"));
    site.run("client", "aspen backup saved");
    for host in &HOSTS[..4] {
        // The counter also covers connections that failed or have been closed.
        let opened = site.run(host, "awk '/^Tcp: [0-9]/ { print $6 }' /proc/net/snmp");
        assert_eq!((opened.trim(), site.run(host, "ss -Hat").trim()), ("0", ""), "{host}");
    }
    let mut foreign = site.network.foreign_destinations();
    foreign.retain(|to| (0..4).all(|host| *to != site.network.address(host)));
    assert!(foreign.is_empty(), "{foreign:?}");
}

#[test]
fn process_cluster_admits_only_a_node_that_is_connected_to_every_running_member() {
    let mut site = Site::new(&[Public, Public, Nat, Nat, Public]);
    site.follow("Request forwarding");
    site.until("n1", "aspen status", |status| status.contains("n1 n2 n3"));
    let second_nat = "aspen node --data n5 --join n1/ticket --listen 10.0.3.2:4001";
    let expected = "this node (10.0.3.2:4001) and n3 (10.0.2.2:4001) cannot reach each other";
    for options in ["", "--replace 3"] {
        let refused = site.try_run("client", &format!("{second_nat} {options}")).unwrap_err();
        assert!(refused.contains(expected) && refused.contains("--relay"), "{refused}");
    }
    let public = "aspen node --data n4 --join n1/ticket";
    let loopback = site.try_run("relay", public).unwrap_err();
    assert!(loopback.contains("this node (127.0.0.1:"), "{loopback}");

    // This node cannot dial n3, but n3 can dial it. Its ID shows that the others were never added.
    let ready = site.start("relay", &format!("{public} --listen 198.18.0.5:4001"));
    assert!(ready.contains("(node n4 at"), "{ready}");
    site.until("n1", "aspen cluster doctor", |advice| !advice.contains("cannot reach"));
    site.run("relay", "ip route add blackhole 198.18.0.2");
    let started = Instant::now();
    let is_reported = |problems: String| problems.contains("n2 and n4 cannot reach each other");
    while !site.try_run("n1", "aspen cluster doctor").is_err_and(is_reported) {
        assert!(started.elapsed() < PATIENCE);
    }
    site.run("relay", "ip route del blackhole 198.18.0.2");
    site.stop(2);
    site.start("client", &format!("{second_nat} --replace 3"));
}

#[test]
fn process_cluster_behind_nat_punches_holes_and_falls_back_to_the_relay() {
    let mut site = Site::new(&[Nat, Nat, SymmetricNat, SymmetricNat, Public]);
    site.try_run("relay", "iroh-relay --version").expect("`.ci/tool iroh-relay -V` builds it");
    let section = "Using a relay";
    std::fs::write(site.directory.path().join("relay.toml"), block(section, "toml")).unwrap();
    site.follow(section);
    site.until("client", "aspen status", |status| status.contains(&block(section, "text")));

    // A new ticket carries the relay, and all its holders are served at once, as its principal.
    site.run("client", "aspen auth role app read write:k");
    site.run("client", "aspen auth add ada --role app --ticket ada");
    std::thread::scope(|scope| {
        for holder in 0..4 {
            let site = &site;
            scope.spawn(move || site.run("client", &format!("aspen --connect ada put k {holder}")));
        }
    });
    let denied = site.try_run("client", "aspen --connect ada put other v").unwrap_err();
    assert!(denied.contains("permission write:other"), "{denied}");
    let log = std::fs::read_to_string(site.directory.path().join("relay.log")).unwrap();
    assert!(log.contains("registering client") && !log.contains("multiple connections"), "{log}");

    site.run("client", "mkdir copy");
    site.run("client", "cp -a n2/node.json n2/node.key copy");
    let copy = site.try_run("client", "aspen node --data copy").unwrap_err();
    assert!(copy.contains("this directory is a copy"), "{copy}");
}

#[test]
fn process_cluster_gains_a_relay_survives_its_outage_and_removes_it() {
    let mut site = Site::new(&[Nat, Nat, Nat, Nat, Public]);
    site.try_run("relay", "iroh-relay --version").expect("`.ci/tool iroh-relay -V` builds it");
    let section = "Using a relay";
    std::fs::write(site.directory.path().join("relay.toml"), block(section, "toml")).unwrap();
    let commands = block(section, "console");
    site.execute(commands.split_once("n1$").unwrap().0);
    site.start("n1", "aspen node --data n1 --init --shards 1");
    site.run("n1", "aspen put greeting hello");
    site.stop(1);
    site.run("n1", "cp -a n1 copy");
    let relay = "--relay 'https://198.18.0.5?token=TOKEN' --relay-ca relay.crt";
    site.start("n1", &format!("aspen node --data n1 {relay}"));
    site.until("client", "aspen get greeting", |value| value == "hello");
    let copy = site.try_run("n2", &format!("aspen node --data copy {relay}")).unwrap_err();
    assert!(copy.contains("this directory is a copy"), "{copy}");

    // The node restarts while the relay is down.
    site.stop(0);
    site.stop(2);
    site.start("n1", "aspen node --data n1");
    site.execute("relay$ iroh-relay --config-path relay.toml");
    site.until("client", "aspen get greeting", |value| value == "hello");

    site.stop(3);
    site.start("n1", "aspen node --data n1 --relay none --advertise 10.0.0.2");
    assert_eq!(site.run("n1", "aspen get greeting"), "hello");
    assert_eq!(site.run("n1", "ss -Ht state established"), "");
}

/// Returns the last code block of a language in a section, with the testbed's public addresses.
fn block(section: &str, language: &str) -> String {
    let page = std::fs::read_to_string(format!("{ROOT}/docs/operations/nat.md")).unwrap();
    let section = page.split("\n## ").find(|text| text.starts_with(section)).unwrap();
    let (_, rest) = section.rsplit_once(&format!("```{language}\n")).unwrap();
    rest.split_once("```").unwrap().0.replace("203.0.113.", "198.18.0.")
}

impl Site {
    fn new(uplinks: &[Uplink]) -> Site {
        Site {
            servers: vec![],
            network: Network::new(uplinks).unwrap(),
            directory: tempfile::tempdir().unwrap(),
        }
    }

    /// Runs a section's commands, and waits until each server is ready.
    fn follow(&mut self, section: &str) {
        self.execute(&block(section, "console"));
    }

    fn execute(&mut self, commands: &str) {
        for line in commands.replace("\\\n", "").lines() {
            let (host, line) = line.split_once("$ ").unwrap();
            if line.starts_with("aspen node") {
                self.start(host, line);
            } else if line.starts_with("iroh-relay") {
                let mut relay = self.command(host, &format!("{line} 2> relay.log"));
                relay.env("RUST_LOG", "iroh_relay::server::clients=trace");
                self.servers.push(Some(Process::spawn(&mut relay, None).unwrap()));
                self.until(host, "ss -Hlntu", |it| it.contains(":443") && it.contains(":7842"));
            } else {
                self.run(host, line);
            }
        }
    }

    /// Starts a node and returns its `ready` line.
    fn start(&mut self, host: &str, line: &str) -> String {
        let node = Process::start(&mut self.command(host, line)).unwrap();
        let ready = node.output();
        self.servers.push(Some(node));
        ready
    }

    /// Kills a server. They are numbered in the order of their start.
    fn stop(&mut self, server: usize) {
        self.servers[server] = None;
    }

    fn command(&self, host: &str, line: &str) -> Command {
        let host = HOSTS.iter().position(|name| *name == host).unwrap();
        let aspen = Path::new(env!("ASPEN")).parent().unwrap().display();
        let path = std::env::var("PATH").unwrap();
        let mut shell = self.network.command(host, "sh");
        shell.args(["-c", &format!("exec {line}")]).current_dir(self.directory.path());
        shell.env("PATH", format!("{aspen}:{ROOT}/target/tools/iroh-relay/bin:{path}"));
        shell.env("ASPEN_CONNECT", "n1/ticket");
        shell
    }

    fn try_run(&self, host: &str, line: &str) -> Result<String, String> {
        let output = self.command(host, line).output().unwrap();
        let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into();
        if output.status.success() { Ok(printed) } else { Err(printed) }
    }

    fn run(&self, host: &str, line: &str) -> String {
        self.try_run(host, line).unwrap_or_else(|printed| panic!("{line}: {printed}"))
    }

    /// Repeats a command until it succeeds with the expected output.
    fn until(&self, host: &str, line: &str, holds: impl Fn(&str) -> bool) {
        let started = Instant::now();
        loop {
            match self.try_run(host, line) {
                Ok(printed) if holds(&printed) => return,
                Ok(printed) | Err(printed) => assert!(started.elapsed() < PATIENCE, "{printed}"),
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

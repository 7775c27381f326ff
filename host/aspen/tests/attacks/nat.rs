//! Runs the commands of `docs/operations/nat.md` on machines behind real NATs.
//!
//! Each command runs on the host that its prompt names. The tests are skipped, with a message, if
//! they cannot create network namespaces or `iroh-relay` is not installed (`make network-tools`).

use std::io::{BufRead, BufReader, ErrorKind};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use aspen_testbed::Testbed;
use aspen_testbed::Uplink::{self, Nat, Public, SymmetricNat};
use tempfile::TempDir;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const HOSTS: [&str; 5] = ["n1", "n2", "n3", "client", "relay"];
const PATIENCE: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Hosts that share one directory.
struct Site {
    servers: Vec<Child>,
    testbed: Testbed,
    directory: TempDir,
}

#[test]
fn process_cluster_forwards_to_a_node_behind_nat_without_tcp_or_third_parties() {
    let Some(mut site) = Site::new(&[Public, Public, Nat, Nat]) else { return };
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
    let mut foreign = site.testbed.foreign_destinations();
    foreign.retain(|to| (0..4).all(|host| *to != site.testbed.address(host)));
    assert!(foreign.is_empty(), "{foreign:?}");
}

#[test]
fn process_cluster_behind_nat_punches_holes_and_falls_back_to_the_relay() {
    let Some(mut site) = Site::new(&[Nat, Nat, SymmetricNat, SymmetricNat, Public]) else { return };
    if site.try_run("relay", "iroh-relay --version").is_err() {
        return eprintln!("skipped: iroh-relay is not installed; run `make network-tools`");
    }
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

/// Returns the last code block of a language in a section, with the testbed's public addresses.
fn block(section: &str, language: &str) -> String {
    let page = std::fs::read_to_string(format!("{ROOT}/docs/operations/nat.md")).unwrap();
    let section = page.split("\n## ").find(|text| text.starts_with(section)).unwrap();
    let (_, rest) = section.rsplit_once(&format!("```{language}\n")).unwrap();
    rest.split_once("```").unwrap().0.replace("203.0.113.", "198.18.0.")
}

impl Site {
    fn new(uplinks: &[Uplink]) -> Option<Site> {
        match Testbed::new(uplinks) {
            Err(error) if error.kind() == ErrorKind::Unsupported => {
                eprintln!("skipped: {error}");
                None
            }
            testbed => {
                let directory = tempfile::tempdir().unwrap();
                Some(Site { servers: vec![], testbed: testbed.unwrap(), directory })
            }
        }
    }

    /// Runs a section's commands, and waits until each server is ready.
    fn follow(&mut self, section: &str) {
        for line in block(section, "console").replace("\\\n", "").lines() {
            let (host, line) = line.split_once("$ ").unwrap();
            if line.starts_with("aspen node") {
                let mut node = self.command(host, line).stdout(Stdio::piped()).spawn().unwrap();
                let ready = BufReader::new(node.stdout.as_mut().unwrap()).lines().next();
                self.servers.push(node);
                assert!(ready.is_some_and(|it| it.unwrap().starts_with("ready")), "{line}");
            } else if line.starts_with("iroh-relay") {
                let mut relay = self.command(host, &format!("{line} 2> relay.log"));
                relay.env("RUST_LOG", "iroh_relay::server::clients=trace");
                self.servers.push(relay.spawn().unwrap());
                self.until(host, "ss -Hlntu", |it| it.contains(":443") && it.contains(":7842"));
            } else {
                self.run(host, line);
            }
        }
    }

    fn command(&self, host: &str, line: &str) -> Command {
        let host = HOSTS.iter().position(|name| *name == host).unwrap();
        let aspen = Path::new(env!("CARGO_BIN_EXE_aspen")).parent().unwrap().display();
        let path = std::env::var("PATH").unwrap();
        let mut shell = self.testbed.command(host, "sh");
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
        let begun = Instant::now();
        loop {
            match self.try_run(host, line) {
                Ok(printed) if holds(&printed) => return,
                Ok(printed) | Err(printed) => assert!(begun.elapsed() < PATIENCE, "{printed}"),
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for server in &mut self.servers {
            let _ = (server.kill(), server.wait());
        }
    }
}

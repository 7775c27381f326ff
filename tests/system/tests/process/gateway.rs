//! `aspen gateway` with real drivers, from Debian's packages.
//!
//! Each program in `gateway/` calls `tests/guests/wire`, and prints one line for each check. It
//! connects through a proxy that cuts the connection once, after a call has committed.

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use aspen_testbed::{Cluster, Process, output};
use aspen_tests::guests::component;

use crate::process::documents::{read, root};
use crate::process::server::{ASPEN, path, reported};

const GUIDE: &str = "docs/guides/gateway.md";
const JDBC: &str = "/usr/share/java/postgresql.jar";

/// What every program prints. Only drivers that have batches also print `batch 25001`.
const EXPECTED: &str = "types ok
rows 3
error P0001 {\"negative\":{\"total\":\"-1\"}}
block 25001
cut failed
repeat 5
listen {\"value\":\"5\"}";

/// The proxy cuts the reply to the first call that contains this name.
const CUT_MARKER: &[u8] = b"cut-counter";

/// The end of the `CommandComplete` message of a call.
const CALL_COMPLETE: &[u8] = b"\x09CALL\0";

struct Site {
    cluster: Cluster,
    gateway: Process,
    /// The port that programs connect to.
    port: u16,
}

impl Site {
    fn start(shards: usize, options: &[&str]) -> Site {
        let mut cluster = Cluster::new(ASPEN, 1).unwrap();
        cluster.bootstrap(shards).unwrap();
        for name in ["wire", "bank"] {
            let file = cluster.path(name);
            fs::write(&file, component(name)).unwrap();
            cluster.run(&["upload", path(&file), "--name", name]).unwrap();
        }
        let mut command = cluster.command(&["gateway", "--listen", "127.0.0.1:0"]);
        let gateway = Process::start(command.args(options)).unwrap();
        let announced = gateway.output();
        let port = announced.trim().rsplit([':', '.']).next().unwrap().parse().unwrap();
        Site { cluster, gateway, port }
    }

    /// Returns a command with the variables that libpq and most other drivers read.
    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.cluster.path(""));
        command.env("PGHOST", "127.0.0.1").env("PGPORT", self.port.to_string());
        command.env("PGUSER", "app").env("PGSSLMODE", "disable");
        command.env("PGPASSWORD", self.cluster.ticket().unwrap().to_string());
        // Dates must not depend on the client's time zone.
        command.env("TZ", "America/St_Johns").env("LC_ALL", "C.UTF-8");
        command
    }

    fn go(&self, file: &Path) -> Command {
        let mut command = self.command("/usr/bin/go");
        command.env("GOPATH", "/usr/share/gocode").env("GO111MODULE", "off");
        command.env("GOCACHE", root().join("target/go-cache")).env("CGO_ENABLED", "0");
        command.arg("run").arg(file);
        command
    }

    fn java(&self, file: &Path) -> Command {
        let mut command = self.command("java");
        command.args(["-cp", JDBC]).arg(file);
        command
    }

    /// Returns a command that runs a script with an interpreter.
    fn script(&self, interpreter: &str, file: &Path) -> Command {
        let mut command = self.command(interpreter);
        command.arg(file);
        command
    }

    fn total(&self, name: &str) -> String {
        self.cluster.run(&["query", "wire", "total", name]).unwrap()
    }

    /// Puts the proxy between the programs and the gateway.
    fn with_proxy(mut self) -> Site {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let gateway = std::mem::replace(&mut self.port, listener.local_addr().unwrap().port());
        let has_cut = Arc::new(AtomicBool::new(false));
        thread::spawn(move || {
            for client in listener.incoming() {
                let server = TcpStream::connect(("127.0.0.1", gateway)).unwrap();
                relay(client.unwrap(), server, has_cut.clone());
            }
        });
        self
    }
}

fn relay(client: TcpStream, server: TcpStream, has_cut: Arc<AtomicBool>) {
    let is_marked = Arc::new(AtomicBool::new(false));
    let saw_marker = is_marked.clone();
    copy(client.try_clone().unwrap(), server.try_clone().unwrap(), move |request| {
        saw_marker.fetch_or(contains(request, CUT_MARKER), Ordering::SeqCst);
        true
    });
    copy(server, client, move |reply| {
        let has_committed = is_marked.load(Ordering::SeqCst) && contains(reply, CALL_COMPLETE);
        !has_committed || has_cut.swap(true, Ordering::SeqCst)
    });
}

/// Forwards data on a thread until `permits` rejects some, and then closes both connections.
fn copy(mut from: TcpStream, mut to: TcpStream, permits: impl Fn(&[u8]) -> bool + Send + 'static) {
    to.set_nodelay(true).unwrap();
    thread::spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            if !permits(&buffer[..length]) || to.write_all(&buffer[..length]).is_err() {
                break;
            }
        }
        let _ = [from, to].map(|socket| socket.shutdown(Shutdown::Both));
    });
}

fn contains(bytes: &[u8], wanted: &[u8]) -> bool {
    bytes.windows(wanted.len()).any(|window| window == wanted)
}

fn program(name: &str) -> PathBuf {
    root().join("tests/system/tests/process/gateway").join(name)
}

/// Runs a program, and checks that only its call with a key has written, and only once.
fn check(has_batches: bool, command: impl Fn(&Site) -> Command) {
    let mut site = Site::start(4, &[]).with_proxy();
    let printed = output(&mut command(&site)).unwrap_or_else(|error| panic!("{error}"));
    let batch = if has_batches { "\nbatch 25001" } else { "" };
    assert_eq!(printed, format!("{EXPECTED}{batch}"));
    assert_eq!([site.total("refused"), site.total("cut-counter")], ["0", "5"]);
    site.gateway.stop().unwrap();
}

#[test]
fn process_gateway_serves_pgx() {
    check(true, |site| site.go(&program("pgx.go")));
}

#[test]
fn process_gateway_serves_jdbc() {
    check(true, |site| site.java(&program("Jdbc.java")));
}

#[test]
fn process_gateway_serves_ruby() {
    check(true, |site| site.script("ruby", &program("pg.rb")));
}

#[test]
fn process_gateway_serves_php() {
    check(false, |site| site.script("php", &program("pdo.php")));
}

#[test]
fn process_gateway_serves_psql() {
    check(true, |site| site.script("bash", &program("psql.sh")));
}

#[test]
fn process_gateway_serves_psycopg() {
    check(true, |site| site.script("/usr/bin/python3", &program("with_psycopg.py")));
}

#[test]
fn process_gateway_serves_asyncpg() {
    check(true, |site| site.script("/usr/bin/python3", &program("with_asyncpg.py")));
}

/// lib/pq silently repeats a statement whose connection was cut.
#[test]
fn process_gateway_that_requires_keys_is_safe_for_a_driver_that_repeats_statements() {
    let site = Site::start(1, &["--require-idempotency-keys"]).with_proxy();
    let printed = output(&mut site.go(&program("pq.go"))).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(printed, "without a key 22004\nwith a key 5");
    assert_eq!(site.total("cut-counter"), "5");
}

#[test]
fn process_gateway_serves_a_unix_socket_and_reports_a_wrong_address() {
    let directory = tempfile::tempdir().unwrap();
    let mut site = Site::start(1, &["--threads=2"]);
    let in_use = format!("127.0.0.1:{}", site.port);
    for (address, code, text) in [("0.0.0.0:0", 2, "not a loopback"), (&*in_use, 1, "--listen")] {
        let failed = site.cluster.command(&["gateway", "--listen", address]).output().unwrap();
        let (found, _, errors) = reported(failed);
        assert!(found == code && errors.contains(text), "{found} {errors}");
    }
    site.gateway.stop().unwrap();

    let mut command = site.cluster.command(&["gateway", "--socket", path(directory.path())]);
    let mut gateway = Process::start(&mut command).unwrap();
    let mut psql = site.command("psql");
    psql.env("PGHOST", directory.path()).env_remove("PGPORT");
    assert_eq!(output(psql.args(["-XAtc", "CALL wire.add('a', 2)"])).unwrap(), "2");
    gateway.stop().unwrap();
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);
}

/// Each example transfers 5 cents with its own key, and so has no effect when it runs again.
#[test]
fn process_gateway_guide_has_a_working_example_for_each_language() {
    let site = Site::start(1, &[]);
    for (account, cents) in [("ada", "100"), ("ben", "0")] {
        site.cluster.run(&["call", "bank", "open", account, cents]).unwrap();
    }
    let guide = read(GUIDE);
    let mut balance = 100;
    for (language, name) in
        [("go", "main.go"), ("java", "Transfer.java"), ("ruby", "a.rb"), ("php", "a.php")]
    {
        let (_, rest) = guide.split_once(&format!("\n```{language}\n")).unwrap();
        let (source, _) = rest.split_once("\n```").unwrap();
        // Debian 12 has version 4 of pgx, which differs here only in its import paths.
        let source = source.replace("pgx/v5/pgconn", "pgconn").replace("pgx/v5", "pgx/v4");
        let file = site.cluster.path(name);
        fs::write(&file, source.replace("5432", &site.port.to_string())).unwrap();

        let mut command = match language {
            "go" => site.go(&file),
            "java" => site.java(&file),
            interpreter => site.script(interpreter, &file),
        };
        balance -= 5;
        for _ in 0..2 {
            let printed = output(&mut command).unwrap_or_else(|error| panic!("{error}"));
            let expected = format!("ada has {balance}\nrefused: \"no account eve\"");
            assert_eq!(printed, expected, "{language}");
        }
    }
}

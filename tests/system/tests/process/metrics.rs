//! Checks node metrics with the tools that read them in production: Debian's `promtool` and
//! node_exporter (`make setup`). Each finds errors that the other misses.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use aspen_tests::guests;
use serde_json::Value as Json;

use crate::process::server::{Server, path, reported, require_program, run};

const PATIENCE: Duration = Duration::from_secs(30);

const MONITORING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/monitoring");

/// Runs `promtool` and asserts success.
fn promtool(args: &[&str], input: &str) {
    let mut command = Command::new("promtool");
    command.args(args).current_dir(MONITORING);
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let (code, output, errors) = reported(child.wait_with_output().unwrap());
    assert_eq!(code, 0, "{args:?}: {output}{errors}");
}

/// Returns the metric family names in `text`.
fn families(text: &str) -> BTreeSet<&str> {
    let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    types.map(|line| line.split(' ').next().unwrap()).collect()
}

#[test]
fn process_metrics_are_accepted_by_production_tools() {
    let directory = tempfile::tempdir().unwrap();
    let (dir, file) =
        (directory.path().join("node"), directory.path().join("collected/aspen.prom"));
    std::fs::create_dir(file.parent().unwrap()).unwrap();
    let args =
        ["node", "--init", "--shards", "2", "--data", path(&dir), "--metrics-file", path(&file)];
    let server = Server::start(&args);
    let ok = |args: &[&str]| {
        let (code, output, errors) = run(&dir, args);
        assert_eq!(code, 0, "{args:?}: {errors}");
        output
    };
    let bank = directory.path().join("bank.wasm");
    std::fs::write(&bank, guests::component("bank")).unwrap();
    ok(&["upload", path(&bank), "--name", "bank"]);
    ok(&["call", "bank", "open", "--key", "account/ada", "ada", "100"]);
    ok(&["put", "a", "1"]);
    assert_eq!(run(&dir, &["txn", "read a absent", "set a 2"]).0, 5);
    ok(&["data", "versions", "a"]);
    ok(&["auth", "role", "reader", "read"]);

    let text = ok(&["cluster", "metrics"]);
    for line in [
        "aspen_build_info{node=\"1\",version=",
        "aspen_shard_leads{node=\"1\",shard=\"system\"} 1",
        "aspen_shard_commits_total{node=\"1\",shard=\"1\"} ",
        "aspen_requests_total{node=\"1\",kind=\"write\",end=\"conflict\"} 1",
        "aspen_request_duration_seconds_bucket{node=\"1\",kind=\"call\",le=\"+Inf\"} 1",
        "aspen_function_calls_total{node=\"1\",component=\"bank\",function=\"open\",kind=\"call\",\
         end=\"returned\"} 1",
        "aspen_function_fuel_total{node=\"1\",component=\"bank\",function=\"open\",kind=\"call\"}",
        "aspen_watch_lag_seconds_count{node=\"1\"} 1",
        "aspen_principal_requests_total{node=\"1\",principal=\"root\"}",
    ] {
        assert!(text.contains(line), "{line} in {text}");
    }
    assert!(!text.contains("account"), "no key is revealed");
    assert!(ok(&["cluster", "metrics", "--openmetrics"]).ends_with("# EOF"));
    require_program("promtool");
    promtool(&["check", "metrics"], &(text + "\n"));
    require_program("prometheus-node-exporter");
    collect(file.parent().unwrap());
    server.interrupt();
    assert!(!file.exists(), "a stopped node exports no metrics");
}

/// Runs node_exporter to collect the files in a directory, as it would in production.
fn collect(directory: &Path) {
    // Pick a port that is currently free.
    let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let mut exporter = Command::new("prometheus-node-exporter");
    exporter.args(["--collector.disable-defaults", "--collector.textfile"]);
    exporter.arg(format!("--web.listen-address={port}"));
    exporter.arg(format!("--collector.textfile.directory={}", directory.display()));
    let mut exporter = exporter.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let end = Instant::now() + PATIENCE;
    let scraped = loop {
        let mut text = String::new();
        let asked = TcpStream::connect(port).and_then(|mut stream| {
            stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
            stream.read_to_string(&mut text)
        });
        if asked.is_ok() {
            break text;
        }
        assert!(Instant::now() < end, "node_exporter is unreachable");
        std::thread::sleep(Duration::from_millis(50));
    };
    exporter.kill().unwrap();
    exporter.wait().unwrap();
    assert!(scraped.contains("node_textfile_scrape_error 0"), "{scraped}");
    assert!(scraped.contains("aspen_build_info{node=\"1\""), "{scraped}");
}

/// A rule or panel that refers to a nonexistent metric would fail silently.
#[test]
fn process_metrics_used_by_alerts_and_dashboard_exist() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("node");
    let server = Server::start(&["node", "--init", "--data", path(&dir)]);
    let text = aspen_server::metrics::text_of_backup(Default::default())
        + &aspen_server::metrics::text_of_checks([("quorum", 0)].into_iter())
        + &run(&dir, &["cluster", "metrics"]).1;
    server.interrupt();
    let known = families(&text);
    let read = |name: &str| std::fs::read_to_string(Path::new(MONITORING).join(name)).unwrap();
    let dashboard: Json = serde_json::from_str(&read("dashboard.json")).unwrap();
    assert!(dashboard["panels"].as_array().unwrap().len() > 10);
    let mut seen = 0;
    for text in [read("dashboard.json"), read("alerts.yml")] {
        let is_name = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
        for name in text.split(|letter| !is_name(letter)).filter(|word| word.starts_with("aspen_"))
        {
            let family =
                ["_bucket", "_sum", "_count"].iter().find_map(|end| name.strip_suffix(end));
            assert!(known.contains(family.unwrap_or(name)), "{name} in {known:?}");
            seen += 1;
        }
    }
    assert!(seen > 20, "{seen}");
    require_program("promtool");
    promtool(&["check", "rules", "--lint=all", "--lint-fatal", "alerts.yml"], "");
    promtool(&["test", "rules", "alerts.test.yml"], "");
}

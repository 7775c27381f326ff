//! A value keeps its form through tables, functions, timers, stored results and files.

use std::fs;
use std::process::Command;

use aspen_tests::guests;

use crate::process::python::assemble;
use crate::process::server::{path, reported, run};
use crate::process::txn::Node;

const TEAM: &str = "00000000-0000-0000-0000-0000000000ff";

fn start() -> Node {
    let node = Node::start(3);
    let file = node.dir.join("forms");
    fs::write(&file, guests::component("forms")).unwrap();
    node.ok(&["upload", path(&file), "--name", "forms"]);
    node
}

/// Imports rows whose float is written as JavaScript writes it.
fn import(node: &Node, count: u32) {
    let rest = concat!(
        r#""title":"twenty-four bytes of text","status":"open","digest":"01","votes":{},"#,
        r#""review":null,"#,
        r#""weight":1798811425123456800,"unit_price":"0.1","opened_at":"2030-01-31 09:00:00+01""#,
    );
    let rows = (0..count).map(|id| format!("{{\"team\":\"{TEAM}\",\"id\":{id},{rest}}}\n"));
    let file = node.dir.join("rows.jsonl");
    fs::write(&file, String::from_iter(rows)).unwrap();
    node.ok(&["table", "import", "ticket", path(&file)]);
}

#[test]
fn process_row_has_one_form_in_each_client() {
    let node = start();
    let dir = tempfile::tempdir().unwrap();
    assemble(dir.path());
    for (program, name, source) in [
        ("python3", "first.py", include_str!("../languages/forms/first.py")),
        ("node", "second.mjs", include_str!("../languages/forms/second.mjs")),
    ] {
        fs::write(dir.path().join(name), source).unwrap();
        let mut command = Command::new(program);
        command.arg(name).current_dir(&dir).env("ASPEN_CONNECT", &node.dir);
        let (code, output, errors) = reported(command.output().unwrap());
        assert_eq!(code, 0, "{output}{errors}");
    }
}

#[test]
fn process_exact_types_survive_export_and_import() {
    let node = start();
    import(&node, 1);
    let json = node.ok(&["table", "export", "ticket"]);
    assert!(json.contains(r#""unit_price":"0.10","opened_at":"2030-01-31T08:00:00Z""#), "{json}");
    let csv = node.ok(&["table", "export", "ticket", "--csv"]);
    let file = node.dir.join("rows.csv");
    for (from, to, code) in [("", "", 0), (",0.10,", ",0.101,", 2), ("00Z", "00.0000001Z", 2)] {
        fs::write(&file, csv.replace(from, to)).unwrap();
        assert_eq!(run(&node.dir, &["table", "import", "ticket", path(&file), "--upsert"]).0, code);
        assert_eq!(node.ok(&["table", "export", "ticket"]), json);
    }
}

#[test]
fn process_date_is_an_argument_and_a_result() {
    let node = start();
    assert_eq!(node.ok(&["call", "forms", "next-day", "2028-02-28"]).trim(), "2028-02-29");
    for day in ["2030-02-29", "2030-01-31T00:00:00Z", "9999-12-31"] {
        assert_ne!(run(&node.dir, &["call", "forms", "next-day", day]).0, 0, "{day}");
    }
}

#[test]
fn process_call_scans_50000_rows_of_ten_fields_with_the_default_fuel() {
    let node = start();
    import(&node, 50_000);
    assert_eq!(node.ok(&["call", "forms", "total", TEAM]).trim(), "5000.00");
    node.ok(&["function", "limit", "forms", "--fuel", "1_000_000"]);
    let (_, _, errors) = run(&node.dir, &["call", "forms", "total", TEAM]);
    assert!(errors.contains("out of fuel") && errors.contains("function limit"), "{errors}");
}

//! Migrations on the command line, and the copies that are made around them.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use aspen_client::tables::{Field, Schema, Type};
use aspen_client::{FirstRun, QuotaLimit};
use aspen_tables::guest::Operation;
use aspen_testbed::wait_for;
use aspen_tests::tables::{
    INDEXES, ITEM, STALLED_ROWS, args, audit, component, execute, key, row, schema, stalled_job,
};

use crate::process::javascript::require_node;
use crate::process::python::assemble;
use crate::process::server::{aspen, reported};
use crate::process::tables::{json, now, write};
use crate::process::txn::Node;

fn upload(node: &Node, schema: &Schema) -> String {
    format!("upload {} --name item", write(node, "item.wasm", component(schema)))
}

/// Starts a deployment with a ticket, and returns the client's process once its job is stalled.
pub fn start_stalled(node: &Node, ticket: impl AsRef<Path>, line: &str) -> Child {
    node.with_client(async |client| {
        let mut command = aspen(ticket.as_ref());
        command.args(line.split(' ')).stdout(Stdio::null()).stderr(Stdio::null());
        let child = command.spawn().unwrap();
        assert_eq!(stalled_job(client).await, 2);
        child
    })
}

/// Starts a node with 16 rows.
pub fn start() -> Node {
    start_with_rows(16)
}

/// Starts a node with rows of version 1, which have the tags `s0` to `s7`.
pub fn start_with_rows(count: u32) -> Node {
    let node = Node::start(3);
    node.does(&upload(&node, &schema(1, &INDEXES)));
    // The audit does not escape the larger codes in a tag, so those rows have none.
    let code = |id: u32| if id < 100 { id.to_string() } else { String::new() };
    let rows: String =
        (0..count).map(|id| format!("s{},{id},red,{},300\n", id % 8, code(id))).collect();
    let file = write(&node, "rows.csv", format!("shop,id,color,code,price\n{rows}"));
    node.does(&format!("table import item {file}"));
    node
}

#[test]
fn process_migration_survives_its_client_a_crash_and_a_restore() {
    let node = start_with_rows(STALLED_ROWS);
    let mut client = start_stalled(&node, &node.dir, &upload(&node, &schema(2, &INDEXES)));
    client.kill().unwrap();
    client.wait().unwrap();
    let node = node.crash();
    assert!(node.does("table list").ends_with("migrating to version 2"));
    // The job restarts with a smaller chunk. If that one can be copied, the error is cleared
    // briefly.
    wait_for("the job's retry", || Ok(node.does("table jobs").contains("copying (retrying)")))
        .unwrap();
    assert!(node.does("cluster doctor").contains("job 2 (deploy item with table item): copying"));
    node.fails("data export", 1, "the schema of table item is changing");
    let backup = node.file("backup");
    node.does(&format!("backup {backup} --rate max"));
    assert_eq!(json(&node, "table cancel 2")["state"], "canceled");

    // The shards that stall the job do not exist in this cluster.
    let restored = Node::restore(&format!("{backup} --shards 1"));
    assert_eq!(json(&restored, "table jobs 2")["state"], "succeeded");
    assert_eq!(json(&restored, "function describe item")["tables"][0]["version"], 2);
    assert_eq!(restored.does("table scan item --index revenue"), r#"{"count":1000,"sum":300000}"#);
    assert!(restored.does("table check item").starts_with("1000 rows"));
    assert_eq!(json(&restored, "function list")["name"], "item");
}

#[test]
fn process_replay_skips_the_calls_from_before_a_migration() {
    let node = Node::start(1);
    let write_row = |id| {
        let written = async |client: &_| {
            execute(client, id, Operation::Upsert, row(id, "red", None, 1)).await
        };
        node.with_client(written).unwrap();
    };
    node.does(&upload(&node, &schema(1, &[])));
    write_row(1);
    node.does(&upload(&node, &schema(2, &[])));
    write_row(2);
    let replayed = json(&node, "function replay item --component item");
    let counts = ["calls", "before_migration", "other_results"].map(|name| &replayed[name]);
    assert_eq!(counts, [1, 1, 0], "{replayed}");
}

#[test]
fn process_restore_to_more_shards_copies_a_replicated_table_despite_its_quota() {
    let node = Node::start(1);
    node.does(&upload(&node, &Schema { replicated: true, ..schema(1, &[]) }));
    let file = write(&node, "rows.csv", "shop,id,color,code,price\ns1,1,red,1,300");
    node.does(&format!("table import item {file}"));
    node.with_client(async |client| {
        let limit = QuotaLimit { keys: Some(0), bytes: None };
        client.admin().set_quota(&"@table/item/*".parse().unwrap(), Some(limit)).await.unwrap();
    });
    let backup = node.file("backup");
    node.does(&format!("backup {backup} --rate max"));
    let restored = Node::restore(&format!("{backup} --shards 4"));
    assert_eq!(restored.with_client(audit).unwrap().len(), 1);
}

#[test]
fn process_dropped_table_stays_dropped_through_restores_to_other_shard_counts() {
    let restore = |node: &Node, shards: u16| {
        let backup = node.file("backup");
        node.does(&format!("backup {backup} --rate max"));
        Node::restore(&format!("{backup} --shards {shards}"))
    };
    let shrunk = restore(&start(), 1);
    shrunk.does("table drop item --yes");
    let grown = restore(&shrunk, 3);
    grown.with_client(async |client| {
        for id in 0..8 {
            let written = execute(client, id, Operation::Upsert, row(id, "red", None, 1)).await;
            assert!(written.is_err(), "row {id} was written to a dropped table");
        }
    });
}

#[test]
fn process_doctor_reports_a_failed_migration_until_it_is_dismissed() {
    let node = start();
    let mut next = schema(2, &[]);
    next.fields[4] = Field::new("level", Type::U8);
    let line = upload(&node, &next);
    node.fails(&format!("{line} --plan"), 1, "item.price; if the new rows replace it");
    node.fails(&line, 1, "--allow-data-loss");
    node.fails(&format!("{line} --allow-data-loss"), 1, "expected u8, found 300");
    let (code, output, _) = node.run(&["cluster", "doctor"]);
    assert!(code == 1 && output.contains("with table item) has failed"), "{output}");
    node.fails("table jobs 2", 1, r#"row {"shop": "s0", "id": 0}"#);
    node.does("table cancel 2");
    node.does("cluster doctor");

    let other = |indexes| upload(&node, &schema(2, indexes)) + "-other --allow-breaking";
    node.fails(&other(&[]), 1, "by_code (code) of item, which is declared by item;");
    node.does(&other(&INDEXES));
    assert!(node.run(&["cluster", "doctor"]).1.contains("alias item needs a deployment"));
    assert!(node.does(&upload(&node, &schema(2, &[]))).contains("function does not run"));
    node.does("cluster doctor");
}

#[test]
fn process_refusal_names_the_option_of_each_language() {
    let python = "import aspen, pathlib, sys
upload, code = aspen.connect(sys.argv[1]).functions.upload, pathlib.Path(sys.argv[2])
try:
    upload('item', code)
except aspen.errors.FailedPrecondition as error:
    print(error)
upload('item', code, allow_data_loss=True)";
    let javascript = "import { connect } from 'aspen';
        import { readFileSync } from 'node:fs';
        const client = await connect(process.argv[1]);
        const code = readFileSync(process.argv[2]);
        await client.functions.upload('item', code).catch((error) => console.log(error.message));
        await client.functions.upload('item', code, { allowDataLoss: true });
        await client.close();";
    require_node();
    let packages = tempfile::tempdir().unwrap();
    assemble(packages.path());
    let mut next = schema(2, &[]);
    next.fields[4] = Field::new("level", Type::U64);
    for (program, args, option) in [
        ("python3", ["-B", "-c", python], "allow_data_loss=True"),
        ("node", ["--input-type=module", "-e", javascript], "allowDataLoss: true"),
    ] {
        let node = start();
        let mut command = Command::new(program);
        command.args(args).arg(&node.dir).arg(write(&node, "next.wasm", component(&next)));
        command.current_dir(&packages).env("PYTHONPATH", packages.path());
        let (code, output, errors) = reported(command.output().unwrap());
        assert!(code == 0 && output.contains(option) && !output.contains("--"), "{output}{errors}");
        assert!(node.does("table export item --csv").contains("level"));
    }
}

#[test]
fn process_imports_neither_reinterpret_rows_nor_rewind_a_schema() {
    let node = start();
    let time = now(&node);
    node.does(&upload(&node, &schema(2, &INDEXES)));
    let rows = node.with_client(audit).unwrap();
    for (name, command) in
        [("a", "export item"), ("a.csv", "export item --csv"), ("a", "scan item")]
    {
        let file = write(&node, name, node.does(&format!("table {command} --at {time}")));
        node.fails(&format!("table import item {file} --upsert"), 2, "the row has version 1");
    }
    let keys = write(&node, "keys", node.does(&format!("data export @table/item/ --at {time}")));
    node.fails(&format!("data import {keys} --force"), 1, "table item exists");
    let partial = write(&node, "partial.csv", "shop,id,color,cents\ns1,1,red,300");
    node.warns(&format!("table import item {partial} --upsert"), "some rows omit code");
    assert_eq!(node.with_client(audit).unwrap(), rows);

    node.does("table drop item --yes");
    let part =
        write(&node, "part", node.does(&format!("data export @table/item/row/ --at {time}")));
    node.fails(&format!("data import {part} --force"), 1, "but not its schema");
    node.fails(&upload(&node, &schema(2, &[])), 1, "an unfinished import has left keys");
    node.does(&format!("data import {keys} --force"));
    node.does(&upload(&node, &schema(2, &INDEXES)));
    assert_eq!(node.with_client(audit).unwrap(), rows);
}

#[test]
fn process_export_has_each_replicated_row_once_and_import_builds_the_copies() {
    let node = Node::start(2);
    node.does(&upload(&node, &Schema { replicated: true, ..schema(1, &INDEXES) }));
    let file = write(&node, "rows.csv", "shop,id,color,code,price\ns1,1,red,1,300");
    node.does(&format!("table import item {file}"));
    assert!(node.does("table describe item").contains("replicated"));
    assert_eq!(node.does("table export item").lines().count(), 1);
    let keys = node.does("data export @table/item/");
    assert_eq!(keys.matches("/row/").count(), 1, "{keys}");
    let other = Node::start(3);
    other.does(&format!("data import {} --force", write(&other, "keys", keys)));
    assert_eq!(other.with_client(audit).unwrap().len(), 1);
}

#[test]
fn process_copies_report_what_they_lack() {
    let node = start();
    node.with_client(async |client| {
        let args = args(Operation::Delete, key(1));
        let later = FirstRun::After(3_600_000);
        client.timers().set(ITEM, "s1", "execute", &args, later, None).await.unwrap();
    });
    node.warns("data export", "1 timer of item");
    node.warns("data export {s1}/", "the rows with this tag in table item");
    node.warns("table export item", "1 timer of item");

    node.does("put {consumer/c}cursor here");
    node.does("put {consumer/c}owner worker --ttl 1h");
    let import = |line: &str| format!("data import {}", write(&node, "keys", node.does(line)));
    let copy = Node::start(1);
    copy.warns(&import("scan {consumer/ --json"), "`aspen cluster unpause`");
    assert_eq!(copy.does("scan {consumer/ --keys-only"), "{consumer/c}cursor");
    copy.warns(&import("scan {consumer/ --json"), "keeps its position");
    copy.warns(&import("scan {consumer/ --json --limit 1"), "stopped at its limit");
    copy.fails(&import("scan {consumer/ --json --keys-only"), 1, "`value` must be");
}

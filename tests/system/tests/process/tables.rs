//! Tables on the command line: deployment, scans, import and export, checks, and restores.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use aspen_tables::component::append_schemas;
use aspen_tests::guests::component;
use serde_json::{Value as Json, json};

use crate::process::server::aspen;
use crate::process::txn::Node;

const ADA: &str = r#"{"directory":"d","id":1,"name":"Ada","email":"a@x","city":"Rome"}"#;
const ADA_KEY: &str = r"@table/account/row/{d}\x15\x01";

pub fn write(node: &Node, name: &str, contents: impl AsRef<[u8]>) -> String {
    std::fs::write(node.file(name), contents).unwrap();
    node.file(name)
}

pub fn json(node: &Node, line: &str) -> Json {
    node.does(&format!("{line} --json")).parse().unwrap()
}

/// Returns the command that uploads a component with the table `item`.
fn upload(node: &Node, value: Json, indexes: Json) -> String {
    let schema = json!({
        "name": "item", "version": 1, "key": ["shop", "id"], "indexes": indexes,
        "fields": [{"name": "shop", "type": "string"}, {"name": "id", "type": "u64"},
                   {"name": "value", "type": {"option": value}}],
    });
    let mut bytes = component("bank");
    append_schemas(&mut bytes, &schema.to_string());
    format!("upload {} --name shop", write(node, "shop.wasm", bytes))
}

/// Uploads `examples/users` and adds one account.
fn upload_users(node: &Node) {
    node.does(&format!("upload {} --name users", write(node, "users.wasm", component("users"))));
    node.does(r#"call users add d {name:"Ada",email:"a@x",city:"Rome"} --key {d}"#);
}

fn ids(node: &Node, arguments: &str) -> Vec<Json> {
    ids_of(&node.does(&format!("table scan item {arguments}")))
}

fn ids_of(rows: &str) -> Vec<Json> {
    rows.lines().map(|row| row.parse::<Json>().unwrap()["id"].take()).collect()
}

#[test]
fn process_deployments_print_their_plans_and_build_indexes() {
    let node = Node::start(2);
    let first = upload(&node, json!("s32"), json!([]));
    assert_eq!(node.does(&format!("{first} --plan")), "table item: create the table");
    assert_eq!(node.does("table list") + &node.does("function list"), "");
    assert!(node.does(&first).starts_with("table item: create the table\nshop is now"));
    assert_eq!(node.does(&format!("{first} --plan")), "no schema changes");
    assert!(node.does("function describe shop").ends_with(&node.does("table describe item")));
    let rows: String = (0..300).map(|id| format!("a,{id},{}\n", -id)).collect();
    let file = write(&node, "rows.csv", format!("shop,id,value\n{rows}b,7,\nb,8,5"));
    assert_eq!(node.does(&format!("table import item {file}")), "302 rows written, 0 rejected");

    let unique = json!([{"name": "by_id", "kind": "unique", "fields": ["id"], "global": true}]);
    node.fails(&upload(&node, json!("s32"), unique), 1, r#"already has {"id": 7}"#);
    node.fails(&(upload(&node, json!("f32"), json!([])) + " --plan"), 1, "declare version 2");
    let indexes = json!([{"name": "by_value", "kind": "index", "fields": ["value"]},
                         {"name": "total", "kind": {"sum": "value"}, "fields": []}]);
    let second = json(&node, &upload(&node, json!("s32"), indexes));
    assert_eq!(second["plan"][0]["change"], "build index by_value (value)");
    assert!(node.does("function rollback shop").starts_with("table item: keep index by_value"));
    for command in ["canary shop --percent 5 --to", "alias shop"] {
        if command == "alias shop" {
            node.fails("table drop-index item total", 2, "shop declares total");
            node.does("table drop-index item total --yes");
        } else {
            node.does("table drop-index item total");
        }
        node.fails("table scan item --index total", 4, "has no index total; available: by_value");
        let line = format!("function {command} sha256:{}", second["component"].as_str().unwrap());
        assert!(node.does(&line).starts_with("table item: build sum total () of value\n"));
    }
    scans_select_rows(&node);
    dropped_table_has_a_history(&node);
}

fn scans_select_rows(node: &Node) {
    assert_eq!(ids(node, "a --from 3 --to 6 --reverse"), [5, 4, 3]);
    assert_eq!(ids(node, "a --index by_value --from -2 --limit 3"), [2, 1, 0]);
    assert_eq!(ids(node, "a --index by_value --limit 0"), Vec::from_iter((0..300).rev()));
    let merged = "table scan item --any-of b a --from 7 --skip 1 --limit 3";
    let (_, rows, notice) = node.run(&Vec::from_iter(merged.split(' ')));
    assert_eq!(ids_of(&rows), [7, 8, 8]);
    assert!(notice.contains("showing the first 3"), "{notice}");
    assert_eq!(node.does("table scan item a --index by_value --count"), r#"{"count":300}"#);
    let group = node.does("table scan item b --index total --groups");
    assert_eq!(group, r#"{"key":{"shop":"b"},"count":2,"sum":5}"#);
    let null = node.ok(&["table", "scan", "item", "b", "", "--index", "by_value"]);
    assert_eq!(null, r#"{"shop":"b","id":7,"value":null}"#);
    assert_eq!(node.does("table scan item --index total"), r#"{"count":302,"sum":-44845}"#);
    let (_, rows, notice) = node.run(&["table", "scan", "item"]);
    assert!(rows.lines().count() == 100 && notice.contains("--limit 0"), "{notice}");
    node.fails("table scan item a x", 2, r#"id: expected u64, found "x""#);
    node.fails("table scan item a 1 --to 2", 2, "the fields are (shop, id)");
    node.fails("table scan itme", 4, "did you mean item?");
}

fn dropped_table_has_a_history(node: &Node) {
    let rows = node.does("table export item");
    let time = now(node);
    node.fails("table drop item", 2, "used by shop; pass --yes");
    node.does("table drop item --yes");
    assert_eq!(node.does("table list") + &node.does("scan @table/item/row/"), "");
    assert_eq!(node.does(&format!("table export item --at {time}")), rows);
    assert_eq!(ids(node, &format!("b --index by_value --at {time}")), [7, 8]);
}

pub fn now(node: &Node) -> String {
    let time = node.with_client(async |it| it.transaction().put("k", "v").commit().await);
    aspen::print::exact_time(time.unwrap().time)
}

#[test]
fn process_table_export_and_import_preserve_every_value() {
    let node = Node::start(1);
    let variant = json!({"variant": {"null": null, "some": {"list": {"option": "s64"}}}});
    for (ty, values) in [
        (json!("string"), r#"null|""|" "|"null"|"a,\"é\"\r\n\nincomplete export\n"|"\r""#),
        (json!("bytes"), r#"null|""|"00ff""#),
        (json!("f64"), r#"-0.0|5e-324|0.30000000000000004|1e300|"NaN"|"-Infinity""#),
        (variant, r#"null|"null"|{"some":[-9223372036854775808,null]}"#),
    ] {
        node.does(&upload(&node, ty, json!([])));
        let row = |(at, value)| {
            format!(r#"{{"shop":"{at}","id":{},"value":{value},"$version":1}}"#, u64::MAX)
        };
        let rows = Vec::from_iter(values.split('|').enumerate().map(row)).join("\n");
        node.does(&format!("table import item {}", write(&node, "rows.jsonl", &rows)));
        let csv = write(&node, "rows.csv", node.does("table export item --csv"));
        let imported = json(&node, &format!("table import item {csv} --upsert"));
        assert_eq!(imported["written"], rows.lines().count());
        assert_eq!(node.does("table export item"), rows);
        node.does("table drop item --yes");
    }
}

#[test]
fn process_table_import_reports_each_bad_line_and_how_to_resume() {
    let node = Node::start(1);
    node.does(&upload(&node, json!("string"), json!([])));
    let import = |name, text: &[u8]| format!("table import item {}", write(&node, name, text));
    let csv = b"\xef\xbb\xbfid,shop,value\r\n1,a,\"x\r\ny\"\r\n\r\n1,a,\r\n-1,a,\r\n2\r\n\
        3,a,\xff\r\n4,a,\"x\"y\r\n5,a,3\" disk\r\n";
    let errors = "line 5: item already has a row {\"shop\": \"a\", \"id\": 1}\n\
        line 6: id: expected u64, found -1\nline 7: expected 3 cells, found 1\n\
        line 8: the row is not valid UTF-8\nline 9: a quote inside a quoted cell must be doubled\n";
    node.fails(&import("a.csv", csv), 2, errors);
    let errors = "line 1: invalid JSON at column 1\nline 2: missing field shop\n\
        line 3: unknown field \"x\"\naspen:";
    node.fails(&import("a", b"{\n{}\n{\"x\":1}\n{\"shop\":\"a\",\"id\":\"6\"}"), 2, errors);
    node.fails(&import("a.csv", b"shop,id\na,7\n\"a,8\na,9"), 2, "line 3: a quoted cell is not");
    node.fails(&import("a.csv", b"shop\na"), 2, "header row: missing field id");
    node.fails("table import item /dev/zero", 2, "line 1: the row exceeds");

    // Send more than one batch, and keep standard input open.
    let mut command = aspen(&node.dir);
    command.args(["table", "import", "item", "-", "--csv"]);
    let mut child = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    write!(child.stdin.as_ref().unwrap(), "shop,id\na,10\n{}", "x\n".repeat(5000)).unwrap();
    let mut errors = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(errors.next().unwrap(), "lines 3 to 4001: expected 2 cells, found 1");
    Command::new("kill").args(["-INT", &child.id().to_string()]).status().unwrap();
    let notice = "aspen: at least 1 rows were written; to resume, use --upsert";
    assert_eq!(Vec::from_iter(errors.filter(|it| it.starts_with("aspen")))[0], notice);
    assert_eq!(child.wait().unwrap().code(), Some(1));
    assert_eq!(ids(&node, "a"), [1, 5, 6, 7, 10]);
}

#[test]
fn process_key_commands_show_rows_and_write_them_only_if_forced() {
    let node = Node::start(1);
    upload_users(&node);
    for line in [
        &format!("get|{ADA_KEY}"),
        &format!("txn|get {ADA_KEY}"),
        &format!("txn|read {ADA_KEY} absent"),
        &format!("data|versions|{ADA_KEY}"),
        "scan|@table/",
        "watch|@table/account/row/|--from|start|--commits|1",
        r#"call|users|update|d|1|{name:"Ada",email:"a@x",city:"Rome"}|--key|{d}|--dry-run"#,
    ] {
        let args = Vec::from_iter(line.split('|'));
        let (_, output, errors) = node.run(&args);
        assert!(output.contains(ADA) || errors.contains(ADA), "{line}: {output} {errors}");
        let (_, output, _) = node.run(&[&args[..], &["--json"]].concat());
        let row = format!(r#""row":{}"#, ADA.parse::<Json>().unwrap());
        assert!(output.contains(&row) && output.contains(r#""value":{"hex":"#), "{line}: {output}");
    }
    let raw = aspen(&node.dir).args(["get", ADA_KEY, "--raw"]).output().unwrap().stdout;
    assert_eq!(json(&node, &format!("get {ADA_KEY}"))["value"], aspen::print::bytes_json(&raw));

    let force = |line: &str| {
        node.fails(line, 2, "force the write with --force");
        node.does(&format!("{line} --force"));
    };
    force("delete --prefix @table/account/index/by_city/");
    force(&format!("txn --file {}", write(&node, "txn", "set @table/account/index/x y")));
    node.fails("table check account", 1, "; run `aspen table check account --repair`");
    assert!(node.does("table check account --repair").ends_with("2 problems, 2 repaired"));
    assert_eq!(node.does("table scan account d Rome --index by_city"), ADA);
    node.fails("table scan account Rome --index by_city", 0, "Rome is the directory");
    force("put @table/account/row/{e} x");
    node.fails("table check account --repair", 1, "remove the invalid rows");
    node.fails("table export account", 1, "is corrupt");
    force("delete @table/account/row/{e}");
    assert_eq!(node.does("table check account"), "1 rows, 2 index entries, no problems");
}

#[test]
fn process_tables_work_after_a_restore_or_import_with_another_shard_count() {
    let node = Node::start(2);
    upload_users(&node);
    let accounts = |id| {
        let rows: String = (0..32).map(|tag| format!("{tag},{id},n,{id}@x,Oslo\n")).collect();
        let file = write(&node, "accounts.csv", format!("directory,id,name,email,city\n{rows}"));
        format!("table import account {file}")
    };
    node.does(&accounts(1));
    let (backup, rows) = (node.file("backup"), node.warns("table export account", "sequences"));
    node.does(&format!("backup {backup} --rate max"));
    let (imported, keys) =
        (Node::start(4), write(&node, "keys", node.warns("data export", "components of users")));
    imported.fails(&format!("data import {keys}"), 2, "--force");
    imported.does(&format!("data import {keys} --force"));
    let [fewer, more] = [1, 4].map(|shards| Node::restore(&format!("{backup} --shards {shards}")));
    for copy in [&imported, &fewer, &more] {
        assert_eq!(copy.warns("table export account", "sequences"), rows);
        // These rows are on every shard, so each needs its descriptor.
        copy.does(&accounts(2));
        assert_eq!(copy.does("table check account"), "65 rows, 130 index entries, no problems");
    }
    assert_eq!(more.does(r#"call users add 7 {name:"n",email:"c@x",city:"c"} --key {7}"#), "3");
}

//! `aspen sql`: output formats, plans, limits, permissions, cancellation and the shell.
//!
//! `differential` and `tpch` compare its answers with those of PostgreSQL.

mod compare;
mod differential;
mod generator;
mod postgres;
mod tpch;

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use aspen_tables::component::append_schemas;
use aspen_tests::guests::component;
use serde_json::{Value as Json, json};

use self::postgres::input;
use crate::process::server::{ASPEN, aspen, path, reported, require, run};
use crate::process::tables::{now, write};
use crate::process::top::Terminal;
use crate::process::txn::Node;

/// Creates a table from `NAME TYPE` pairs, in which a type is JSON or a word.
pub fn create(node: &Node, name: &str, fields: &str, key: &[&str], indexes: Json) {
    let field = |text: &str| {
        let (name, ty) = text.trim().split_once(' ').unwrap();
        json!({"name": name, "type": ty.parse().unwrap_or(json!(ty))})
    };
    let fields = Vec::from_iter(fields.split(';').map(field));
    let schema =
        json!({"name": name, "version": 1, "key": key, "fields": fields, "indexes": indexes});
    declare(node, name, &schema);
}

fn declare(node: &Node, name: &str, schema: &Json) {
    let mut bytes = component("bank");
    append_schemas(&mut bytes, &schema.to_string());
    node.does(&format!("upload {} --name {name}", write(node, "tables.wasm", bytes)));
}

pub fn load(node: &Node, table: &str, csv: impl AsRef<[u8]>) {
    node.does(&format!("table import {table} {}", write(node, "rows.csv", csv)));
}

/// Returns the rows as CSV, separated by spaces. There must be no warning.
pub fn rows(node: &Node, sql: &str) -> String {
    Vec::from_iter(node.ok(&["sql", "--csv", sql]).lines().skip(1)).join(" ")
}

#[track_caller]
pub fn fails(node: &Node, sql: &str, code: i32, words: &str) {
    let reported = node.run(&["sql", "--csv", sql]);
    assert!(reported.0 == code && reported.2.contains(words), "{sql}: {reported:?}");
}

/// Returns a result, and the number of rows that it has read from the cluster.
fn cost(node: &Node, sql: &str) -> (String, u64) {
    let (code, output, log) = node.run(&["--log", "aspen_sql=debug", "sql", "--csv", sql]);
    assert_eq!(code, 0, "{log}");
    let read = log.rsplit_once("rows=").unwrap().1.lines().next().unwrap().parse().unwrap();
    (output.lines().last().unwrap().into(), read)
}

fn purchases(shards: u16, count: u32) -> Node {
    let node = Node::start(shards);
    let indexes = json!([
        {"name": "by_item", "kind": "index", "fields": ["item"]},
        {"name": "by_code", "kind": "unique", "fields": ["code"], "global": true},
        {"name": "by_kind", "kind": "index", "fields": ["kind"], "global": true},
    ]);
    let fields = "customer u32; id u32; item u32; code u32; kind bool; cents s64";
    create(&node, "purchase", fields, &["customer", "id"], indexes);
    let row = |id| format!("{},{id},{},{},true,{id}\n", id % 10, id % 7, count + id);
    let csv: String = (0..count).map(row).collect();
    load(&node, "purchase", format!("customer,id,item,code,kind,cents\n{csv}"));
    node
}

#[test]
fn process_sql_prints_tables_csv_and_json_and_refuses_writes() {
    let node = purchases(2, 20);
    let top =
        "select customer, sum(cents) as cents from Purchase group by 1 order by 2 desc limit 2";
    assert_eq!(
        node.ok(&["sql", top]),
        "customer  cents\n       9     28\n       8     26\n(2 rows)"
    );
    let odd = r#"select null a, '' a, 'x,"' || chr(27) b, '\xff'::bytea c, kind, 0.10 d
        from purchase limit 1"#;
    let csv = "a,a,b,c,kind,d\n,\"\",\"x,\"\"\x1b\",\\xff,true,0.10";
    assert_eq!(node.ok(&["sql", "--csv", odd]), csv);
    let json = r#"{"a":null,"a_":"","b":"x,\"\u001b","c":"\\xff","kind":true,"d":0.10}"#;
    assert_eq!(node.ok(&["sql", "--json", odd]), json);
    assert!(node.ok(&["sql", odd]).contains(r#"x,"\u{1b}"#));

    for write in [
        "delete from purchase",
        "update purchase set cents = 0",
        "with t as (delete from purchase returning id) select * from t",
        "create table t (id integer)",
        "copy purchase to 'purchase.csv'",
    ] {
        fails(&node, write, 2, "to write, call a function");
    }
    fails(&node, "select 1 from purchases", 4, "did you mean purchase?");
    fails(&node, "select cent from purchase", 2, "column cent does not exist");
    fails(&node, "choose 1", 2, "syntax error");
    fails(&node, "show tables", 2, "aspen table list");
    fails(&node, "select 1 / (id - 7) from purchase", 2, "division by zero");
    fails(&node, "select cents + 9223372036854775807 from purchase", 2, "bigint out of range");
    fails(&node, "select 1 from purchase where id = 'five'", 2, "five");
    fails(&node, "select date '2030-02-30'", 2, "2030-02-30");
    assert_eq!(rows(&node, "select count(*) from public.purchase"), "20");
    fails(&node, "select p from purchase p", 2, "whole row");
    fails(&node, "create temp view purchase as select 1", 2, "table purchase already exists");
    fails(&node, "create view sales.one as select 1; select * from one", 4, "one");
}

#[test]
fn process_sql_reads_the_past_and_plain_keys() {
    let node = purchases(2, 20);
    let before = now(&node);
    load(&node, "purchase", "customer,id,item,code,kind,cents\n1,99,0,0,false,0");
    for line in ["put config/a 1", "put config/b 2", r"put \xff 3", "put 0 4"] {
        node.does(line);
    }
    let counts = "select (select count(*) from purchase), count(*) from _keys";
    assert_eq!(rows(&node, counts), "21,5");
    assert!(node.ok(&["sql", "--csv", counts, "--at", &before]).ends_with("\n20,1"));
    assert_eq!(
        cost(&node, "select sum(value::int) from _keys where key like 'config/%'"),
        ("3".into(), 2)
    );
    assert_eq!(rows(&node, "select key, key_bytes from _keys where value = '3'"), r",\xff");
    node.does("cluster retention --time 0");
    assert_eq!(rows(&node, counts), "21,5");
}

#[test]
fn process_sql_conditions_narrow_scans() {
    let node = purchases(3, 3_000);
    for (condition, access, count, read) in [
        ("cents = 5", "all rows", 1, 3_000),
        ("customer = 1 and id = 11", "primary key (customer =, id =)", 1, 1),
        ("customer = 1 and id > 2981", "primary key (customer =, id in a range)", 1, 2),
        ("customer between 8 and 20", "primary key (customer in a range)", 600, 600),
        ("customer = 1 and item = 1", "index by_item (customer =, item =)", 43, 43),
        ("code in (3000, 3001, 7)", "index by_code (code =)", 2, 2),
        ("code = 3000 or code = 3001", "index by_code (code =)", 2, 2),
    ] {
        let sql = format!("select count(*) from purchase where {condition}");
        let plan = node.ok(&["sql", &format!("explain {sql}")]);
        assert!(plan.contains(&format!("ScanExec: purchase, {access}")), "{sql}: {plan}");
        assert_eq!(cost(&node, &sql), (count.to_string(), read), "{sql}");
    }
}

#[test]
fn process_sql_joins_a_few_rows_with_a_large_table_without_scanning_it() {
    let node = purchases(3, 3_000);
    create(&node, "refund", "customer u32; id u32; code s32", &["customer", "id"], json!([]));
    load(&node, "refund", "customer,id,code\n1,11,3011\n2,22,3022\n3,4,-1");

    let key = "p.customer = r.customer and p.id = r.id";
    let mut scans = vec![];
    for (from, count) in [
        (format!("refund r join purchase p on {key}"), 2),
        (format!("purchase p join refund r on {key}"), 2),
        ("purchase p, refund r where p.code = r.code".into(), 2),
        (format!("refund r left join purchase p on {key}"), 3),
        (format!("purchase p right join refund r on {key}"), 3),
        ("purchase where code in (select code from refund)".into(), 2),
        ("refund where code in (select code from purchase)".into(), 2),
        (format!("refund r where exists (select 1 from purchase p where {key})"), 2),
        (format!("purchase p where exists (select 1 from refund r where {key})"), 2),
        (format!("refund r where not exists (select 1 from purchase p where {key})"), 1),
        (format!("refund r where (select max(cents) from purchase p where {key}) > 11"), 1),
        (format!("refund r where (select cents from purchase p where {key}) > 11"), 1),
        (format!("purchase r join purchase p on {key} where r.code = 3011"), 1),
    ] {
        let (found, read) = cost(&node, &format!("select count(*) from {from}"));
        assert_eq!(found, count.to_string(), "{from}");
        if read > 10 {
            scans.push((from, read));
        }
    }
    assert!(scans.is_empty(), "these read too many rows: {scans:#?}");
}

#[test]
fn process_sql_fetches_a_table_once_for_both_sides_of_a_large_join() {
    let node = purchases(3, 3_000);
    for (from, count) in [
        ("purchase a join purchase b on a.cents = b.code - 3000 and a.item = b.item", 3_000),
        ("purchase a join purchase b on b.customer = a.customer and b.id = a.id", 3_000),
        ("purchase a join purchase b on b.customer = a.item where a.id < 500", 150_000),
        ("purchase a where exists (select 1 from purchase where cents > a.code - 2)", 1),
    ] {
        let (found, read) = cost(&node, &format!("select count(*) from {from}"));
        assert!(found == count.to_string() && read <= 3_000, "{from}: {found}, {read} rows read");
    }
}

#[test]
fn process_sql_spills_sorts_groups_and_joins_that_exceed_its_memory() {
    let node = purchases(2, 3_000);
    // These are 120,000 distinct texts, and three times as many bytes as the memory.
    let wide = "with wide as (
        select lpad((id * 40 + n)::text, 400, '0') as text
        from purchase, generate_series(0, 39) n)";
    for (query, expected) in [
        ("select text::int from wide order by text desc offset 119999", "0"),
        ("select count(*), max(n) from (select count(*) n from wide group by text) g", "120000,1"),
        ("select count(*) from wide a join wide b using (text)", "120000"),
    ] {
        let output = node.ok(&["sql", "--csv", "--memory", "16MiB", &format!("{wide} {query}")]);
        assert_eq!(output.lines().last(), Some(expected), "{query}");
    }
}

#[test]
fn process_sql_rejects_a_label_that_is_not_in_the_enum() {
    let node = Node::start(1);
    create(&node, "job", r#"id u8; level {"enum":["low","high"]}"#, &["id"], json!([]));
    load(&node, "job", "id,level\n1,low");
    for expression in [
        "level = 'HIGH'",
        "'HIGH' > level",
        "level in ('low', 'HIGH')",
        "level not in ('HIGH')",
        "level between 'low' and 'HIGH'",
        "case when level = 'HIGH' then true end",
        "case level when 'HIGH' then true end",
        "coalesce(level, 'HIGH') is null",
    ] {
        fails(&node, &format!("select {expression} from job"), 2, "the labels are low, high");
        fails(&node, &format!("select id from job where {expression}"), 2, "HIGH");
    }
}

#[test]
fn process_sql_reads_the_default_of_a_field_that_a_row_was_written_without() {
    let node = Node::start(2);
    create(&node, "item", "id u32", &["id"], json!([]));
    load(&node, "item", "id\n1");
    let fields = json!([
        {"name": "id", "type": "u32"},
        {"name": "stock", "type": "s32", "default": 7},
        {"name": "level", "type": {"enum": ["low", "high"]}, "default": "high"},
        {"name": "note", "type": {"option": "string"}},
    ]);
    declare(&node, "item", &json!({"name": "item", "version": 1, "key": ["id"], "fields": fields}));
    load(&node, "item", "id,stock,level,note\n2,1,low,new");

    assert_eq!(rows(&node, "select * from item order by id"), "1,7,high, 2,1,low,new");
    assert_eq!(rows(&node, "select sum(stock) from item"), "8");
    assert_eq!(rows(&node, "select id from item where level = 'high' and note is null"), "1");
}

#[test]
fn process_sql_reads_records_as_json_and_the_fields_of_a_null_record_as_null() {
    let node = Node::start(1);
    create(&node, "t", r#"id u8; point {"option":{"record":{"x":"s8"}}}"#, &["id"], json!([]));
    load(&node, "t", "id,point\n1,\"{\"\"x\"\":5}\"\n2,");
    assert_eq!(rows(&node, "select id, (point ->> 'x')::int from t order by id"), "1,5 2,");
}

#[test]
fn process_sql_names_the_command_that_builds_its_binary() {
    let directory = tempfile::tempdir().unwrap();
    let alone = directory.path().join("aspen");
    std::fs::copy(ASPEN, &alone).unwrap();
    for line in ["sql select", "table export t --parquet"] {
        let output = Command::new(&alone).args(line.split(' ')).output().unwrap();
        let (code, _, errors) = reported(output);
        assert!(code == 1 && errors.contains("`make sql`"), "{line}: {errors}");
    }
}

#[test]
fn process_sql_answers_or_rejects_very_deep_and_long_statements() {
    let node = Node::start(1);
    for size in [50, 1_000, 20_000, 60_000] {
        for (start, open, middle, close) in [
            ("select ", "(", "1", ")"),
            ("select ", "abs(", "1", ")"),
            ("select ", "not ", "true", ""),
            ("select ", "case when true then ", "1", " end"),
            ("select ", "", "1", " + 1"),
            ("select ", "", "1", "::int"),
            ("select 1 where ", "", "false", " or 1 = 2"),
            ("select 1 in (", "1, ", "1)", ""),
            ("", "select * from (", "select 1", ") t"),
            ("", "", "select 1", " union all select 1"),
        ] {
            let sql = format!("{start}{}{middle}{}", open.repeat(size), close.repeat(size));
            let done = aspen(&node.dir).arg("sql").stdin(input(&sql)).output().unwrap();
            let errors = String::from_utf8_lossy(&done.stderr);
            let is_clean = matches!(done.status.code(), Some(0 | 2)) && errors.len() < 1_000;
            assert!(is_clean, "{size} of {open}{middle}{close}: {}, {errors:.1000}", done.status);
        }
    }
}

#[test]
fn process_sql_needs_only_the_permissions_of_its_scans() {
    let node = purchases(2, 100);
    for name in ["secret", "u", "v", "w", "x", "zone"] {
        create(&node, name, "id u32", &["id"], json!([]));
        load(&node, name, "id\n1\n2");
    }
    node.does("put open/a 1");
    let grants = ["purchase", "u", "v", "w", "x", "zone"].map(|it| format!("read:@table/{it}/*"));
    node.does(&format!("auth role analyst read:open/* {}", grants.join(" ")));
    let ticket = node.does("auth add ada --role analyst");
    let as_ada = |sql: &str| run(Path::new(&ticket), &["sql", "--csv", sql]);
    assert_eq!(as_ada("select count(*) n from zone z join purchase on customer = z.id").1, "n\n20");
    assert_eq!(as_ada("select key from _keys where key like 'open/%'").1, "key\nopen/a");
    // These are more tables than a tenant has views.
    assert_eq!(as_ada("select count(*) n from u, v, w, x, zone").1, "n\n32");
    // A view that a command left open would be one of the few that the next ones may have.
    let ids = Vec::from_iter((0..40).map(|id| id.to_string())).join(", ");
    let lookups = format!("select count(*) n from u, v, w where w.id in ({ids})");
    for _ in 0..20 {
        assert_eq!(as_ada(&lookups).1, "n\n8");
    }
    for sql in ["select * from secret", "select * from _keys"] {
        assert_eq!(as_ada(sql).0, 9, "{sql}");
    }
}

#[test]
fn process_ctrl_c_cancels_a_statement_and_marks_its_output() {
    let node = Node::start(1);
    let endless = "select n from generate_series(1, 1000000) m, generate_series(1, 1000000) n";
    let mut command = aspen(&node.dir);
    command.args(["sql", "--csv", endless]).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(lines.next().unwrap(), "n");
    Command::new("kill").args(["-INT", &child.id().to_string()]).status().unwrap();
    assert_eq!(lines.last().unwrap(), "incomplete export");
    assert_eq!(child.wait().unwrap().code(), Some(1));
}

#[test]
fn process_sql_shell_completes_continues_cancels_and_remembers() {
    require(Command::new("tmux").arg("-V").output().is_ok(), "tmux");
    let node = purchases(1, 20);
    let terminal = Terminal(node.file("tmux"));
    let tmux = |args: &[&str]| terminal.tmux(args);
    let shows = |keys: &[&str], wanted: &str| {
        tmux(&[&["send-keys"], keys].concat());
        let started = Instant::now();
        while !tmux(&["capture-pane", "-p"]).trim_end().ends_with(wanted) {
            let screen = tmux(&["capture-pane", "-p"]);
            assert!(started.elapsed().as_secs() < 60, "no {wanted:?} in\n{screen}");
            std::thread::sleep(Duration::from_millis(50));
        }
    };
    let state = node.file("state");
    let shell = format!("XDG_STATE_HOME={state} {ASPEN} --connect {} sql", path(&node.dir));
    tmux(&["new-session", "-d", &format!("trap : INT; {shell}; echo again; {shell}")]);
    shows(&[], "aspen>");
    shows(&["select max(cust", "Tab"], "max(customer");
    shows(&[") as m", "Enter", "from purchase\\;", "Enter"], "m\n9\n(1 row)\naspen>");
    shows(&["select x\\;", "Enter"], "column x does not exist\naspen>");
    let endless = "with recursive t as (select 1 union all select 1 from t) select count(*) from t";
    shows(&[endless, "\\;", "Enter"], "s");
    shows(&["C-c"], "canceled\naspen>");
    shows(&["\\q", "Enter"], "Ctrl-D)\naspen>");
    shows(&["Up", "Up", "Up"], "aspen> select x;");
}

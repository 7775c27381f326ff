//! `aspen sql`: results, plans, exactness, permissions, cancellation and the shell.

mod model;

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use aspen_tables::component::append_schemas;
use aspen_tests::guests::component;
use serde_json::{Value as Json, json};

use crate::process::server::{ASPEN, aspen, path, require, run};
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
    let mut bytes = component("bank");
    append_schemas(&mut bytes, &schema.to_string());
    node.does(&format!("upload {} --name {name}", write(node, "tables.wasm", bytes)));
}

pub fn load(node: &Node, table: &str, csv: impl AsRef<[u8]>) {
    node.does(&format!("table import {table} {}", write(node, "rows.csv", csv)));
}

/// Returns the rows as CSV, separated by spaces. There must be no warning.
fn rows(node: &Node, sql: &str) -> String {
    Vec::from_iter(node.ok(&["sql", "--csv", sql]).lines().skip(1)).join(" ")
}

#[track_caller]
fn reports(node: &Node, sql: &str, code: i32, words: &str) -> String {
    let reported = node.run(&["sql", "--csv", sql]);
    assert!(reported.0 == code && reported.2.contains(words), "{sql}: {reported:?}");
    Vec::from_iter(reported.1.lines().skip(1)).join(" ")
}

/// Returns a result, and the number of rows that it has read from the cluster.
fn cost(node: &Node, sql: &str) -> (String, u64) {
    let (code, output, log) = node.run(&["--log", "aspen::commands=debug", "sql", "--csv", sql]);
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
    let odd = r#"select null a, '' a, 'x,"' || char(27) b, x'ff' c, kind from purchase limit 1"#;
    assert_eq!(node.ok(&["sql", "--csv", odd]), "a,a,b,c,kind\n,\"\",\"x,\"\"\x1b\",ff,true");
    let json = r#"{"a":null,"a_":"","b":"x,\"\u001b","c":"ff","kind":true}"#;
    assert_eq!(node.ok(&["sql", "--json", odd]), json);
    assert!(node.ok(&["sql", odd]).contains(r#"x,"\u{1b}"#));
    for write in
        ["delete from purchase", "with t as (select 1) delete from purchase", "attach 'x' as y"]
    {
        reports(&node, write, 2, "to write, call a function");
    }
    reports(&node, "select 1 from purchases", 4, "did you mean purchase?");
    reports(&node, "select \"cent\" from purchase", 2, "purchase has customer, id,");
    reports(&node, "choose 1", 2, "syntax error");

    let before = now(&node);
    load(&node, "purchase", "customer,id,item,code,kind,cents\n1,99,0,0,false,0");
    for line in ["put config/a 1", "put config/b 2", r"put \xff 3", "put 0 4"] {
        node.does(line);
    }
    let counts = "select (select count(*) from purchase), count(*) from _keys";
    assert_eq!(rows(&node, counts), "21,5");
    assert!(node.ok(&["sql", "--csv", counts, "--at", &before]).ends_with("\n20,1"));
    assert_eq!(
        cost(&node, "select sum(value) from _keys where key glob 'config/*'"),
        ("3".into(), 2)
    );
    assert_eq!(rows(&node, "select key from _keys where key > 'k'"), r"\xff");
    node.does("cluster retention --time 0");
    assert_eq!(rows(&node, counts), "21,5");
}

#[test]
fn process_sql_narrows_scans_and_reads_a_joined_table_a_bounded_number_of_times() {
    let node = purchases(3, 3_000);
    for (condition, plan, count, read) in [
        ("cents = 5", "ALL ROWS", 1, 3_000),
        ("customer = 1 and id = 11", "USING PRIMARY KEY (customer=? AND id=?)", 1, 1),
        ("customer = 1 and id > 2981", "USING PRIMARY KEY (customer=? AND id>=?)", 1, 2),
        ("customer between 8 and 20", "USING PRIMARY KEY (customer>=? AND customer<=?)", 600, 600),
        ("customer = 1 and item = 1", "USING INDEX by_item (customer=? AND item=?)", 43, 43),
        ("code in (3000, 3001, 7)", "USING INDEX by_code (code=?)", 2, 2),
    ] {
        let sql = format!("select count(*) from purchase where {condition}");
        assert_eq!(
            node.ok(&["sql", &format!("explain query plan {sql}")]),
            format!("SCAN purchase {plan}")
        );
        assert_eq!(cost(&node, &sql), (count.to_string(), read), "{sql}");
    }
    for (sql, count) in [
        ("purchase a join purchase b on a.cents = b.code - 3000 and a.item = b.item", 3_000),
        ("purchase a cross join purchase b on b.customer = a.customer and b.id = a.id", 3_000),
        ("purchase a cross join purchase b on b.customer = a.item where a.id < 500", 150_000),
        ("purchase a where exists (select 1 from purchase where cents > a.code - 2)", 1),
        ("purchase where kind = true", 3_000),
    ] {
        let (found, read) = cost(&node, &format!("select count(*) from {sql}"));
        assert!(found == count.to_string() && read < 30_000, "{sql}: {found}, {read} rows read");
    }
}

#[test]
fn process_sql_is_exact_or_says_that_it_is_not() {
    let node = Node::start(1);
    let fields = r#"id u64; price {"decimal":[18,2]}; n s64; x f64; at timestamp"#;
    create(&node, "t", fields, &["id"], json!([]));
    let csv: String =
        (1..=1000).map(|id| format!("{id},0.07,{id},0.5,2030-01-31T08:00:00Z\n")).collect();
    load(&node, "t", format!("id,price,n,x,at\n{csv}0,10.10,0,0.5,2029-12-31T23:59:59.5Z"));
    assert_eq!(rows(&node, "select sum(price), max(price) > 1000 from t"), "80.1,0");
    assert_eq!(rows(&node, "select price from t where price = 10.1"), "10.10");
    assert_eq!(rows(&node, "select count(*) from t where price = 0.07"), "1000");
    let window = "select sum(price) over (order by id rows 2 preceding) from t order by id limit 4";
    assert_eq!(rows(&node, window), "10.1 10.17 10.24 0.21");
    assert_eq!(rows(&node, "select at from t where at < '2030-01-01'"), "2029-12-31 23:59:59.500");
    assert_eq!(
        rows(&node, "select count(*) from t where at = datetime('2030-01-31T09:00+01:00')"),
        "1000"
    );
    for (sql, warning) in [
        ("select count(*) from t where price <= 0.06 + 0.01", "arithmetic on decimals"),
        ("select sum(price * n) from t", "aspen table export --arrow"),
        ("select count(*) from t where at > unixepoch('2031-01-01')", "t.at is text"),
        ("select count(*) from t where at < '2030-1-2' or n = 1", "is compared as text"),
        ("select count(*) from t where at < '2030-02-30'", "is compared as text"),
        ("select count(*) from t where id = 'five'", "t.id is a number"),
        ("select count(*) from t where price = 'abc'", "t.price is a number"),
        ("with c(a, b, c, d, e) as (select t.* from t) select max(b * 3) from c", "on decimals"),
        ("select max(n * 9223372036854775807) from t", "large integers"),
    ] {
        reports(&node, sql, 0, warning);
    }

    for condition in ["id = '5'", "id = substr(at, 3, 1)", "id in (select '3')", "id < '1'"] {
        assert_eq!(rows(&node, &format!("select count(*) from t where {condition}")), "1");
    }
    reports(&node, "show tables", 2, "aspen table list");
    assert_eq!(rows(&node, "select floor(price), sqrt(16) from t where id = 0"), "10.0,4.0");
    reports(&node, "select extract(year from at) from t", 2, "SQLite has strftime(");
    reports(&node, "select n::int from t", 2, "SQLite has CAST(");
    reports(&node, "select 1 from public.t", 2, "tables have no schema");

    let (max, time) = (u64::MAX, "2030-01-01T00:00:00Z");
    let large = format!(
        "{max},9999999999999.99,{0},NaN,{time}\n{1},9999999999999.99,{0},1,{time}",
        i64::MAX,
        max - 1
    );
    load(&node, "t", format!("id,price,n,x,at\n{large}"));
    let sum = reports(&node, "select sum(price) from t", 0, "more than 15 digits");
    assert_eq!(sum, "20000000000080.08");
    let ids = reports(&node, "select id from t order by id desc limit 3", 0, "above 2^63-1");
    assert_eq!(ids, format!("{max} {} 1000", max - 1));
    assert_eq!(
        reports(&node, &format!("select count(*) from t where id = '{max}'"), 0, "2^63"),
        "1"
    );
    for (condition, remedy) in [
        (format!("id = {max}"), format!("write '{max}'")),
        ("id + 0 > 9999999999999999999".into(), "write '09999999999999999999'".into()),
        ("id > '9999999999999999999'".into(), "as '09999999999999999999'".into()),
    ] {
        reports(&node, &format!("select count(*) from t where {condition}"), 2, &remedy);
    }
    let large = "select count(*) from t where id > '09999999999999999999'";
    assert_eq!(reports(&node, large, 0, "above 2^63-1"), "2");
    reports(&node, "select sum(id) from t", 2, "exceeds 64 bits");
    for sql in [
        format!("select count(*) from t where id in ('{max}', 2000)"),
        format!("select count(*) from t where id > '{}'", max - 1),
        format!("select count(*) from t where id = '{max}' and id > '{}'", max - 1),
        format!("select count(*) from t where id = '{max}' and length(id) = 20"),
        "select count(*) from t where id = printf('%020u', -1) and length(id) = 20".into(),
        "select count(*) from t where id = '1844674407' || '3709551615' and id > 1e30".into(),
        "select count(*) - 1 from t a full join t b using (id) where a.price > 1000".into(),
        "select count(*) - 1 from t a join t b using (id) where a.price > 1000".into(),
    ] {
        assert_eq!(reports(&node, &sql, 0, "without quotes"), "1", "{sql}");
    }
    let both = format!("select count(*) from t where id in ('{max}', '{}')", max - 1);
    assert_eq!(cost(&node, &both), ("2".into(), 2));
    let counts = "(select id, count(*) c from t group by id)";
    let joined = format!("select c from t join {counts} x on x.id = t.id where t.id = 5");
    assert_eq!(cost(&node, &joined), ("1".into(), 2));
    let merged = format!(
        "select count(*) from (select id from t where id = 5) full join \
         (select '{max}' id union all select '{0}') using (id) where id = '{0}'",
        max - 1
    );
    assert_eq!(reports(&node, &merged, 0, "without quotes"), "1");
    // Output that has been printed is not repeated.
    let block = "select hex(zeroblob(1 << 20))";
    let late = "union all select id from t where price > 1000 and id <> printf('%020u', -1)";
    let printed = reports(&node, &format!("{block} {late}"), 0, "without quotes");
    assert_eq!(printed.split_once(' ').unwrap().1, (max - 1).to_string());
    for late in [late, "union all select id from t where price > 1000 and length(id) < 20"] {
        reports(&node, &format!("{block} from t where id = '5' {late}"), 2, "printed changed");
    }
    assert_eq!(reports(&node, "select count(*) from t where x is null", 0, "t.x has NaN"), "1");
    reports(&node, "select sum(n) from t", 2, "exceeds 64 bits");
    reports(&node, "select sum(n), min(price) from t", 2, "exceeds 64 bits");
    load(&node, "t", format!("id,price,n,x,at\n2000,1234567890123456.78,0,0,{time}"));
    reports(&node, "select max(price) from t", 2, "1234567890123456.78, but SQLite keeps only");
}

#[test]
fn process_sql_compares_times_ids_and_nested_decimals_by_value() {
    let node = Node::start(2);
    let fields = r#"id uuid; at timestamp; tips {"list":{"decimal":[6,2]}}"#;
    create(&node, "t", fields, &["id", "at"], json!([]));
    let id = "0190a3f4-0000-7000-8000-00000000000a";
    let row = |(at, tips)| format!("{id},{at}Z,\"{tips}\"\n");
    let csv = [("2030-01-31T00:00:00", "{0.10,0.20}"), ("2030-01-31T08:00:00.5", "{9,100.10}")];
    load(&node, "t", format!("id,at,tips\n{}", csv.map(row).concat()));
    for (condition, count) in [
        ("at = '2030-01-31'", "1"),
        ("at > '2030-01-31'", "1"),
        ("at between '2030-01-30' and '2030-01-31'", "1"),
        ("at = '2030-01-31T09:00:00.5+01:00'", "1"),
        ("at >= '2030-01-31 00:00:00.000' and at < '2031'", "2"),
        ("at like '2030-01%' and tips ->> 1 > 50", "1"),
    ] {
        for tag in ["".into(), format!("id = '{}' and", id.to_uppercase())] {
            assert_eq!(
                rows(&node, &format!("select count(*) from t where {tag} {condition}")),
                count
            );
        }
    }
    let tips = "select sum(value), max(value) from t, json_each(tips) group by at";
    assert_eq!(rows(&node, tips), "0.3,0.2 109.1,100.1");
}

#[test]
fn process_sql_compares_dates_and_enums_as_text_and_never_misses_a_long_decimal() {
    let node = Node::start(2);
    let fields = r#"id u8; due date; level {"enum":["low","high"]}; amount {"decimal":[28,2]}"#;
    let indexes = json!([
        {"name": "by_level", "kind": "index", "fields": ["level"]},
        {"name": "by_amount", "kind": "index", "fields": ["amount"]},
    ]);
    create(&node, "t", fields, &["id", "due"], indexes);
    let long = "12345678901234567890123456.78";
    let csv = format!("1,2030-01-31,low,0.10\n1,2030-02-01,high,0.20\n2,0001-01-01,low,{long}");
    load(&node, "t", format!("id,due,level,amount\n{csv}"));
    for (condition, expected) in [
        ("due = '2030-01-31'", "2030-01-31"),
        ("due > date('2030-01-31')", "2030-02-01"),
        ("due >= '2030-02'", "2030-02-01"),
        ("level >= 'high' order by level", "2030-02-01 2030-01-31"),
        ("amount = 0.2", "2030-02-01"),
    ] {
        let sql = format!("select due from t where id = 1 and {condition}");
        assert_eq!(rows(&node, &sql), expected, "{sql}");
    }
    assert_eq!(rows(&node, "select sum(amount) from t where id = 1"), "0.3");
    reports(&node, "select due from t where due = '2030-01-31 00:00:00'", 0, "see date()");
    reports(&node, "select sum(amount) from t", 2, "SQLite keeps only");
    let lookup = format!("select due from t where id = 2 and amount = {long}");
    reports(&node, &lookup, 2, "SQLite keeps only");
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
    let as_ada = |sql| run(Path::new(&ticket), &["sql", "--csv", sql]);
    assert_eq!(as_ada("select count(*) n from zone z join purchase on customer = z.id").1, "n\n20");
    assert_eq!(as_ada("select key from _keys where key glob 'open/*'").1, "key\nopen/a");
    // These are more tables than a tenant has views.
    assert_eq!(as_ada("select count(*) n from u, v, w, x, zone").1, "n\n32");
    for sql in ["select * from secret", "select * from _keys"] {
        assert_eq!(as_ada(sql).0, 9, "{sql}");
    }
}

#[test]
fn process_ctrl_c_cancels_a_statement_and_marks_its_output() {
    let node = Node::start(1);
    let endless = "with t(n) as (select 1 union all select n + 1 from t) select n from t";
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
    shows(&["select x\\;", "Enter"], "no such column: x\naspen>");
    shows(
        &["with t as (select 1 union all select 1 from t) select count(*) from t\\;", "Enter"],
        "s",
    );
    shows(&["C-c"], "canceled\naspen>");
    shows(&["\\q", "Enter"], "Ctrl-D)\naspen>");
    shows(&["Up", "Up", "Up"], "aspen> select x;");
}

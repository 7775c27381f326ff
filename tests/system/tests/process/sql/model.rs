//! Random queries return the same rows from Aspen as from an ordinary SQLite table.
//!
//! `ASPEN_QUERIES` sets the number of queries, and `ASPEN_SEED` the seed.

use std::process::Stdio;

use rusqlite::Connection;
use serde_json::json;

use super::{create, load};
use crate::process::server::{aspen, reported};
use crate::process::tables::write;
use crate::process::txn::Node;

const FIELDS: &str = r#"s string; i s32; u u64; t {"option":"string"}; f {"option":"f32"};
    d {"option":{"decimal":[6,2]}}; at {"option":"timestamp"}; b bool; e {"enum":["Hi","Lo"]};
    y {"option":"bytes"}"#;

const COLUMNS: &str = "s TEXT, i INTEGER, u, t TEXT, f REAL, d DECIMAL(6,2), \
    at TEXT COLLATE instant, b BOOLEAN, e TEXT, y BLOB";

/// Each column with its stored values, and other values that it is compared with.
const VALUES: [(&str, &str, &str); 10] = [
    ("s", "'u'|'u1'|'u10'|'U'|'5'", "''|'u}'|5|'u0'"),
    ("i", "-100|-9|0|1|2|5|10|100", "'5'|2.5|2.0|1e30|4294967296|'x'"),
    ("u", "0|5|7|'18446744073709551615'|'09223372036854775808'", "-1|'5'|5.0|1e19"),
    ("t", "NULL|''|'ab'|'AB'|'abc'|'5'|'05'|'é'", "5|'ac'|x'6162'|'ab '"),
    ("f", "NULL|-0.0|0.0|0.5|-2.0|16777216.0", "0|1e-60|0.50000001|16777217|'0.5'|1e300"),
    ("d", "NULL|0.07|10.10|-1.00|9999.99", "0.071|'10.1'|-1|1e10|0.069999999999999"),
    (
        "at",
        "NULL|'2030-01-31 00:00:00'|'2030-01-31 08:00:00.500'|'1969-12-31 23:59:59'",
        "'2030-01-31'|'2030-01-31 08:00:00.5'|'2030-01-31 08:00:00'|'2030'|2030",
    ),
    ("b", "0|1", "2|'1'|1.0"),
    ("e", "'Hi'|'Lo'", "'hi'|'I'"),
    ("y", "NULL|x''|x'00'|x'00ff'|x'61'", "'a'|x'01'"),
];

/// The tables, which have the same rows, and their primary keys.
const TABLES: [(&str, [&str; 3]); 2] = [("one", ["s", "i", "u"]), ("two", ["i", "u", "s"])];

/// Selects rows that exist with every value of `u`.
const ANCHOR: &str = "s = '5' and i = 0";

/// SplitMix64 (Steele, Lea and Flood, 2014).
struct Random(u64);

impl Random {
    fn below(&mut self, count: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ mixed >> 31) % count as u64) as usize
    }

    fn pick<'a>(&mut self, choices: &'a str) -> &'a str {
        choices.split('|').nth(self.below(choices.split('|').count())).unwrap()
    }

    fn value(&mut self, column: usize) -> &'static str {
        let (_, stored, others) = VALUES[column];
        let choices = if self.below(3) == 0 { others } else { stored };
        self.pick(choices)
    }

    fn term(&mut self, table: &str, column: usize) -> String {
        let name = format!("{table}.{}", VALUES[column].0);
        let (value, other) = (self.value(column), self.value(column));
        let operator = self.pick("=|=|=|=|<|<=|>|>=|!=|is");
        match self.below(14) {
            0 => format!("{name} between {value} and {other}"),
            1 => format!("{name} in ({value}, {other})"),
            2 => format!("{name} {operator} {value} collate {}", self.pick("nocase|rtrim")),
            3 => format!("{name} {} '{}'", self.pick("like|glob"), self.pick("ab%|u*|a*|u1%")),
            4 => format!("({name}, {table}.u) {operator} ({value}, {})", self.value(2)),
            5 => format!("{value} {operator} {name}"),
            6 => {
                let list = self.pick("i|u|t|t collate nocase|d|at");
                let (left, more) =
                    [(name.clone(), ""), (format!("({name}, 1)"), ", 1")][self.below(2)].clone();
                format!("{left} in (select c.{list}{more} from one c where c.s = '5')")
            }
            _ => format!("{name} {operator} {value}"),
        }
    }

    fn condition(&mut self, table: &str) -> String {
        let mut terms = vec![];
        for column in 0..VALUES.len() {
            while self.below(if column < 2 { 3 } else { 8 }) == 0 {
                terms.push(self.term(table, column));
            }
        }
        let all = if terms.is_empty() { "1".into() } else { terms.join(" and ") };
        if self.below(5) == 0 { format!("({all} or {})", self.condition(table)) } else { all }
    }

    fn link(&mut self) -> String {
        let column = self.below(VALUES.len());
        let other = if self.below(4) == 0 { self.below(VALUES.len()) } else { column };
        format!("b.{} {} a.{}", VALUES[column].0, self.pick("=|=|=|<|>="), VALUES[other].0)
    }

    /// Returns a query for one text.
    fn query(&mut self) -> String {
        let (a, b) = (self.pick("one|two"), self.pick("one|two"));
        let id = |table| format!("{table}.s || '/' || {table}.i || '/' || {table}.u");
        let (condition, link) =
            (self.condition("a"), format!("{} and {}", self.link(), self.link()));
        let rows = match self.below(8) {
            0 => format!(
                "select {} || count(b.s) x from {a} a left join {b} b on {link} and {} \
                 where {condition} group by a.s, a.i, a.u",
                id("a"),
                self.condition("b")
            ),
            1 => format!(
                "select {} x from {a} a where {condition} \
                 and exists (select 1 from {b} b where {link})",
                id("a")
            ),
            2 => format!(
                "select {} x from {a} a where {condition} \
                 order by {} {}, s, i, u limit 3 offset {}",
                id("a"),
                VALUES[self.below(VALUES.len())].0,
                self.pick("asc|desc"),
                self.below(3)
            ),
            3 => format!("select count(*) x from (select 1 from {a} a where {condition} limit 3)"),
            _ => format!("select {} x from {a} a where {condition}", id("a")),
        };
        format!(
            "select 'rows ' || coalesce(group_concat(x, ' ' order by x), '') as r from ({rows})"
        )
    }
}

/// Returns a SQL literal as a CSV cell.
fn cell(column: &str, literal: &str) -> String {
    match (column, literal.trim_start_matches('x').trim_matches('\'')) {
        (_, "NULL") => String::new(),
        ("at", time) => format!("{time}Z"),
        (_, text) => format!("\"{text}\""),
    }
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |it| it.parse().unwrap())
}

/// With `is_large`, the column `u` has values above 2^63-1, which every query reads. Without, it
/// must behave like any other integer.
fn compare(shards: u16, is_large: bool) {
    let mut random = Random(setting("ASPEN_SEED", 1) << 8 | u64::from(shards));
    let node = Node::start(shards);
    let model = Connection::open_in_memory().unwrap();
    let instant = |text: &str| match text {
        "2030-01-31" => format!("{text} 00:00:00"),
        "2030-01-31 08:00:00.5" => format!("{text}00"),
        _ => text.into(),
    };
    model.create_collation("instant", move |a, b| instant(a).cmp(&instant(b))).unwrap();
    let mut rows = vec![];
    for s in VALUES[0].1.split('|') {
        for (i, u) in
            VALUES[1].1.split('|').flat_map(|i| VALUES[2].1.split('|').map(move |u| (i, u)))
        {
            let is_present = random.below(2) == 0 || (s, i) == ("'5'", "0");
            if is_present && (is_large || !u.starts_with('\'')) {
                rows.push(Vec::from_iter(
                    [s, i, u].into_iter().chain(VALUES[3..].iter().map(|it| random.pick(it.1))),
                ));
            }
        }
    }
    let indexes = json!([
        {"name": "a", "kind": "index", "fields": ["t", "f"]},
        {"name": "b", "kind": "index", "fields": ["d", "at"], "descending": ["d"]},
        {"name": "c", "kind": "index", "fields": ["at"], "descending": ["at"]},
        {"name": "d", "kind": "index", "fields": ["f", "y"], "global": true},
        {"name": "e", "kind": "index", "fields": ["e", "b", "d"], "global": true},
        {"name": "f", "kind": "index", "fields": ["y", "u"], "global": true},
    ]);
    for (table, key) in TABLES {
        create(&node, table, FIELDS, &key, indexes.clone());
        let columns = COLUMNS.replace("u,", if is_large { "u," } else { "u INTEGER," });
        model.execute_batch(&format!("create table {table} ({columns})")).unwrap();
        let mut csv = VALUES.map(|it| it.0).join(",");
        for row in &rows {
            model
                .execute_batch(&format!("insert into {table} values ({})", row.join(",")))
                .unwrap();
            csv += "\n";
            csv += &Vec::from_iter(VALUES.iter().zip(row).map(|(it, value)| cell(it.0, value)))
                .join(",");
        }
        load(&node, table, csv);
    }

    let [one, two] = TABLES.map(|it| format!("(select max(u) from {} where {ANCHOR})", it.0));
    let query = |_| format!("{} where {one} = {two}", random.query());
    let queries = Vec::from_iter((0..setting("ASPEN_QUERIES", 400)).map(query));
    let script = std::fs::File::open(write(&node, "script.sql", queries.join(";\n"))).unwrap();
    let output = aspen(&node.dir).args(["sql", "--json"]).stdin(Stdio::from(script)).output();
    let (code, output, errors) = reported(output.unwrap());
    let mut answers = output.lines();
    let mut nonempty = 0;
    for query in &queries {
        let expected: String = model.query_row(query, [], |row| row.get(0)).unwrap();
        nonempty += usize::from(expected != "rows ");
        let answer = answers.next().unwrap_or_else(|| errors.lines().last().unwrap());
        assert_eq!(answer, json!({ "r": expected }).to_string(), "{query}");
    }
    assert!(code == 0 && nonempty > queries.len() / 3, "{code}, {nonempty} with rows");
}

#[test]
fn process_sql_agrees_with_sqlite_on_one_shard() {
    compare(1, true);
}

#[test]
fn process_sql_agrees_with_sqlite_on_eight_shards() {
    compare(8, true);
}

#[test]
fn process_sql_agrees_with_sqlite_on_small_unsigned_integers() {
    compare(2, false);
}

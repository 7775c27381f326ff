//! Queries on the tables of `schema.sql` have PostgreSQL's answer, or fail.
//!
//! `ASPEN_QUERIES` sets the number of random queries, and `ASPEN_SEED` the seed.

use super::compare::Report;
use super::generator::Generator;
use super::postgres::Postgres;
use crate::process::txn::Node;

/// The share of the random queries with an answer that Aspen may refuse.
const REFUSED_PERCENT_MAX: usize = 5;

fn compare(shards: u16, port: u16, queries: &[String]) -> Report {
    let postgres = Postgres::start(port);
    postgres.run(include_str!("schema.sql"));
    let node = Node::start(shards);
    postgres.copy_tables(&node);
    Report::new(&node, &postgres, queries)
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

fn compare_random_queries(shards: u16, port: u16) {
    let mut generator = Generator::new(setting("ASPEN_SEED", 1) << 8 | u64::from(shards));
    let queries = Vec::from_iter((0..setting("ASPEN_QUERIES", 1_000)).map(|_| generator.query()));
    let report = compare(shards, port, &queries);
    report.check(report.answered * REFUSED_PERCENT_MAX / 100);
    assert!(report.nonempty > queries.len() / 2, "most queries fail or have no rows");
}

#[test]
fn process_sql_agrees_with_postgresql_on_one_shard() {
    compare_random_queries(1, 25440);
}

#[test]
fn process_sql_agrees_with_postgresql_on_eight_shards() {
    compare_random_queries(8, 25441);
}

#[test]
fn process_sql_answers_the_known_hard_cases() {
    let lines = include_str!("cases.sql").lines().filter(|line| !line.starts_with("--"));
    let script = Vec::from_iter(lines).join("\n");
    let cases = script.trim().split_terminator(';');
    let cases = Vec::from_iter(cases.map(|case| case.trim().to_string()));
    let report = compare(2, 25442, &cases);
    report.check(0);
    assert_eq!(report.answered, cases.len(), "PostgreSQL must answer every case");
}

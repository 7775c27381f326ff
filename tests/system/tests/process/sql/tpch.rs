//! The 22 queries of TPC-H, as published, have PostgreSQL's answers.

use std::fmt::Display;

use tpchgen::distribution::Distributions;
use tpchgen::generators::{
    CustomerGenerator, LineItemGenerator, NationGenerator, OrderGenerator, PartGenerator,
    PartSuppGenerator, RegionGenerator, SupplierGenerator,
};
use tpchgen::q_and_a::queries::query;
use tpchgen::text::TextPool;

use super::compare::Report;
use super::postgres::Postgres;
use crate::process::txn::Node;

/// At a smaller scale, the generator repeats keys of `partsupp`.
const SCALE: f64 = 0.01;

/// The size of the text from which comments are cut. The standard 300 MB take long to generate.
const TEXT_BYTES: i32 = 1 << 20;

/// The validation parameters of each query (the specification, clause 2.4).
const PARAMETERS: [&str; 22] = [
    "90",
    "15,BRASS,EUROPE",
    "BUILDING,1995-03-15",
    "1993-07-01",
    "ASIA,1994-01-01",
    "1994-01-01,0.06,24",
    "FRANCE,GERMANY",
    "BRAZIL,AMERICA,ECONOMY ANODIZED STEEL",
    "green",
    "1993-10-01",
    "GERMANY,0.0001",
    "MAIL,SHIP,1994-01-01",
    "special,requests",
    "1995-09-01",
    "1996-01-01",
    "Brand#45,MEDIUM POLISHED,49,14,23,45,19,3,36,9",
    "Brand#23,MED BOX",
    "300",
    "Brand#12,Brand#23,Brand#34,1,10,20",
    "forest,1994-01-01,CANADA",
    "SAUDI ARABIA",
    "13,31,23,29,30,18,17",
];

#[test]
fn process_sql_answers_tpch_as_postgresql_does() {
    let postgres = Postgres::start(25443);
    postgres.run(include_str!("tpch.sql"));
    generate_rows(&postgres);
    let node = Node::start(4);
    postgres.copy_tables(&node);

    // PostgreSQL rejects the standard's precision of an interval's field, which only Q1 has.
    let queries = Vec::from_iter((1..).zip(PARAMETERS).map(substitute));
    let portable = Vec::from_iter(queries.iter().map(|query| query.replace("day (3)", "day")));
    let report = Report::new(&node, &postgres, &portable);
    report.check(0);
    assert_eq!(report.answered, PARAMETERS.len());
    assert!(report.nonempty >= 20, "only {} queries have rows", report.nonempty);
    assert_eq!(node.ok(&["sql", &queries[0]]), node.ok(&["sql", &portable[0]]));
}

fn substitute((number, parameters): (i32, &str)) -> String {
    let mut text = query(number).unwrap().replace("revenue:s", "revenue0");
    // In reverse, because `:1` is a prefix of `:10`.
    for (at, value) in Vec::from_iter(parameters.split(',')).into_iter().enumerate().rev() {
        text = text.replace(&format!(":{}", at + 1), value);
    }
    Vec::from_iter(text.split_whitespace()).join(" ")
}

fn generate_rows(postgres: &Postgres) {
    let distributions = Distributions::static_default();
    let text = TextPool::new(TEXT_BYTES, distributions);
    // The generators have the same constructor, but no common trait.
    macro_rules! fill {
        ($table:literal, $generator:ident $(, $size:expr)*) => {
            let rows =
                $generator::new_with_distributions_and_text_pool($($size,)* distributions, &text);
            insert(postgres, $table, rows.iter());
        };
    }
    fill!("region", RegionGenerator);
    fill!("nation", NationGenerator);
    fill!("part", PartGenerator, SCALE, 1, 1);
    fill!("supplier", SupplierGenerator, SCALE, 1, 1);
    fill!("customer", CustomerGenerator, SCALE, 1, 1);
    fill!("orders", OrderGenerator, SCALE, 1, 1);
    fill!("lineitem", LineItemGenerator, SCALE, 1, 1);
    insert(postgres, "partsupp", PartSuppGenerator::new_with_text_pool(SCALE, 1, 1, &text).iter());
}

fn insert(postgres: &Postgres, table: &str, rows: impl Iterator<Item = impl Display>) {
    let mut script = format!("copy {table} from stdin (delimiter '|');\n");
    for row in rows {
        script += row.to_string().trim_end_matches('|');
        script += "\n";
    }
    postgres.run(&format!("{script}\\.\nanalyze {table};"));
}

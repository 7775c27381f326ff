//! Every table in `docs/performance.md` has a chart that matches its numbers.
//!
//! Includes the benchmark's plotting code, because the benchmark has no test binary.

#[path = "../../../benches/src/table_plots.rs"]
mod table_plots;

use std::fs;

use crate::sources::{assert_none, root};

const REMEDY: &str = "run `aspen-bench plots` in the root of the repository";

#[test]
fn every_table_of_results_has_its_picture() {
    let docs = root().join("docs");
    let page = fs::read_to_string(docs.join("performance.md")).unwrap();
    let mut pictures = table_plots::pictures(&page)
        .unwrap_or_else(|error| panic!("{error}\ncorrect docs/performance.md, then {REMEDY}"));
    assert!(pictures.len() > 10, "the tables are found");
    pictures.retain(|(path, svg)| fs::read_to_string(docs.join(path)).ok().as_ref() != Some(svg));
    let finding = |(path, _): &(&str, String)| format!("docs/{path} is not its table's: {REMEDY}");
    assert_none(pictures.iter().map(finding).collect());
}

#[test]
fn bars_follow_the_results_and_a_bad_table_is_found() {
    let check = |cell: &str, after: &str, expect: &str| {
        let page = format!("| | time |\n|---|---|\n| a<b | 2,000 ms |\n| c | {cell} |\n\n{after}");
        let found = table_plots::pictures(&page).map_or_else(|error| error, |all| all[0].1.clone());
        assert!(found.contains(expect), "{found}");
    };
    let marker = "![Times](a.svg) <!-- columns 2 -->";
    check("", marker, "a&lt;b");
    check("**1,000** ms, 7 fuel", marker, r#"width="150" height="15""#);
    check("1,000 and 500 ms (aim: 1 s)", marker, r#"width="75" height="7""#);
    check("1 s", marker, "differ in unit");
    check("none", marker, "does not begin with a figure");
    check("1 ms", "![Times](a.svg) <!-- columns 3 -->", "no row 1 with a column 3");
    check("1 ms", "Text.", "follows this table");
}

//! Runs queries in Aspen and in PostgreSQL, and compares their rows.
//!
//! Rows must be in the same order if the outermost query has `order by`. Numbers must be equal,
//! apart from trailing zeros, the sign of zero, and the decimal places that Aspen does not keep.
//! A column whose name starts with `approx` has a tolerance; the columns before it must identify
//! the row.

use std::collections::BTreeMap;

use super::postgres::{Postgres, input};
use crate::process::server::aspen;
use crate::process::txn::Node;

/// The line that follows the output of each query.
const MARKER: &str = "end_of_query";

const NULL: &str = "<null>";

/// The queries in one script. After a failure, Aspen reads the rest of the script again.
const QUERIES_PER_SCRIPT: usize = 50;

/// The decimal places that Aspen keeps; see `docs/reference/sql.md`.
const SCALE_MAX: usize = 36;

/// A sum of `real` values depends on their order from about the sixth digit.
const TOLERANCE: f64 = 1e-5;

/// The number of differing rows, and of queries with the same error, that a report shows.
const EXAMPLES: usize = 2;

type Row = Vec<String>;

enum Response {
    /// CSV with a header row.
    Rows(String),
    Error(String),
    /// A panic, or an error that does not blame the statement.
    Crash(String),
}

/// Queries, by their error message.
type Errors = BTreeMap<String, Vec<String>>;

/// The outcome of a comparison.
#[derive(Default)]
pub struct Report {
    /// The number of queries that PostgreSQL answers.
    pub answered: usize,
    /// The number of queries for which PostgreSQL returns a value other than null.
    pub nonempty: usize,
    /// Descriptions of Aspen's wrong answers and crashes.
    faults: Vec<String>,
    /// The queries that only PostgreSQL answers.
    refused: Errors,
    /// The queries that PostgreSQL does not answer.
    invalid: Errors,
}

impl Report {
    pub fn new(node: &Node, postgres: &Postgres, queries: &[String]) -> Report {
        let mut report = Report::default();
        for queries in queries.chunks(QUERIES_PER_SCRIPT) {
            let responses = ask_postgres(postgres, queries).into_iter().zip(ask(node, queries));
            assert_eq!(responses.len(), queries.len());
            for (query, (expected, seen)) in queries.iter().zip(responses) {
                report.add(query, expected, seen);
            }
        }
        report
    }

    /// Prints the report. Fails after a wrong answer, a crash or too many refusals.
    #[track_caller]
    pub fn check(&self, refusals_max: usize) {
        print_errors("PostgreSQL failed", &self.invalid);
        print_errors("Aspen refused", &self.refused);
        for fault in &self.faults {
            println!("{fault}\n");
        }

        let faults = self.faults.len();
        let refusals: usize = self.refused.values().map(Vec::len).sum();
        let totals = format!("{faults} faults and {refusals} refusals in {}", self.answered);
        println!("{totals}; {} have rows", self.nonempty);
        assert!(faults == 0 && refusals <= refusals_max, "{totals}");
    }

    fn add(&mut self, query: &str, expected: Response, seen: Response) {
        if let Response::Crash(message) = &seen {
            self.faults.push(format!("Aspen crashed: {query}\n  {message}"));
        }
        let expected = match expected {
            Response::Rows(csv) => parse(&csv, ""),
            Response::Error(message) | Response::Crash(message) => {
                self.invalid.entry(message).or_default().push(query.into());
                return;
            }
        };
        self.answered += 1;
        self.nonempty += usize::from(expected[1..].iter().flatten().any(|cell| cell != NULL));

        match seen {
            Response::Rows(csv) => {
                if let Some(difference) = difference(query, expected, parse(&csv, NULL)) {
                    self.faults.push(format!("Wrong answer: {query}\n{difference}"));
                }
            }
            Response::Error(message) => self.refused.entry(message).or_default().push(query.into()),
            Response::Crash(_) => {}
        }
    }
}

fn print_errors(title: &str, errors: &Errors) {
    for (message, queries) in errors {
        println!("{title} {} times: {message}", queries.len());
        let mut queries = Vec::from_iter(queries);
        queries.sort_by_key(|query| query.len());
        for query in queries.iter().take(EXAMPLES) {
            println!("  {query}");
        }
    }
}

fn ask_postgres(postgres: &Postgres, queries: &[String]) -> Vec<Response> {
    let mut script = String::new();
    for query in queries {
        script += &format!("{query};\n\\echo {MARKER} :LAST_ERROR_MESSAGE\n");
    }
    let output = postgres.psql(&["--csv", &format!("--pset=null={NULL}")], &script);

    let mut responses = vec![];
    let mut csv = String::new();
    for line in output.split_inclusive('\n') {
        match line.strip_prefix(MARKER) {
            // A query that succeeds prints at least its header.
            Some(message) if csv.is_empty() => {
                responses.push(Response::Error(message.trim().into()))
            }
            Some(_) => responses.push(Response::Rows(std::mem::take(&mut csv))),
            None => csv += line,
        }
    }
    responses
}

fn ask(node: &Node, queries: &[String]) -> Vec<Response> {
    let mut responses = vec![];
    // A script ends at its first failure, so the next one resumes after that query.
    while responses.len() < queries.len() {
        let mut script = String::new();
        for query in &queries[responses.len()..] {
            script += &format!("{query};\nselect 1 as {MARKER} where false;\n");
        }
        let done = aspen(&node.dir).args(["sql", "--csv"]).stdin(input(&script)).output().unwrap();

        let output = String::from_utf8_lossy(&done.stdout);
        let marker = format!("{MARKER}\n");
        let complete = output.split_inclusive(&marker).filter_map(|csv| csv.strip_suffix(&marker));
        responses.extend(complete.map(|csv| Response::Rows(csv.into())));

        let message = String::from_utf8_lossy(&done.stderr).trim().to_string();
        let is_internal = ["Internal", "panic", "bug"].iter().any(|word| message.contains(word));
        match done.status.code() {
            Some(0) => assert_eq!(responses.len(), queries.len(), "{output}"),
            Some(2) if !is_internal => responses.push(Response::Error(message)),
            _ => responses.push(Response::Crash(format!("{}: {message}", done.status))),
        }
    }
    responses
}

/// Parses and normalizes CSV. `empty` is the value of an empty cell without quotes.
fn parse(csv: &str, empty: &str) -> Vec<Row> {
    let mut rows = vec![];
    let mut row = vec![];
    let mut cell = String::new();
    let mut is_quoted = false;
    for letter in csv.chars() {
        is_quoted ^= letter == '"';
        if is_quoted || !matches!(letter, ',' | '\n') {
            cell.push(letter);
            continue;
        }
        row.push(match cell.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
            Some(quoted) => normalize(&quoted.replace("\"\"", "\"")),
            None if cell.is_empty() => empty.into(),
            None => normalize(&cell),
        });
        cell.clear();
        if letter == '\n' {
            rows.push(std::mem::take(&mut row));
        }
    }
    rows
}

/// Returns one spelling of the values that count as equal.
fn normalize(cell: &str) -> String {
    if let Some(elements) = cell.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')) {
        return format!("{{{}}}", Vec::from_iter(elements.split(',').map(normalize)).join(","));
    }
    let has_places = cell.contains('.') && !cell.contains('e') && cell.parse::<f64>().is_ok();
    let cell = if has_places { cell.trim_end_matches('0').trim_end_matches('.') } else { cell };
    match cell {
        "t" => "true",
        "f" => "false",
        "-0" => "0",
        other => other,
    }
    .into()
}

/// Describes how two results differ. The first row of each is its header.
fn difference(query: &str, mut expected: Vec<Row>, mut seen: Vec<Row>) -> Option<String> {
    let header = expected.remove(0);
    seen.remove(0);
    if !is_ordered(query) {
        expected.sort();
        seen.sort();
    }

    let mut lines = vec![];
    for at in 0..expected.len().max(seen.len()) {
        match (expected.get(at), seen.get(at)) {
            (Some(expected), Some(seen)) if is_same_row(&header, expected, seen) => {}
            (expected, seen) => lines.push(format!("  expected {expected:?}\n  seen     {seen:?}")),
        }
    }
    if lines.is_empty() {
        return None;
    }
    lines.truncate(EXAMPLES);
    Some(format!("  expected {} rows, seen {}\n{}", expected.len(), seen.len(), lines.join("\n")))
}

/// Returns true if a query has `order by` outside of all parentheses.
fn is_ordered(query: &str) -> bool {
    query.to_lowercase().match_indices("order by").any(|(at, _)| {
        let before = &query[..at];
        before.matches('(').count() == before.matches(')').count()
    })
}

fn is_same_row(header: &Row, expected: &Row, seen: &Row) -> bool {
    let mut cells = header.iter().zip(expected).zip(seen);
    expected.len() == seen.len()
        && cells.all(|((name, expected), seen)| is_same_value(name, expected, seen))
}

fn is_same_value(column: &str, expected: &str, seen: &str) -> bool {
    if expected == seen {
        return true;
    }
    let (Ok(wanted), Ok(found)) = (expected.parse::<f64>(), seen.parse::<f64>()) else {
        return false;
    };
    let error = (wanted - found).abs() / wanted.abs().max(1.0);
    let places = expected.split_once('.').map_or(0, |(_, places)| places.len());
    (column.starts_with("approx") && error <= TOLERANCE)
        || (places > SCALE_MAX && error <= f64::EPSILON)
}

//! Rust comments and Markdown pages use the field's standard terms.
//!
//! Out of scope: identifiers, string literals, and anything in backticks.

use crate::lint::sources::{Source, assert_none, files, sources};

/// Each rejected term, with its replacement.
const TERMS: [(&str, &str); 17] = [
    ("anew", "again"),
    ("chance", "randomness"),
    ("figures", "metrics, results"),
    ("folder", "directory"),
    ("folders", "directories"),
    ("goes on", "continues, resumes"),
    ("hurry", "boost"),
    ("leaves out", "out of scope, omits"),
    ("mend", "fix, repair"),
    ("planted", "injected"),
    ("rehearse", "replay"),
    ("room", "space, capacity"),
    ("shall", "must, should"),
    ("stranger", "unauthenticated client"),
    ("tells", "reports, returns"),
    ("told", "reported, delivered"),
    ("under way", "in flight"),
];

fn check(source: &Source) -> Vec<String> {
    let Source { path, text } = source;
    let is_prose = |line: &str| path.ends_with(".md") || line.trim_start().starts_with("//");
    let mut findings = vec![];
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| is_prose(line)) {
        let words = line.split('`').step_by(2).flat_map(str::split_whitespace);
        let words: Vec<_> = words.map(|it| it.trim_matches(|c: char| !c.is_alphabetic())).collect();
        let prose = format!(" {} ", words.join(" ").to_lowercase());
        let found = TERMS.iter().filter(|(term, _)| prose.contains(&format!(" {term} ")));
        findings.extend(found.map(|(term, better)| format!("{path}:{number}: {term} -> {better}")));
    }
    findings
}

#[test]
fn prose_uses_standard_terms() {
    assert_none(sources().iter().chain(&files(".md")).flat_map(check).collect());
}

#[test]
fn rejected_term_is_found_only_in_prose() {
    let text = "/// Under way.\n// A `room`, a mushroom.\nlet room = 1;".into();
    assert_eq!(check(&Source { path: "a.rs".into(), text }), ["a.rs:1: under way -> in flight"]);
}

//! Rejects words that mark unfinished work.

use crate::sources::{Source, assert_none, sources};

/// Returns the banned words, assembled from pieces so that this file does not match itself.
fn words() -> [String; 5] {
    [["to", "do!("], ["unimple", "mented!("], ["#[ig", "nore"], ["FIX", "ME"], ["dbg", "!("]]
        .map(|parts| parts.concat())
}

fn check(source: &Source) -> Vec<String> {
    let mut findings = vec![];
    for (line, text) in (1..).zip(source.text.lines()) {
        let found = words().into_iter().filter(|word| text.contains(word));
        findings.extend(found.map(|word| format!("{}:{line}: {word} is not allowed", source.path)));
    }
    findings
}

#[test]
fn sources_have_no_unfinished_work_markers() {
    assert_none(sources().iter().flat_map(check).collect());
}

#[test]
fn each_banned_word_is_found() {
    for word in words() {
        let text = format!("//! A file.\n\nfn work() {{ {word}) }}\n");
        let found = check(&Source { path: "a.rs".into(), text });
        assert_eq!(found, [format!("a.rs:3: {word} is not allowed")]);
    }
}

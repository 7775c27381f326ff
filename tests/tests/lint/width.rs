//! Enforces the maximum line width.

use crate::lint::sources::{Source, assert_none, sources};

/// The maximum width of a line. rustfmt does not wrap comments, strings or most macros.
const COLUMNS_MAX: usize = 100;

fn check_width(source: &Source) -> Vec<String> {
    let is_wide = |line: &str| line.chars().count() > COLUMNS_MAX;
    let wide = (1..).zip(source.text.lines()).filter(|(_, line)| is_wide(line));
    wide.map(|(number, _)| format!("{}:{number}: over {COLUMNS_MAX} columns", source.path))
        .collect()
}

#[test]
fn lines_are_within_the_maximum_width() {
    assert_none(sources().iter().flat_map(check_width).collect());
}

#[test]
fn width_is_counted_in_characters() {
    let text = format!("{}\n{}", "é".repeat(COLUMNS_MAX), "e".repeat(COLUMNS_MAX + 1));
    assert_eq!(check_width(&Source { path: "a.rs".into(), text }), ["a.rs:2: over 100 columns"]);
}

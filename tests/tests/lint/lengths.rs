//! Enforces length limits, so that a file can be read in one sitting and a function fits on one
//! screen.
//!
//! A function's length is counted from its signature to its closing brace. Out of scope: functions
//! inside macros, which rustfmt also ignores.

use syn::visit::{self, Visit};
use syn::{Block, Signature};

use crate::sources::{Source, assert_none, root, sources};
use crate::syntax::parsed;

/// Maximum number of lines per file, including tests.
const FILE_LINES_MAX: usize = 500;

/// Maximum number of lines per function, including test functions.
const FUNCTION_LINES_MAX: usize = 70;

/// The pages that a newcomer reads first, each with its line limit.
const PAGE_LINES_MAX: [(&str, usize); 2] = [("README.md", 160), ("ARCHITECTURE.md", 320)];

/// The maximum width of a line. rustfmt does not wrap comments, strings or most macros.
const COLUMNS_MAX: usize = 100;

fn check_width(source: &Source) -> Vec<String> {
    let is_wide = |line: &str| line.chars().count() > COLUMNS_MAX;
    let wide = (1..).zip(source.text.lines()).filter(|(_, line)| is_wide(line));
    wide.map(|(number, _)| format!("{}:{number}: over {COLUMNS_MAX} columns", source.path))
        .collect()
}

fn check_file(source: &Source) -> Option<String> {
    let (path, lines) = (&source.path, source.text.lines().count());
    (lines > FILE_LINES_MAX)
        .then(|| format!("{path}: the file has {lines} lines, limit is {FILE_LINES_MAX}"))
}

fn check_functions(source: &Source) -> Vec<String> {
    let mut functions = Functions { path: &source.path, findings: vec![] };
    functions.visit_file(&parsed(&source.path, &source.text));
    functions.findings
}

struct Functions<'a> {
    path: &'a str,
    findings: Vec<String>,
}

impl Functions<'_> {
    fn measure(&mut self, signature: &Signature, block: &Block) {
        let start = signature.fn_token.span.start().line;
        let lines = block.brace_token.span.close().end().line - start + 1;
        if lines > FUNCTION_LINES_MAX {
            let (path, name) = (self.path, &signature.ident);
            let limit = FUNCTION_LINES_MAX;
            self.findings.push(format!(
                "{path}:{start}: function {name} has {lines} lines, limit is {limit}"
            ));
        }
    }
}

impl<'ast> Visit<'ast> for Functions<'_> {
    fn visit_item_fn(&mut self, function: &'ast syn::ItemFn) {
        self.measure(&function.sig, &function.block);
        visit::visit_item_fn(self, function);
    }

    fn visit_impl_item_fn(&mut self, function: &'ast syn::ImplItemFn) {
        self.measure(&function.sig, &function.block);
        visit::visit_impl_item_fn(self, function);
    }

    fn visit_trait_item_fn(&mut self, function: &'ast syn::TraitItemFn) {
        if let Some(block) = &function.default {
            self.measure(&function.sig, block);
        }
        visit::visit_trait_item_fn(self, function);
    }
}

#[test]
fn files_are_within_the_length_limit() {
    assert_none(sources().iter().filter_map(check_file).collect());
}

#[test]
fn functions_are_within_the_length_limit() {
    assert_none(sources().iter().flat_map(check_functions).collect());
}

#[test]
fn introductory_pages_stay_short() {
    for (page, limit) in PAGE_LINES_MAX {
        let lines = std::fs::read_to_string(root().join(page)).unwrap().lines().count();
        assert!(lines <= limit, "{page} has {lines} lines, limit is {limit}");
    }
}

#[test]
fn a_long_file_is_found() {
    let found = |lines| check_file(&Source { path: "a.rs".into(), text: "//! A.\n".repeat(lines) });
    assert_eq!(found(500), None);
    assert_eq!(found(501).unwrap(), "a.rs: the file has 501 lines, limit is 500");
}

#[test]
fn long_function_is_found_anywhere() {
    let found = |lines: usize, before: &str, after: &str| {
        let body = "    work();\n".repeat(lines - 2);
        let text = format!("//! A file.\n{before}fn long() {{\n{body}}}\n{after}");
        check_functions(&Source { path: "a.rs".into(), text })
    };
    let places = [
        ("", ""),
        ("#[test]\n/// A comment.\npub async ", ""),
        ("impl A {\npub ", "}\n"),
        ("trait A {\n", "}\n"),
        ("mod tests {\n", "}\n"),
    ];
    for (before, after) in places {
        assert_eq!(found(70, before, after), [""; 0], "{before}");
        let line = 2 + before.matches('\n').count();
        let message = format!("a.rs:{line}: function long has 71 lines, limit is 70");
        assert_eq!(found(71, before, after), [message], "{before}");
    }
}

#[test]
fn lines_fit_the_width_limit() {
    let found = |columns| check_width(&Source { path: "a.rs".into(), text: "/".repeat(columns) });
    assert_eq!([found(100).len(), found(101).len()], [0, 1]);
    assert_none(sources().iter().flat_map(check_width).collect());
}

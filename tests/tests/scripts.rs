//! Checks that every golden script in `tests/scripts` produces its recorded output.
//!
//! `make golden` rewrites the outputs; review the diff
//! before committing.

use std::path::{Path, PathBuf};

use crate::script::run;

/// The directories of `tests/scripts`, each with a test of its own below.
const AREAS: [&str; 8] =
    ["changes", "leases", "names", "placement", "sessions", "timers", "two_phase", "txn"];

fn files(directory: &str) -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts").join(directory);
    let mut files: Vec<PathBuf> =
        std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

/// The first line that differs.
fn difference(wanted: &str, got: &str) -> String {
    let lines = |text: &str| text.lines().map(str::to_string).collect::<Vec<_>>();
    let (wanted, got) = (lines(wanted), lines(got));
    let at = (0..).find(|n| wanted.get(*n) != got.get(*n)).unwrap();
    let shown = |lines: &[String]| lines.get(at).cloned().unwrap_or_else(|| "(the end)".into());
    format!("line {}:\n  wanted: {}\n  got:    {}", at + 1, shown(&wanted), shown(&got))
}

/// Runs the scripts in an area. Fails if there are fewer than `least` scripts.
fn check(area: &str, least: usize) {
    let update = std::env::var_os("UPDATE_GOLDEN").is_some();
    let files = files(area);
    assert!(files.len() >= least, "the scripts are found");
    let mut differ = vec![];
    for file in files {
        let wanted = std::fs::read_to_string(&file).unwrap();
        assert!(wanted.starts_with("# "), "{} has no header comment", file.display());
        let got = run(&wanted);
        if update {
            std::fs::write(&file, &got).unwrap();
        } else if got != wanted {
            differ.push(format!("{}, {}", file.display(), difference(&wanted, &got)));
        }
    }
    assert!(differ.is_empty(), "{} scripts differ:\n{}", differ.len(), differ.join("\n"));
}

#[test]
fn golden_scripts_for_transactions_match() {
    check("txn", 15);
}

#[test]
fn golden_scripts_for_two_phase_commit_match() {
    check("two_phase", 8);
}

#[test]
fn golden_scripts_for_sessions_match() {
    check("sessions", 6);
}

#[test]
fn golden_scripts_for_leases_match() {
    check("leases", 6);
}

#[test]
fn golden_scripts_for_names_match() {
    check("names", 6);
}

#[test]
fn golden_scripts_for_timers_match() {
    check("timers", 7);
}

#[test]
fn golden_scripts_for_changes_match() {
    check("changes", 4);
}

#[test]
fn golden_scripts_for_placement_match() {
    check("placement", 7);
}

#[test]
fn every_script_directory_is_run() {
    let found: Vec<String> = files("")
        .iter()
        .map(|path| path.file_name().unwrap().to_string_lossy().into_owned())
        .collect();
    assert_eq!(found, AREAS);
}

#[test]
fn script_output_mismatch_is_detected() {
    let wanted = "# A claim.\nset a 1\n---\nset a: version 2\ncommitted at revision 1\n";
    let got = run(wanted);
    assert_eq!(
        difference(wanted, &got),
        "line 4:\n  wanted: set a: version 2\n  got:    set a: version 1"
    );
}

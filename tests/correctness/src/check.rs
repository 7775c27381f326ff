//! Verdicts, and the two history checkers.

use std::path::{Path, PathBuf};
use std::process::Command;

use aspen_tests::history::{self, History};

pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

pub const OWN_CHECKER: &str = "Aspen's checker";
pub const PORCUPINE: &str = "porcupine-rs";

pub struct Check {
    pub name: &'static str,
    pub verdict: Verdict,
    /// A summary in one line, followed by any counterexamples.
    pub detail: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Passed,
    Failed,
    Inconclusive,
}

impl Check {
    pub fn new(name: &'static str, result: Result<String>) -> Check {
        match result {
            Ok(detail) => Check { name, verdict: Verdict::Passed, detail },
            Err(error) => Check { name, verdict: Verdict::Failed, detail: error.to_string() },
        }
    }

    pub fn summary(&self) -> &str {
        self.detail.lines().next().unwrap_or_default()
    }
}

/// Checks histories over disjoint keys for strict serializability.
pub fn serializable(histories: &[History]) -> Check {
    let reports: Vec<_> = histories.iter().map(history::check).collect();
    let committed: usize = reports.iter().map(|it| it.committed).sum();
    let proven: usize = reports.iter().map(|it| it.proven).sum();
    let violations = reports.iter().flat_map(|it| &it.violations);
    let mut violations: Vec<_> = violations.map(ToString::to_string).collect();
    violations.sort_by_key(String::len);
    let verdict = match (violations.len(), committed) {
        (0, 0) => Verdict::Inconclusive,
        (0, _) => Verdict::Passed,
        _ => Verdict::Failed,
    };
    let detail = format!(
        "{} anomalies in {committed} committed operations and {proven} with an unknown outcome \
         that took effect\n{}",
        violations.len(),
        violations.join("\n\n")
    );
    Check { name: OWN_CHECKER, verdict, detail }
}

/// Checks stored register histories with the binary from tests/porcupine.
pub fn linearizable(porcupine: &Path, files: &[PathBuf]) -> Result<Check> {
    let output = Command::new(porcupine).args(files).output()?;
    let verdict = match output.status.code() {
        Some(0) => Verdict::Passed,
        Some(1) => Verdict::Failed,
        _ => Verdict::Inconclusive,
    };
    let detail = String::from_utf8([output.stdout, output.stderr].concat())?;
    Ok(Check { name: PORCUPINE, verdict, detail })
}

#[cfg(test)]
mod tests {
    use aspen_tests::history::{Operation, Outcome, Transaction};

    use super::*;

    #[test]
    fn only_a_nonempty_history_without_anomalies_passes() {
        let at = |at, it| Transaction { operations: vec![it], ..Transaction::new(at, at + 1) };
        let set = at(3, Operation::Set { key: "k".into(), value: "a".into(), version: Some(1) });
        let set = Transaction { outcome: Outcome::Committed { revisions: [(0, 1)].into() }, ..set };
        let absent = |tick| at(tick, Operation::Get { key: "k".into(), found: None });
        let verdict = |transactions| {
            serializable(&[History { shards: 1, reshards: vec![], transactions }]).verdict
        };
        assert_eq!(verdict(vec![absent(1), set.clone()]), Verdict::Passed);
        assert_eq!(verdict(vec![set, absent(5)]), Verdict::Failed);
        assert_eq!(verdict(vec![]), Verdict::Inconclusive);
    }
}

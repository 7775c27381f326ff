//! Formats transactions for violation reports.

use crate::history::index::Index;

/// A transaction's name in reports: `T` followed by its index in the history.
pub fn name(transaction: usize) -> String {
    format!("T{transaction}")
}

/// Lists transactions with all of their operations.
pub fn list(index: &Index<'_>, transactions: &[usize]) -> String {
    let mut shown: Vec<usize> = vec![];
    for transaction in transactions {
        if !shown.contains(transaction) {
            shown.push(*transaction);
        }
    }
    let line = |at: &usize| format!("\n  {} {}", name(*at), index.transaction(*at));
    shown.iter().map(line).collect()
}

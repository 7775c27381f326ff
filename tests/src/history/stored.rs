//! Serializes a history as JSON lines: the shard count, followed by one transaction per line.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::history::{History, Transaction};

/// The first line.
#[derive(Serialize, Deserialize)]
struct Head {
    shards: u16,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    reshards: Vec<u16>,
}

/// An error from parsing a history.
#[derive(Debug)]
pub struct StoredError {
    line: usize,
    source: serde_json::Error,
}

impl History {
    /// Serializes the history as text that can be parsed back.
    pub fn to_json_lines(&self) -> String {
        let head =
            serde_json::to_string(&Head { shards: self.shards, reshards: self.reshards.clone() });
        let lines = self.transactions.iter().map(serde_json::to_string);
        let lines = std::iter::once(head).chain(lines).map(|line| line.expect("text and numbers"));
        lines.map(|line| line + "\n").collect()
    }
}

impl FromStr for History {
    type Err = StoredError;

    fn from_str(text: &str) -> Result<History, StoredError> {
        let mut lines = text.lines().enumerate();
        let failed = |line: usize| move |source| StoredError { line: line + 1, source };
        let (_, head) = lines.next().unwrap_or_default();
        let head: Head = serde_json::from_str(head).map_err(failed(0))?;
        let parse = |(at, line): (usize, &str)| -> Result<Transaction, StoredError> {
            serde_json::from_str(line).map_err(failed(at))
        };
        let transactions = lines.map(parse).collect::<Result<_, _>>()?;
        Ok(History { shards: head.shards, reshards: head.reshards, transactions })
    }
}

impl fmt::Display for StoredError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {} is not a valid history record: {}", self.line, self.source)
    }
}

impl std::error::Error for StoredError {}

//! The report of quorum-loss recovery: what the recovered state may lack.
//!
//! Guarantees that the text and [`Recovered::complete_before`] promise the same. The runbook
//! (`docs/operations/runbooks/lost-quorum.md`) explains each line.

use aspen_core::ids::{ShardId, Timestamp};
use aspen_protocol::exact_time;
use aspen_tables::descriptor::{Descriptor, TableState};
use aspen_tables::layout::{self, INDEXES, ROWS};

use crate::offline::recovery::Recovered;
use crate::offline::recovery::owners::Coverage;
use crate::offline::recovery::replica::Unapplied;
use crate::offline::recovery::tables::is_settled;
use crate::offline::recovery::transactions::{InDoubtKind, InDoubtTransaction};

/// Maximum number of in-doubt transactions listed individually.
const IN_DOUBT_LISTED_MAX: usize = 100;

impl Recovered {
    /// Returns what the report promises about a key: the recovered state reflects every write of it
    /// that was acknowledged with an earlier commit time, apart from the transactions in
    /// [`Self::doubts`]. The time is `u64::MAX` if nothing is lost.
    ///
    /// Returns `None` if the report names the key as missing. The state may still have some version
    /// of it. A row that a schema change has migrated or dropped counts as written by that change.
    pub fn complete_before(&self, key: &[u8]) -> Option<Timestamp> {
        // A restore builds the copies of a replicated table from the originals.
        let original = layout::original_key(key);
        let key = original.as_deref().unwrap_or(key);
        let shard = self.router.shard(key);

        if let Some((name, rest)) = layout::split(key) {
            let has_lost_rows = self.lost_rows.contains_key(&(name.to_string(), shard));
            let needs_repair = self.tables.get(name).is_some_and(|table| self.needs_repair(table));
            if (has_lost_rows && rest.starts_with(ROWS.as_bytes()))
                || (needs_repair && rest.starts_with(INDEXES.as_bytes()))
            {
                return None;
            }
        }
        match self.coverage_of(shard) {
            Coverage::Complete => Some(Timestamp::new(u64::MAX)),
            Coverage::Before(time, _) => Some(time),
            Coverage::Missing => None,
        }
    }

    /// Describes the data that is missing regardless of its age. An earlier backup may have it, so
    /// the operator must confirm such a loss.
    pub fn losses(&self) -> Vec<String> {
        let mut lines = vec![];
        let missing: Vec<_> = self.missing().iter().map(ShardId::to_string).collect();
        if !missing.is_empty() {
            lines.push(format!(
                "all keys, timers and idempotency keys on {} (of {} shards) may be lost: no \
                 readable replica has all of them",
                missing.join(" "),
                self.router.shards()
            ));
        }
        for ((table, shard), rows) in &self.lost_rows {
            lines.push(format!(
                "{rows} rows of table {table} on {shard} are lost: the surviving replica had not \
                 migrated them"
            ));
        }
        lines
    }

    /// Returns the tables whose indexes may not match their rows.
    pub fn tables_to_repair(&self) -> Vec<&str> {
        let tables = self.tables.values().filter(|table| self.needs_repair(table));
        tables.map(|table| table.name.as_str()).collect()
    }

    /// Describes everything that may be missing from the recovered state, including
    /// [`Self::losses`]. There are no lines if no acknowledged write is lost.
    pub fn differences(&self) -> Vec<String> {
        let mut lines: Vec<_> = self.unapplied.iter().map(describe_unapplied).collect();
        let mut times = vec![];
        for shard in self.router.all() {
            if let Coverage::Before(time, node) = self.coverage_of(shard) {
                let since = exact_time(time);
                lines.push(format!(
                    "{shard} was recovered from {node}: writes since {since} may be lost"
                ));
                times.push(time);
            }
        }
        lines.extend(self.losses());

        if let Some(earliest) = times.into_iter().min().filter(|_| !self.is_consistent()) {
            let since = exact_time(earliest);
            lines.push(format!("cross-shard transactions since {since} may be partially applied"));
        }
        lines.extend(self.doubts.iter().take(IN_DOUBT_LISTED_MAX).map(describe_doubt));
        if let Some(more @ 1..) = self.doubts.len().checked_sub(IN_DOUBT_LISTED_MAX) {
            lines.push(format!("{more} more transactions are partially applied or in doubt"));
        }

        for (name, table) in &self.tables {
            let is_changing = table.is_live() && table.state != TableState::Ready;
            if is_changing && !self.is_consistent() {
                lines.push(format!(
                    "a schema change of table {name} was interrupted: after the restore, repeat \
                     the command that started it"
                ));
            }
        }
        for name in self.tables_to_repair() {
            lines.push(format!(
                "the indexes of table {name} may be wrong: after the restore, run `aspen table \
                 check {name} --repair`"
            ));
        }

        lines.extend(self.policy_as_of.map(|time| {
            format!("access changes since {}, including revocations, may be lost", exact_time(time))
        }));
        if self.policy.is_none() {
            let line = "the access policy is lost: no replica of the system group is readable";
            lines.push(line.into());
        }
        lines
    }

    fn needs_repair(&self, table: &Descriptor) -> bool {
        if self.is_consistent() || !table.is_live() || table.indexes.is_empty() {
            return false;
        }
        // A local index changes atomically with its rows, once a replica has built it.
        table.indexes.iter().any(|entry| entry.index.global)
            || self.coverage.contains(&Coverage::Missing)
            || !self.shards.iter().all(|replica| is_settled(table, replica.tables.get(&table.name)))
    }
}

fn describe_unapplied(unapplied: &Unapplied) -> String {
    let Unapplied { shard, node, index, reason, commands, times } = unapplied;
    let period = match times {
        Some((first, last)) => format!(", from {} to {}", exact_time(*first), exact_time(*last)),
        None => String::new(),
    };
    format!(
        "entry {index} of {shard} on {node} cannot be applied ({reason}): it and the rest of the \
         log are discarded, with {commands} commands{period}"
    )
}

fn describe_doubt(doubt: &InDoubtTransaction) -> String {
    let InDoubtTransaction { txn, shard, kind } = doubt;
    match kind {
        InDoubtKind::Partial => format!("transaction {txn} is missing its writes on {shard}"),
        InDoubtKind::RolledBack => {
            format!("transaction {txn} was rolled back on {shard}, but may have committed")
        }
    }
}

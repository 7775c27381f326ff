//! The progress display and final summary for a backup, check or restore.

use std::time::{Duration, Instant};

use aspen_client::Timestamp;
use aspen_core::sync::Mutex;
use indicatif::{HumanCount, ProgressBar};
use serde_json::json;

use crate::failure::Failure;
use crate::print::{emit, progress_bar, size};
use aspen_backup::{Manifest, RecordsHash, Totals, format_ranges};

/// A progress bar, shown on standard error only if it is a terminal.
pub struct Bar {
    pub bar: ProgressBar,
    done: Mutex<Totals>,
    started: Instant,
}

impl Bar {
    pub fn new(what: &str) -> Bar {
        let bar = progress_bar("{spinner} {msg}");
        bar.set_message(format!("nothing {what} yet"));
        bar.enable_steady_tick(Duration::from_millis(100));
        Bar { bar, done: Mutex::default(), started: Instant::now() }
    }

    pub fn add(&self, Totals { keys, bytes }: Totals) {
        let mut done = self.done.lock();
        done.keys += keys;
        done.bytes += bytes;
        let seconds = self.started.elapsed().as_secs_f64().max(0.001);
        let rate = size((done.bytes as f64 / seconds) as u64);
        let keys = HumanCount(done.keys);
        self.bar.set_message(format!("{keys} keys, {}, {rate}/s", size(done.bytes)));
    }

    /// Returns the amount of data processed so far.
    pub fn done(&self) -> Totals {
        *self.done.lock()
    }

    /// Prints the summary of a new backup.
    pub fn saved(&self, json: bool, backup: &Manifest, warnings: &[String]) -> Result<(), Failure> {
        let time = Timestamp::new(backup.time);
        let hash = RecordsHash::of_manifest(backup);
        self.end("saved", json, backup.totals(), hash, &[(time, time)], warnings)
    }

    /// Prints the summary: size, hash of all records, and restorable time ranges.
    pub fn end(
        &self,
        what: &str,
        as_json: bool,
        Totals { keys, bytes }: Totals,
        hash: Option<RecordsHash>,
        ranges: &[(Timestamp, Timestamp)],
        differences: &[String],
    ) -> Result<(), Failure> {
        self.bar.finish_and_clear();
        differences.iter().for_each(|line| eprintln!("aspen: warning: {line}"));
        let seconds = self.started.elapsed().as_secs_f64();
        let size = size(bytes);
        let moments = format_ranges(ranges);
        let short = hash.map(|hash| format!(", records hash {hash:.16}")).unwrap_or_default();
        let text =
            format!("{what}: {keys} keys, {size}{short}, as of {moments}, in {seconds:.1} s");
        let time = ranges.last().map_or(0, |(_, last)| last.get());
        let ranges: Vec<_> = ranges.iter().map(|(first, last)| [first.get(), last.get()]).collect();
        emit(
            as_json,
            &text,
            &json!({
                "keys": keys, "bytes": bytes, "time": time, "ranges": ranges, "seconds": seconds,
                "hash": hash.map(|hash| hash.to_string()), "differences": differences,
            }),
        )
    }
}

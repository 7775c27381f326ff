//! The progress display and final summary for a backup, check or restore.

use std::time::{Duration, Instant};

use aspen_client::Timestamp;
use aspen_core::sync::Mutex;
use indicatif::{HumanCount, ProgressBar};
use serde_json::json;

use crate::failure::Failure;
use crate::print::{emit, progress_bar, size};
use aspen_backup::{Files, Manifest, RecordsHash, Totals, format_ranges};

/// A progress bar, shown on standard error only if it is a terminal.
pub struct Bar {
    pub bar: ProgressBar,
    done: Mutex<Totals>,
    started: Instant,
    /// The size of a new backup's files, which include its components.
    file_bytes: Option<u64>,
}

impl Bar {
    pub fn new(what: &str) -> Bar {
        let bar = progress_bar("{spinner} {msg}");
        bar.set_message(format!("nothing {what} yet"));
        bar.enable_steady_tick(Duration::from_millis(100));
        Bar { bar, done: Mutex::default(), started: Instant::now(), file_bytes: None }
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
    pub fn saved(
        mut self,
        json: bool,
        files: &Files,
        backup: &Manifest,
        warnings: &[String],
    ) -> Result<(), Failure> {
        self.file_bytes = Some(files.file_bytes()?);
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
        let size = sizes(bytes, self.file_bytes);
        let moments = format_ranges(ranges);
        let short = hash.map(|hash| format!(", records hash {hash:.16}")).unwrap_or_default();
        let text =
            format!("{what}: {keys} keys, {size}{short}, as of {moments}, in {seconds:.1} s");
        let time = ranges.last().map_or(0, |(_, last)| last.get());
        let ranges: Vec<_> = ranges.iter().map(|(first, last)| [first.get(), last.get()]).collect();
        let mut json = json!({
            "keys": keys, "bytes": bytes, "time": time, "ranges": ranges, "seconds": seconds,
            "hash": hash.map(|hash| hash.to_string()), "differences": differences,
        });
        if let Some(file_bytes) = self.file_bytes {
            json["file_bytes"] = file_bytes.into();
        }
        emit(as_json, &text, &json)
    }
}

/// Formats the size of a backup's records, and that of its files.
pub fn sizes(bytes: u64, file_bytes: Option<u64>) -> String {
    let files = file_bytes.map(|it| format!(" ({} in files)", size(it)));
    size(bytes) + &files.unwrap_or_default()
}

//! Copying the log to a smaller file, in the background.
//!
//! redb only releases space at the end of its file, so one live page there prevents it from
//! shrinking. A mostly empty file is therefore copied while the writer continues, and then
//! replaced:
//!
//! ```text
//! writer    ... commit | commit | commit | commit | final pass, rename | commit ...
//! copier             \ everything / \ changes /
//! log.redb           old ............................................. | formerly log.redb.new
//! ```
//!
//! Guarantees that the copier only reads the log, that an incomplete copy is never used, and that a
//! commit waits for at most [`LOG_FINAL_PASS_BYTES_MAX`] bytes of copying. Out of scope:
//! swapping the files (`compaction.rs`).

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aspen_core::ids::ShardId;
use redb::{Database, Durability, ReadTransaction, ReadableTable, WriteTransaction};
use tokio::sync::mpsc;

use super::directory::LogDirectory;
use super::frame::has_pieces;
use super::request::LogRequest;
use super::tables::{BOUNDS, ENTRIES, META, PIECES};
use crate::limits::{LOG_COPY_BYTES, LOG_PAGE_CACHE_BYTES, LOG_WRITER_STACK_BYTES};
use crate::runtime::{Worker, spawn_worker};
use crate::throttle::IoThrottle;

/// For each shard, the first index at which the copy differs from the log.
pub type Changes = BTreeMap<ShardId, u64>;

/// Work for the copier.
pub enum CopyTask {
    /// Copies these changes as of `view`, creating the copy if needed.
    Copy { view: ReadTransaction, changes: Changes, copy: Option<Database> },
    /// Closes a replaced file, which is slow if the file is large.
    Close(Arc<Database>),
}

/// Polling interval while waiting for readers to release a file.
const CLOSE_WAIT: Duration = Duration::from_millis(1);

/// A handle to the copier.
pub struct Copier {
    // Drop order matters: dropping the sender stops the worker, which is then joined.
    tasks: mpsc::UnboundedSender<CopyTask>,
    stops: StopOnDrop,
    worker: Worker,
    throttle: IoThrottle,
}

struct StopOnDrop(Arc<AtomicBool>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Copier {
    /// Starts a copier for the log in `directory`, which sends each copy to the log writer.
    pub fn start(
        directory: Arc<dyn LogDirectory>,
        writer: mpsc::WeakSender<LogRequest>,
        throttle: IoThrottle,
    ) -> io::Result<Copier> {
        let (tasks, mut received) = mpsc::unbounded_channel();
        let stops = Arc::new(AtomicBool::new(false));
        let (is_stopped, worker_throttle) = (stops.clone(), throttle.clone());
        let work = async move {
            while let Some(task) = received.recv().await {
                let copied = match task {
                    CopyTask::Copy { view, changes, copy } => {
                        let pass = Pass::Background(&is_stopped, &worker_throttle);
                        copy_to_new(&*directory, &view, &changes, copy, pass)
                    }
                    CopyTask::Close(old) => {
                        // Wait for reads on other threads to finish, so that a reader never bears
                        // the cost of closing the file.
                        while Arc::strong_count(&old) > 1 {
                            std::thread::sleep(CLOSE_WAIT);
                        }
                        drop(old);
                        continue;
                    }
                };
                let Some(writer) = writer.upgrade() else { return };
                // The writer may have already stopped.
                let _ = writer.send(LogRequest::Copied { copied }).await;
            }
        };
        let worker = spawn_worker("aspen-log-copy", LOG_WRITER_STACK_BYTES, work)?;
        Ok(Copier { tasks, stops: StopOnDrop(stops), worker, throttle })
    }

    /// Stops the copier, even mid-copy. Dropping it instead would block the calling worker.
    pub async fn end(self) {
        let Self { tasks, stops, worker, throttle } = self;
        let _boost = throttle.boost();
        drop((tasks, stops));
        worker.join().await;
    }

    /// Gives the copier a task.
    pub fn send(&self, task: CopyTask) {
        debug_assert!(!self.stops.0.load(Ordering::Relaxed), "the copier runs until it is dropped");
        // Sending fails only if the copier panicked, in which case no copy is produced.
        let _ = self.tasks.send(task);
    }
}

/// One pass of copying log changes.
#[derive(Clone, Copy)]
pub enum Pass<'a> {
    /// Runs concurrently with log writes, and stops early if the flag is set.
    Background(&'a AtomicBool, &'a IoThrottle),
    /// The final pass, which blocks log writes.
    Last,
}

impl Pass<'_> {
    fn begin(self, copy: &Database) -> Result<WriteTransaction, redb::Error> {
        if let Pass::Background(is_stopped, _) = self
            && is_stopped.load(Ordering::Relaxed)
        {
            return Err(io::Error::from(io::ErrorKind::Interrupted).into());
        }
        let mut transaction = copy.begin_write()?;
        if let Pass::Last = self {
            // One fsync for the changes of all shards, instead of one for each.
            transaction.set_durability(Durability::None)?;
        }
        Ok(transaction)
    }
}

fn copy_to_new(
    directory: &dyn LogDirectory,
    view: &ReadTransaction,
    changes: &Changes,
    copy: Option<Database>,
    pass: Pass<'_>,
) -> Result<Database, redb::Error> {
    let copy = match copy {
        Some(copy) => copy,
        None => directory.create_copy(Database::builder().set_cache_size(LOG_PAGE_CACHE_BYTES))?,
    };
    for (shard, from) in changes {
        copy_entries(view, &copy, *shard, *from, pass)?;
    }
    Ok(copy)
}

/// Copies the entries of `shard` starting at `from`, replacing any already in the copy. Each
/// transaction copies about [`LOG_COPY_BYTES`], which bounds the delay to log commits. Entries from
/// the final pass are durable after [`copy_bounds`].
pub fn copy_entries(
    view: &ReadTransaction,
    copy: &Database,
    shard: ShardId,
    from: u64,
    pass: Pass<'_>,
) -> Result<(), redb::Error> {
    let shard = shard.get();
    let (entries, pieces) = (view.open_table(ENTRIES)?, view.open_table(PIECES)?);
    let mut rows = entries.range((shard, from)..=(shard, u64::MAX))?.peekable();
    let mut is_first = true;
    while is_first || rows.peek().is_some() {
        let transaction = pass.begin(copy)?;
        let mut bytes = 0;
        {
            let mut new_entries = transaction.open_table(ENTRIES)?;
            let mut new_pieces = transaction.open_table(PIECES)?;
            if is_first {
                new_entries.retain_in((shard, from)..=(shard, u64::MAX), |_, _| false)?;
                let pieces = (shard, from, 0)..=(shard, u64::MAX, u16::MAX);
                new_pieces.retain_in(pieces, |_, _| false)?;
            }
            while bytes < LOG_COPY_BYTES
                && let Some((key, row)) = rows.next().transpose()?
            {
                let (key, row) = (key.value(), row.value());
                new_entries.insert(key, row)?;
                bytes += row.len();
                // Small entries have no pieces. Skip the lookup, which would needlessly read a
                // neighboring entry's piece.
                if !has_pieces(row) {
                    continue;
                }
                for piece in pieces.range((shard, key.1, 0)..=(shard, key.1, u16::MAX))? {
                    let (key, piece) = piece?;
                    new_pieces.insert(key.value(), piece.value())?;
                    bytes += piece.value().len();
                }
            }
        }
        transaction.commit()?;
        is_first = false;
        // Pausing after every shard would make a pass so long that it never catches up.
        if let Pass::Background(_, throttle) = pass
            && rows.peek().is_some()
        {
            throttle.acquire(bytes as u64);
        }
    }
    Ok(())
}

/// Copies everything except the entries, which amounts to a few bytes per shard.
pub fn copy_bounds(view: &ReadTransaction, copy: &Database) -> Result<(), redb::Error> {
    let transaction = copy.begin_write()?;
    {
        let mut bounds = transaction.open_table(BOUNDS)?;
        bounds.retain(|_, _| false)?;
        for row in view.open_table(BOUNDS)?.iter()? {
            let (key, value) = row?;
            bounds.insert(key.value(), value.value())?;
        }
        let mut meta = transaction.open_table(META)?;
        for row in view.open_table(META)?.iter()? {
            let (key, value) = row?;
            meta.insert(key.value(), value.value())?;
        }
    }
    transaction.commit()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use redb::ReadableDatabase;

    use super::*;
    use crate::log::rows::EntryRows;
    use crate::tests::disk::Power;
    use crate::tests::{SHARD, entry};

    #[test]
    fn storage_copy_does_not_reread_large_entries_for_small_ones() {
        let disks = [Arc::default(), Arc::default()];
        let [log, copy] = disks.each_ref().map(|disk| {
            let mut builder = Database::builder();
            builder
                .set_cache_size(LOG_PAGE_CACHE_BYTES)
                .create_with_backend(Power::on(disk))
                .unwrap()
        });
        let transaction = log.begin_write().unwrap();
        let mut rows = EntryRows::open(&transaction).unwrap();
        for index in 1..=200 {
            let bytes = if index <= 12 { 1 << 20 } else { 100 };
            rows.insert(SHARD, &entry(1, index, bytes)).unwrap();
        }
        drop(rows);
        transaction.commit().unwrap();
        disks[0].lock().unwrap().read_bytes = 0;
        copy_entries(&log.begin_read().unwrap(), &copy, SHARD, 0, Pass::Last).unwrap();
        let read = disks[0].lock().unwrap().read_bytes >> 20;
        assert!(read <= 3 * 12, "{read} MiB were read for 12 MiB");
    }
}

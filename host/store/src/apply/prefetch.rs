//! Loads the records that entries name before they are applied.
//!
//! Guarantees that the worker holds no thread while it waits, and that results do not depend on
//! prefetching. Out of scope: the keys of a function, which are unknown until it runs.

use aspen_core::entry::{Command, EntryReader};
use aspen_core::key::Key;
use aspen_core::transaction::{Operation, Read, Transact};
use openraft::EntryPayload;
use openraft::storage::EntryResponder;

use crate::limits::{PREFETCH_KEYS_MIN, SMALL_STATE_BYTES};
use crate::replica::{MemoryView, Shared};
use crate::types::{Proposal, TypeConfig};

/// Size above which an entry is prefetched only from a slow disk. Such an entry has a few large
/// values, or the new rows of an import.
const PREFETCH_ENTRY_BYTES_MAX: usize = 128 << 10;

/// Returns the keys that are not in memory, if there are enough to be worth prefetching.
pub fn missing_keys(shared: &Shared, entries: &[EntryResponder<TypeConfig>]) -> Vec<Key> {
    // The simulator writes too little to reach the thresholds.
    let is_slow = cfg!(madsim) || shared.latency.is_slow();
    let mut keys = vec![];
    if !is_slow && shared.state_bytes().pages <= SMALL_STATE_BYTES {
        return keys;
    }
    for (entry, _) in entries {
        let EntryPayload::Normal(Proposal(bytes)) = &entry.payload else { continue };
        if bytes.len() > PREFETCH_ENTRY_BYTES_MAX && !is_slow {
            continue;
        }
        let mut entries = EntryReader::new(bytes);
        while let Ok(Some(entry)) = entries.read() {
            match &entry.command {
                Command::Transact(transact) => keys.extend(keys_of(transact)),
                Command::WriteForJob(write) => keys.extend(keys_of(&write.transact)),
                Command::Prepare(prepare) if is_slow => {
                    for part in &prepare.parts {
                        keys.extend(keys_of(&part.transact));
                        keys.extend(part.keys.iter().map(|(key, _)| key.clone()));
                    }
                }
                _ => {}
            }
        }
    }
    let memory = MemoryView::new(&shared.live.lock());
    keys.retain(|key| memory.view().get_cached(key).is_none());
    keys.sort_unstable();
    keys.dedup();
    if keys.len() >= if is_slow { 2 } else { PREFETCH_KEYS_MIN } { keys } else { vec![] }
}

fn keys_of(transact: &Transact) -> impl Iterator<Item = Key> {
    let reads = transact.reads.iter().filter_map(|read| match read {
        Read::Key { key, .. } => Some(key),
        Read::Range { .. } => None,
    });
    reads.chain(transact.operations().filter_map(Operation::key)).cloned()
}

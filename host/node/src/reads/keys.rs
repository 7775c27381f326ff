//! Reads of keys and ranges.
//!
//! Guarantees that each response reflects a single revision and respects the key and byte limits.
//! Out of scope: conditions and locks (`validation.rs`).

use aspen_client::Record;
use aspen_core::ids::{Revision, ViewId};
use aspen_core::key::{Key, Value};
use aspen_core::limits::{READ_BYTES_MAX, SCAN_ENTRIES_MAX, SCAN_PAGE_BYTES, TXN_OPS_MAX};
use aspen_core::state::{Header, Resident};
use aspen_core::two_phase::Locks;
use aspen_core::view::{HostError, Item, Page, View};
use aspen_protocol::request::Get;
use aspen_protocol::{Consistency, ErrorReply, ScanRequest, Validated};

use crate::cross_shard::wait_for_writers;
use crate::limits::BATCH_READ_BYTES;
use crate::reads::validation::{needs_tombstones, read_unlocked, read_validated, try_read};
use crate::replica::{Replica, failed};
use crate::replication::{LocalNode, local_replica};

type GetResult = Result<Validated<(Revision, Vec<Option<Record>>)>, ErrorReply>;

/// Serves gets that have the same shard and consistency level, using one read index and one view. A
/// get that is blocked by a lock is deferred, unless `may_wait` is true.
pub async fn get_batch(
    node: &LocalNode,
    gets: Vec<Get>,
    may_wait: bool,
) -> Result<Vec<GetResult>, ErrorReply> {
    let Some(&Get { shard, consistency, .. }) = gets.first() else { return Ok(vec![]) };
    let replica = local_replica(node, shard)?;
    replica.ready(consistency).await?;
    let needs_resident = gets.iter().flat_map(|get| &get.reads).any(needs_tombstones);
    let keys = Vec::from_iter(gets.iter().flat_map(|get| &get.keys).take(TXN_OPS_MAX).cloned());
    let read = move |view: &dyn View, resident: &Resident, header: Header| {
        let mut results = Vec::with_capacity(gets.len());
        let mut bytes = 0;
        for Get { keys, reads, .. } in &gets {
            let count = keys.len() + reads.len();
            results.push(if count > TXN_OPS_MAX {
                let reason = format!("request reads {count} keys; the limit is {TXN_OPS_MAX}");
                Err(ErrorReply::Invalid { reason })
            } else if bytes > BATCH_READ_BYTES {
                Err(ErrorReply::Deferred)
            } else {
                let locked = |locks: &Locks| keys.iter().find_map(|key| locks.writer(key));
                let read = || records(view, header, keys, &mut bytes);
                match try_read((view, resident, header), reads, locked, read)? {
                    Ok(Ok(result)) => result,
                    Ok(Err(outcome)) => {
                        bytes += outcome.len();
                        Ok(Err(outcome))
                    }
                    Err(by) if may_wait => return Ok(Err(by)),
                    Err(_) => Err(ErrorReply::Deferred),
                }
            });
        }
        Ok(Ok(results))
    };
    read_unlocked(node, &replica, &keys, needs_resident, read).await
}

/// Reads the keys of one get, and adds their size to `bytes`.
pub fn records(
    view: &dyn View,
    header: Header,
    keys: &[Key],
    bytes: &mut usize,
) -> Result<GetResult, HostError> {
    let mut records = Vec::with_capacity(keys.len());
    let limit = *bytes + READ_BYTES_MAX;
    for key in keys {
        let record = view.get(key)?;
        *bytes += key.as_bytes().len() + record.as_ref().map_or(0, |it| it.value.as_bytes().len());
        if *bytes > limit {
            let reason = format!("response exceeds {READ_BYTES_MAX} bytes; read fewer keys");
            return Ok(Err(ErrorReply::Invalid { reason }));
        }
        records.push(record);
    }
    Ok(Ok(Ok((header.revision, records))))
}

/// Reads one page of a range.
pub async fn scan(
    node: &LocalNode,
    mut request: ScanRequest,
) -> Result<Validated<Page>, ErrorReply> {
    let replica = local_replica(node, request.shard)?;
    if let Some(view) = request.view {
        return scan_view(&replica, view, request).await.map(Ok);
    }
    replica.ready(request.consistency).await?;
    let reads = std::mem::take(&mut request.reads);
    let range = request.range.clone();
    // A stale read may miss transactions that commit after it begins. It ignores their locks, so
    // that continuous writers cannot starve it.
    let is_strict = request.consistency == Consistency::Linearizable || !reads.is_empty();
    if !is_strict && replica.reader.status().header.prepared > 0 {
        wait_for_writers(node, &replica, &range).await?;
    }
    let locked = move |locks: &Locks| locks.writer_in(&range).filter(|_| is_strict);
    let read = move |view: &dyn View, header: Header| page(view, header, &request);
    read_validated(node, &replica, reads, locked, read).await
}

/// Reads a page of an open view.
async fn scan_view(
    replica: &Replica,
    view: ViewId,
    request: ScanRequest,
) -> Result<Page, ErrorReply> {
    if !request.reads.is_empty() {
        let reason = "a snapshot read cannot have preconditions".into();
        return Err(ErrorReply::Invalid { reason });
    }
    let view = replica.views.find(view).ok_or(ErrorReply::ViewLost)?;
    let read = move |_: &_| view.read(|view, header| page(view, header, &request));
    replica.reader.offload(read).await.map_err(failed)
}

/// Reads one page with the requested number of entries, up to the entry and byte limits.
pub fn page(view: &dyn View, header: Header, request: &ScanRequest) -> Result<Page, HostError> {
    let limit = (request.limit as usize).min(SCAN_ENTRIES_MAX);
    let bytes_max = (request.bytes as usize).min(SCAN_PAGE_BYTES);
    let mut items = vec![];
    let mut bytes = 0;
    let mut more = false;
    view.scan(&request.range, request.reverse, &mut |key, mut record| {
        if request.keys_only {
            record.value = Value::new([]).expect("an empty value is allowed");
        }
        bytes += key.len() + record.value.as_bytes().len();
        if items.len() >= limit || (bytes > bytes_max && !items.is_empty()) {
            more = true;
            return false;
        }
        let key = Key::new(key).expect("stored keys are within the limit");
        items.push(Item { key, record });
        true
    })?;
    Ok(Page { revision: header.revision, items, more })
}

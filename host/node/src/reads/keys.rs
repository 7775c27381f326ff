//! Reads of keys and ranges.
//!
//! Guarantees that each response reflects a single revision and respects the key and byte limits.
//! Out of scope: conditions and locks (`validation.rs`).

use aspen_client::Record;
use aspen_core::ids::{Revision, ViewId};
use aspen_core::key::{Key, Value};
use aspen_core::limits::{
    READ_BYTES_MAX, SCAN_ENTRIES_MAX, SCAN_PAGE_BYTES, TXN_OPS_MAX, VALUE_BYTES_MAX,
};
use aspen_core::state::{Header, Resident};
use aspen_core::view::{HostError, Item, Page, View};
use aspen_protocol::request::Get;
use aspen_protocol::{Consistency, ErrorReply, RowFields, ScanRequest, Validated};
use aspen_tables::row::{epoch_of, select_fields};

use crate::cross_shard::wait_for_writers;
use crate::if_blocked::IfBlocked;
use crate::limits::BATCH_READ_BYTES;
use crate::reads::validation::{
    ReadCheck, Unlocked, check_read, needs_tombstones, read_unlocked, read_validated,
};
use crate::replica::{Replica, failed};
use crate::replication::{LocalNode, local_replica};

/// The records of a get at one revision, or the outcome that reports its failed conditions.
type GetResult = Result<Validated<(Revision, Vec<Option<Record>>)>, ErrorReply>;

/// Serves gets that have the same shard and consistency level, using one read index and one view.
pub async fn get_batch(
    node: &LocalNode,
    gets: Vec<Get>,
    if_blocked: IfBlocked,
) -> Result<Vec<GetResult>, ErrorReply> {
    let Some(&Get { shard, consistency, .. }) = gets.first() else { return Ok(vec![]) };
    let replica = local_replica(node, shard)?;
    replica.ready(consistency).await?;

    let needs_resident = gets.iter().flat_map(|get| &get.reads).any(needs_tombstones);
    let keys = Vec::from_iter(gets.iter().flat_map(|get| &get.keys).take(TXN_OPS_MAX).cloned());
    read_unlocked(node, &replica, &keys, needs_resident, move |view, resident, header| {
        read_gets(view, resident, header, &gets, if_blocked)
    })
    .await
}

/// Reads all gets from one view.
fn read_gets(
    view: &dyn View,
    resident: &Resident,
    header: Header,
    gets: &[Get],
    if_blocked: IfBlocked,
) -> Result<Unlocked<Vec<GetResult>>, HostError> {
    let mut results = Vec::with_capacity(gets.len());
    let mut bytes = 0;
    for Get { keys, reads, .. } in gets {
        let count = keys.len() + reads.len();
        if count > TXN_OPS_MAX {
            let reason = format!("request reads {count} keys; the limit is {TXN_OPS_MAX}");
            results.push(Err(ErrorReply::Invalid { reason }));
            continue;
        }
        if bytes > BATCH_READ_BYTES {
            // The response is full, so the client resends the remaining gets.
            results.push(Err(ErrorReply::Deferred));
            continue;
        }

        let writer = keys.iter().find_map(|key| resident.locks.writer(key));
        match check_read(view, resident, header, reads, writer)? {
            ReadCheck::Passed => results.push(records(view, header, keys, &mut bytes)?),
            ReadCheck::Failed(outcome) => {
                bytes += outcome.len();
                results.push(Ok(Err(outcome)));
            }
            ReadCheck::Locked(by) => match if_blocked {
                IfBlocked::Wait => return Ok(Unlocked::BlockedBy(by)),
                IfBlocked::Defer => results.push(Err(ErrorReply::Deferred)),
            },
        }
    }
    Ok(Unlocked::Read(results))
}

/// Reads the keys of one get, and adds their size to `bytes`.
fn records(
    view: &dyn View,
    header: Header,
    keys: &[Key],
    bytes: &mut usize,
) -> Result<GetResult, HostError> {
    let mut records = Vec::with_capacity(keys.len());
    let limit = *bytes + READ_BYTES_MAX;
    for key in keys {
        let record = view.get(key)?;
        *bytes += key.as_bytes().len();
        *bytes += record.as_ref().map_or(0, |record| record.value.as_bytes().len());
        if *bytes > limit {
            let reason = format!("response exceeds {READ_BYTES_MAX} bytes; read fewer keys");
            return Ok(Err(ErrorReply::Invalid { reason }));
        }
        records.push(record);
    }
    let result: GetResult = Ok(Ok((header.revision, records)));
    Ok(result)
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

    read_validated(
        node,
        &replica,
        reads,
        move |locks| if is_strict { locks.writer_in(&range) } else { None },
        move |view, header| page(view, header, &request),
    )
    .await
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
    let read =
        replica.reader.offload(move |_| view.read(|view, header| page(view, header, &request)));
    read.await.map_err(failed)
}

/// Reads one page with the requested number of entries, up to the entry and byte limits.
pub fn page(view: &dyn View, header: Header, request: &ScanRequest) -> Result<Page, HostError> {
    let limit = (request.limit as usize).min(SCAN_ENTRIES_MAX);
    let bytes_max = (request.bytes as usize).min(SCAN_PAGE_BYTES);
    let mut items = vec![];
    let mut bytes = 0;
    let mut more = false;
    let mut keys = 0;
    let mut run = Run::default();
    view.scan(&request.range, request.reverse, &mut |key, mut record| {
        if request.keys_only {
            record.value = Value::new([]).expect("an empty value is allowed");
        }
        // A whole row counts even if few of its fields are selected, which bounds the work.
        bytes += key.len() + record.value.as_bytes().len();
        // A page has at least one item, however large, so that a scan always makes progress.
        let count = items.len() + usize::from(run.last.is_some());
        if count >= limit || (bytes > bytes_max && keys > 0) {
            more = true;
            return false;
        }
        keys += 1;
        let record = match request.fields {
            Some(fields) => match run.push(key, record, fields) {
                Ok(()) => return true,
                Err(record) => record,
            },
            None => record,
        };
        items.extend(run.finish());
        let key = Key::new(key).expect("stored keys are within the limit");
        items.push(Item { key, record });
        true
    })?;
    items.extend(run.finish());
    Ok(Page { revision: header.revision, items, more, keys })
}

/// Adjacent rows that become one item; see [`RowFields`].
#[derive(Default)]
struct Run {
    rows: Vec<u8>,
    last_key: Vec<u8>,
    last: Option<Record>,
}

impl Run {
    /// Appends the selected fields of a row, or returns a record that is not a current row.
    fn push(&mut self, key: &[u8], record: Record, fields: RowFields) -> Result<(), Record> {
        let stored = record.value.as_bytes();
        let is_current = epoch_of(stored).is_some_and(|epoch| epoch >= fields.since);
        if !is_current || select_fields(stored, fields.selected, &mut self.rows).is_none() {
            return Err(record);
        }
        self.last_key.clear();
        self.last_key.extend_from_slice(key);
        self.last = Some(record);
        Ok(())
    }

    fn finish(&mut self) -> Option<Item> {
        const { assert!(SCAN_PAGE_BYTES <= VALUE_BYTES_MAX) };
        let last = self.last.take()?;
        let key = Key::new(&self.last_key[..]).expect("stored keys are within the limit");
        let value = Value::new(&self.rows[..]).expect("a run is no larger than a page or a value");
        self.rows.clear();
        Some(Item { key, record: Record { value, ..last } })
    }
}

//! The audit log as a range of keys, for scans and watches.
//!
//! ```text
//! stored          audit/change/00000000000000000007    an encoded event, in the system group
//! exposed  _aspen/audit/change/00000000000000000007    {"by":"root","what":...}
//! ```
//!
//! Guarantees that clients cannot read other system group keys or write any. Out of scope:
//! permissions (`aspen_protocol::authorize`) and writing events (`audit.rs`).

use aspen_core::access::{AUDIT_PREFIX, AuditEvent, AuditKind, is_audit_range};
use aspen_core::codec::decode;
use aspen_core::entry::Command;
use aspen_core::key::{INTERNAL_KEY_MESSAGE, Key, KeyRange, Value, is_internal};
use aspen_core::transaction::{Operation, WriteOp};
use aspen_core::view::Page;
use aspen_protocol::{
    ChangesPage, ChangesRequest, ErrorReply, Request, Response, ScanRequest, TypedRequest,
    Validated,
};
use serde_json::json;

use crate::reads;
use crate::reads::WatchLag;
use crate::replication::LocalNode;

/// The prefix added to stored keys when they are exposed to clients.
const SHOWN: &str = "_aspen/";

/// Handles a request addressed to the system group.
pub async fn serve(
    node: &LocalNode,
    lag: &WatchLag,
    request: Request,
) -> Result<Response, ErrorReply> {
    match request {
        // A conditional scan could leak information about other keys.
        Request::Scan(it) if is_audit_range(&it.range) && it.reads.is_empty() => {
            scan(node, it).await.map(ScanRequest::response)
        }
        Request::Changes(it) if is_audit_range(&it.range) => {
            let request = ChangesRequest { range: stored(&it.range), ..it };
            let mut page = reads::changes(node, lag, Default::default(), request).await?;
            show_changes(&mut page);
            Ok(Response::Changes(page))
        }
        Request::Get { .. } => Err(ErrorReply::NotFound { what: "shard".into() }),
        _ => Err(reserved()),
    }
}

/// Fails if a request would read or write audit log keys on a data shard, or write an internal
/// record.
pub fn check_reserved(request: &Request) -> Result<(), ErrorReply> {
    let is_reserved = |key: &Key| key.as_bytes().starts_with(AUDIT_PREFIX.as_bytes());
    let names = match request {
        Request::Get { keys, .. } => keys.iter().any(is_reserved),
        Request::Scan(ScanRequest { range, .. })
        | Request::Changes(ChangesRequest { range, .. }) => is_audit_range(range),
        Request::Write { command: Command::Transact(transact), .. }
        | Request::CrossShard { transact, .. } => {
            if transact.keys().any(|key| is_internal(key.as_bytes())) {
                return Err(ErrorReply::Invalid { reason: INTERNAL_KEY_MESSAGE.into() });
            }
            transact.operations().any(|operation| match operation {
                Operation::Write(WriteOp::Delete { .. }) => false,
                Operation::Write(write) => is_reserved(write.key()),
                other => matches!(other, Operation::Get(key) if is_reserved(key)),
            })
        }
        _ => false,
    };
    if names { Err(reserved()) } else { Ok(()) }
}

fn reserved() -> ErrorReply {
    ErrorReply::Invalid {
        reason: format!(
            "{AUDIT_PREFIX} is reserved for the audit log, which supports only plain scans and \
             watches"
        ),
    }
}

async fn scan(node: &LocalNode, request: ScanRequest) -> Result<Validated<Page>, ErrorReply> {
    let wanted = request.limit as usize;
    // Each event kind has one extra key that is not an event. Raise the limit so that the page is
    // not left empty when those keys are filtered out.
    let limit = request.limit.saturating_add(AuditKind::ALL.len() as u32);
    let request = ScanRequest {
        range: stored(&request.range),
        fields: None,
        limit,
        bytes: u32::MAX,
        ..request
    };
    let mut result = reads::scan(node, request).await?;
    if let Ok(page) = &mut result {
        page.items.retain_mut(|item| show(&mut item.key, [&mut item.record.value]));
        page.more |= page.items.len() > wanted;
        page.items.truncate(wanted);
    }
    Ok(result)
}

fn show_changes(page: &mut ChangesPage) {
    page.sets.retain_mut(|set| {
        set.changes.retain_mut(|change| {
            let images = [&mut change.before, &mut change.after].into_iter().flatten();
            show(&mut change.key, images.filter_map(|image| image.value.as_mut()))
        });
        !set.changes.is_empty()
    });
}

/// Maps an audit log range to stored keys. Both bounds start with [`SHOWN`].
fn stored(range: &KeyRange) -> KeyRange {
    let end = range.end.as_ref().map(|end| end.slice(SHOWN.len()..));
    KeyRange { start: range.start.slice(SHOWN.len()..), end }
}

/// Converts a stored key and its values for clients. Returns false if it is not an event key.
fn show<'a>(key: &mut Key, values: impl IntoIterator<Item = &'a mut Value>) -> bool {
    for value in values {
        // A keys-only scan has empty values.
        let Ok((_, event)) = decode::<(u64, AuditEvent)>(value.as_bytes()) else { continue };
        let AuditEvent { time, node, by, from, what, count } = event;
        let json = json!({
            "time_ms": time.get(), "node": node.get(), "by": by, "from": from,
            "what": what, "count": count,
        });
        *value = Value::new(json.to_string()).expect("events are truncated to fit in a value");
    }
    *key = Key::new([SHOWN.as_bytes(), key.as_bytes()].concat())
        .expect("the key of an event is short");
    key.as_bytes().last().is_some_and(u8::is_ascii_digit)
}

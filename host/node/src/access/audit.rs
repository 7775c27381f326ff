//! The audit log: cluster changes and denied requests, stored as keys in the system group.
//!
//! ```text
//! audit/change                        the last event and its number; each commit checks this value
//! audit/change/00000000000000000007   event N; its commit removes event N - 10,000
//! ```
//!
//! Clients and functions cannot write these keys. Guarantees that a change is logged before it is
//! made, and that a denied client never waits for a commit. Denials are written in the background,
//! so a node failure loses those from the last second. Logging starts when the access list is
//! created; until then, all clients share one key.

use std::sync::{Arc, Weak};
use std::time::Duration;

use aspen_core::access::{AuditEvent, AuditKind};
use aspen_core::codec::decode;
use aspen_core::ids::Timestamp;
use aspen_core::key::KeyRange;
use aspen_core::limits::{ACCESS_EVENT_BYTES_MAX, AUDIT_EVENTS_MAX};
use aspen_core::transaction::WriteOp;
use aspen_core::view::HostError;
use aspen_net::Origin;
use aspen_protocol::ErrorReply;
use aspen_protocol::audited::fingerprint;
use tokio::time::sleep;

use crate::access::audit_queue::AuditQueue;
use crate::access::control::AccessControl;
use crate::replica::failed;
use crate::replication::system::{key_of, write_of};
use crate::replication::{LocalNode, system};

/// Pause after writing denied requests to the audit log. Even a flood of denials produces only two
/// log entries per interval.
const AUDIT_PAUSE: Duration = Duration::from_secs(1);

/// Maximum number of denials of one kind that a node logs while any node has the space alarm
/// raised. They take less than 100 KB. The others wait in the queue, which merges and counts them.
const ALARM_DENIALS_MAX: usize = 128;

/// Window in milliseconds for deduplicating audit events. The same change arrives once per shard
/// and per attempt.
const AUDIT_REPEAT_MS: u64 = 60_000;

/// Maximum number of audit events per response. This keeps a response under 1 MB.
const AUDIT_PAGE_EVENTS: usize = 1000;

/// The most recent audit event of one kind, with its sequence number.
type Head = Option<(u64, AuditEvent)>;

/// Returns true if the cluster keeps an audit log.
pub fn is_on(access: &AccessControl) -> bool {
    access.grants.epoch() > 0
}

/// Writes a change to the log, and waits until the event is committed.
pub async fn record_change(
    access: &AccessControl,
    kind: AuditKind,
    from: Origin,
    what: &str,
) -> Result<(), ErrorReply> {
    system::caught_up(&access.node).await?;
    let event = event(access, from, what);
    let is_repeat =
        |last: &AuditEvent| last.is_like(&event) && event.time.since(last.time) < AUDIT_REPEAT_MS;
    append(access, kind, std::slice::from_ref(&event), is_repeat).await
}

/// Queues a denial for the audit log.
pub fn queue_denial(access: &AccessControl, kind: AuditKind, from: Origin, what: &str) {
    if is_on(access) {
        access.audit_queue.add(kind, event(access, from, what));
    }
}

/// Writes denials to the log until the node shuts down.
pub async fn flush_denials(access: Weak<AccessControl>, waiting: Arc<AuditQueue>) {
    let mut under_alarm = [0; AuditKind::ALL.len()];
    loop {
        for (kind, events) in waiting.take().await {
            let Some(access) = access.upgrade() else { return };
            let count = &mut under_alarm[kind as usize];
            let is_alarmed = !access.node.space.alarmed().is_empty();
            *count = if is_alarmed { *count + events.len() } else { 0 };
            if *count > ALARM_DENIALS_MAX
                || append(&access, kind, &events, |last| events.last() == Some(last)).await.is_err()
            {
                events.into_iter().for_each(|event| waiting.add(kind, event));
            }
        }
        sleep(AUDIT_PAUSE).await;
    }
}

/// Returns a page of events of one kind, starting after event number `after`.
pub async fn page(
    node: &LocalNode,
    kind: AuditKind,
    after: u64,
) -> Result<Vec<(u64, AuditEvent)>, ErrorReply> {
    let start = event_key(kind, after.saturating_add(1)).into();
    let range = KeyRange { start, end: Some(event_key(kind, u64::MAX).into()) };
    let replica = system::caught_up(node).await?;
    let read = replica.reader.fetch(move |view, _| {
        let mut events = vec![];
        view.scan(&range, false, &mut |_, record| {
            events.push(decode(record.value.as_bytes()));
            events.len() < AUDIT_PAGE_EVENTS
        })?;
        let events: Result<Vec<(u64, AuditEvent)>, _> = events.into_iter().collect();
        events.map_err(|error| HostError::new("reading the audit log", error))
    });
    read.await.map_err(failed)
}

fn event(access: &AccessControl, from: Origin, what: &str) -> AuditEvent {
    let node = &access.node;
    let principal = access.grants.find(from.id).and_then(|it| it.principal.get().cloned());
    let (what, rest) = what.split_at(what.floor_char_boundary(ACCESS_EVENT_BYTES_MAX));
    // The string contains client input and will be displayed on a terminal.
    let mut what = what.replace(char::is_control, "?");
    if !rest.is_empty() {
        what += &format!("... ({})", fingerprint(rest.as_bytes()));
    }
    AuditEvent {
        time: Timestamp::new(node.clock().now_ms()),
        node: node.id(),
        by: match (principal, node.membership().operated_by(from.id)) {
            (Some(principal), _) => principal.name.to_string(),
            (None, Some((operated, _))) => format!("ticket of {operated}"),
            (None, None) => from.id.to_string(),
        },
        from: from.ip.map(|ip| ip.to_string()),
        what,
        count: 1,
    }
}

/// Commits events, unless the last logged event shows that they are duplicates.
async fn append(
    access: &AccessControl,
    kind: AuditKind,
    events: &[AuditEvent],
    is_repeat: impl Fn(&AuditEvent) -> bool,
) -> Result<(), ErrorReply> {
    let add = |head: &mut Head, writes: &mut Vec<WriteOp>| {
        if head.as_ref().is_some_and(|(_, last)| is_repeat(last)) {
            return Ok(false);
        }
        events.iter().try_for_each(|event| push(kind, head, event, writes)).map(|()| true)
    };
    let _guard = access.audit_queue.turns[kind as usize].lock().await;
    system::update_with(&access.node, &format!("audit/{}", kind.as_str()), add).await.map(drop)
}

fn push(
    kind: AuditKind,
    head: &mut Head,
    event: &AuditEvent,
    writes: &mut Vec<WriteOp>,
) -> Result<(), ErrorReply> {
    let number = head.as_ref().map_or(1, |(last, _)| last + 1);
    writes.push(write_of(&event_key(kind, number), head.insert((number, event.clone())))?);
    if number > AUDIT_EVENTS_MAX {
        writes.push(WriteOp::Delete { key: key_of(&event_key(kind, number - AUDIT_EVENTS_MAX)) });
    }
    Ok(())
}

fn event_key(kind: AuditKind, number: u64) -> String {
    format!("audit/{}/{number:020}", kind.as_str())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn audit_log_keeps_the_latest_events() {
        let (time, node, by, from, what) = Default::default();
        let event = AuditEvent { time, node, by, from, what, count: 1 };
        let mut head = None;
        let mut writes = vec![];
        let mut kept = BTreeSet::new();
        for _ in 0..AUDIT_EVENTS_MAX + 2 {
            push(AuditKind::Denial, &mut head, &event, &mut writes).unwrap();
        }
        for write in &writes {
            match write {
                WriteOp::Delete { key } => assert!(kept.remove(key)),
                write => assert!(kept.insert(write.key())),
            }
        }
        assert_eq!(kept.len() as u64, AUDIT_EVENTS_MAX);
        assert_eq!(kept.first().unwrap().as_bytes(), b"audit/denial/00000000000000000003");
    }
}

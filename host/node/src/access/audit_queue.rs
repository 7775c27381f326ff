//! Events waiting to be written to the audit log.
//!
//! Guarantees that memory is bounded and every rejection is counted. Out of scope: the log itself
//! (`audit.rs`).

use std::collections::BTreeMap;

use aspen_core::access::{AuditEvent, AuditKind};
use aspen_core::sync::Mutex;
use tokio::sync::Notify;

use crate::limits::AUDIT_WAITING_MAX;

/// The events of this node that are not in the audit log yet.
#[derive(Default)]
pub struct AuditQueue {
    events: Mutex<BTreeMap<AuditKind, Vec<AuditEvent>>>,
    added: Notify,
    /// One lock per event kind. It is held while events are committed, because concurrent commits
    /// would conflict.
    pub turns: [tokio::sync::Mutex<()>; AuditKind::ALL.len()],
}

impl AuditQueue {
    /// Adds a rejection, or increments the count of an identical one.
    pub fn add(&self, kind: AuditKind, mut event: AuditEvent) {
        let mut all = self.events.lock();
        let events = all.entry(kind).or_default();
        if events.len() >= AUDIT_WAITING_MAX && !events.iter().any(|it| it.is_like(&event)) {
            (event.by, event.from) = ("*".into(), None);
            event.what = "additional denials (too many to list)".into();
        }
        match events.iter_mut().find(|it| it.is_like(&event)) {
            Some(same) => same.count += event.count,
            None => events.push(event),
        }
        self.added.notify_one();
    }

    /// Waits for a rejection, then drains the queue.
    pub async fn take(&self) -> BTreeMap<AuditKind, Vec<AuditEvent>> {
        self.added.notified().await;
        std::mem::take(&mut self.events.lock())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn flood_of_unknown_keys_is_counted_and_evicts_no_denial() {
        let event = |by: u32| {
            let (time, node, from, what) = Default::default();
            AuditEvent { time, node, by: by.to_string(), from, what, count: 1 }
        };
        let waiting = AuditQueue::default();
        (0..1000).chain([0]).for_each(|by| waiting.add(AuditKind::Unauthenticated, event(by)));
        waiting.add(AuditKind::Denial, event(7));
        let all = waiting.take().await;
        let outsiders = &all[&AuditKind::Unauthenticated];
        assert_eq!((outsiders.len(), outsiders[0].count), (AUDIT_WAITING_MAX + 1, 2));
        assert_eq!(outsiders.iter().map(|event| event.count).sum::<u64>(), 1001);
        assert_eq!(all[&AuditKind::Denial], [event(7)]);
    }
}

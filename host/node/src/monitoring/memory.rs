//! Measures a node's memory, and charges what cannot be evicted to its budget.
//!
//! Guarantees that measuring does not wait for apply. Out of scope: dividing the budget
//! (`aspen_store::MemoryBudget`), and memory that lasts only for one request.

use std::sync::Weak;
use std::time::Duration;

use aspen_protocol::MemoryUse;
use tokio::time::sleep;

use crate::live::LiveQueries;
use crate::replication::LocalNode;

/// How often the budget is updated. What is measured grows by at most tens of MB in this time.
const CHARGE_INTERVAL: Duration = Duration::from_secs(1);

/// Makes the memtables and caches leave space for all other memory, until the node is dropped.
pub async fn charge_memory(node: Weak<LocalNode>, live: Weak<LiveQueries>) {
    loop {
        sleep(CHARGE_INTERVAL).await;
        let Some(node) = node.upgrade() else { return };
        let Some(live) = live.upgrade() else { return };
        node.opener().memory.set_unevictable(memory_use(&node, &live).unevictable());
    }
}

/// Returns the node's budget, and what uses it.
pub fn memory_use(node: &LocalNode, live: &LiveQueries) -> MemoryUse {
    let memory = &node.opener().memory;
    let mut used = MemoryUse {
        budget: memory.total(),
        resident: memory.resident(),
        record_cache: memory.record_cache_bytes(),
        page_cache: memory.page_cache_bytes(),
        log_cache: node.opener().log.cache_bytes(),
        code: node.functions().code_bytes(),
        reads: live.memory_bytes(),
        ..MemoryUse::default()
    };
    for replica in node.replicas() {
        used.memtables += replica.reader.memtable_bytes();
        used.state += replica.reader.resident_bytes();
        used.reads += replica.views.memory_bytes() + replica.reader.decoded_change_bytes();
        used.diagnostics += replica.reader.diagnostic_bytes();
    }
    used
}

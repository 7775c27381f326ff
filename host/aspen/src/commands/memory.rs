//! The size of a server's record cache.
//!
//! Guarantees that the default respects the memory limit of a container or a systemd unit. Out of
//! scope: embedded nodes, which share their process with an application.

use aspen_store::{
    MEMTABLE_BUDGET_BYTES_MAX, RECORD_CACHE_BYTES_DEFAULT, RECORD_CACHE_MEMORY_DIVISOR,
};
use sysinfo::{ProcessRefreshKind, ProcessesToUpdate, System};

use crate::print::size;

/// Returns the cache size in bytes. Warns if the `requested` size could exhaust the memory.
pub fn cache_size(requested: Option<u64>) -> u64 {
    let memory = memory_limit();
    if let Some((requested, memory)) = requested.zip(memory)
        && peak_size(requested) >= memory
    {
        let [requested, peak, memory] = [requested, peak_size(requested), memory].map(size);
        eprintln!(
            "aspen: warning: --cache-size is {requested} and can use {peak} with unflushed \
             writes, but the memory limit is {memory}; reduce it, or the node may run out of memory"
        );
    }
    let bytes = requested.unwrap_or(default_size(memory));
    tracing::info!(bytes, "record cache size");
    bytes
}

/// Returns the memory that a cache of this size can use, together with the memtables that it allows.
fn peak_size(cache: u64) -> u64 {
    cache.saturating_add(cache.min(2 * MEMTABLE_BUDGET_BYTES_MAX))
}

fn default_size(memory: Option<u64>) -> u64 {
    (memory.unwrap_or(0) / RECORD_CACHE_MEMORY_DIVISOR).max(RECORD_CACHE_BYTES_DEFAULT)
}

/// Returns the machine's memory in bytes, or the limit of this process's cgroup if that is lower.
fn memory_limit() -> Option<u64> {
    let (mut system, pid) = (System::new().ok()?, sysinfo::get_current_pid().ok()?);
    system.refresh_memory();
    let details = ProcessRefreshKind::nothing().without_tasks();
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), false, details);
    // `System::cgroup_limits` reads only the root cgroup, so it misses the limit of a systemd unit.
    let cgroup = system.process(pid)?.cgroup_limits().or_else(|| system.cgroup_limits());
    Some(cgroup.map_or(system.total_memory(), |limits| limits.total_memory))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_scales_with_memory_and_has_a_minimum() {
        let sizes = [None, Some(200 << 20), Some(2 << 30)].map(default_size);
        assert_eq!(sizes, [32 << 20, 32 << 20, 128 << 20]);
        assert_eq!(cache_size(Some(0)), 0);
    }

    #[test]
    fn peak_includes_the_memtables() {
        assert_eq!([0, 512 << 20, 4 << 30].map(peak_size), [0, 1 << 30, 5 << 30]);
    }

    #[test]
    fn memory_limit_is_detected_in_bytes() {
        assert!((256 << 20..1 << 50).contains(&memory_limit().unwrap()));
    }
}

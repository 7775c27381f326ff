//! The size of a server's record cache.
//!
//! Guarantees that the default respects the memory limit of a container or a systemd unit. Out of
//! scope: embedded nodes, which share their process with an application.

use aspen_store::{RECORD_CACHE_BYTES_DEFAULT, RECORD_CACHE_MEMORY_DIVISOR, memtable_budget};
use sysinfo::{ProcessRefreshKind, ProcessesToUpdate, System};

use crate::print::size;

/// Returns the cache size in bytes. Warns if the `requested` size could exhaust the memory.
pub fn cache_size(requested: Option<u64>) -> u64 {
    let memory = memory_limit();
    if let Some((requested, memory)) = requested.zip(memory)
        && requested.saturating_add(unflushed_max(requested)) >= memory
    {
        let [requested, writes, memory] = [requested, unflushed_max(requested), memory].map(size);
        tracing::warn!(
            "--cache-size is {requested} and unflushed writes can use another \
             {writes}, but the memory limit is {memory}; reduce the cache or raise the limit"
        );
    }
    requested.unwrap_or(default_size(memory))
}

/// Returns the memory that large shards can use for two memtables each and their change sets.
fn unflushed_max(cache: u64) -> u64 {
    4 * memtable_budget(cache)
}

fn default_size(memory: Option<u64>) -> u64 {
    (memory.unwrap_or(0) / RECORD_CACHE_MEMORY_DIVISOR).max(RECORD_CACHE_BYTES_DEFAULT)
}

/// Returns the machine's memory in bytes, or the limit of this process's cgroup if that is lower.
fn memory_limit() -> Option<u64> {
    let mut system = System::new().ok()?;
    let pid = sysinfo::get_current_pid().ok()?;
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
    fn unflushed_writes_have_the_documented_bounds() {
        assert_eq!([0, 512 << 20, 4 << 30].map(unflushed_max), [512 << 20, 1 << 30, 2 << 30]);
    }

    #[test]
    fn memory_limit_is_detected_in_bytes() {
        assert!((256 << 20..1 << 50).contains(&memory_limit().unwrap()));
    }
}

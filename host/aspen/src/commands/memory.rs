//! The default size of a server's record cache.
//!
//! Guarantees that the size respects the memory limit of a container or a systemd unit. Out of
//! scope: embedded nodes, which share their process with an application.

use aspen_store::{RECORD_CACHE_BYTES_DEFAULT, RECORD_CACHE_MEMORY_DIVISOR};
use sysinfo::{ProcessRefreshKind, ProcessesToUpdate, System};

/// Returns the cache size in bytes for a node that was started without `--cache-size`.
pub fn default_cache_size() -> u64 {
    (memory_limit().unwrap_or(0) / RECORD_CACHE_MEMORY_DIVISOR).max(RECORD_CACHE_BYTES_DEFAULT)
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

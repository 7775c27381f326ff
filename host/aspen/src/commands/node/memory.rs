//! Chooses a server's memory budget, and measures its resident memory.
//!
//! Guarantees that the default follows the memory limit of a container or a systemd unit. Out of
//! scope: embedded nodes, which share their process with an application.

use std::time::Duration;

use aspen_node::ShardedRaftNode;
use aspen_store::{MEMORY_BYTES_DEFAULT, MEMORY_BYTES_MIN};
use sysinfo::{Process, ProcessRefreshKind, ProcessesToUpdate, System};

use crate::commands::common::values::bytes;
use crate::print::size;

/// The time between measurements of the resident memory.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

/// Parses `--memory`.
pub fn memory_size(text: &str) -> Result<u64, String> {
    let budget = bytes(text)?;
    if budget < MEMORY_BYTES_MIN {
        return Err(format!("a node needs at least {}MiB", MEMORY_BYTES_MIN >> 20));
    }
    Ok(budget)
}

/// Returns the budget in bytes. Warns if it exceeds the memory limit.
pub fn memory_budget(requested: Option<u64>) -> u64 {
    let limit = memory_limit();
    let budget = requested.unwrap_or(default_budget(limit));
    if let Some(limit) = limit.filter(|limit| budget > *limit) {
        let remedy = if limit < MEMORY_BYTES_MIN { "" } else { "reduce --memory or " };
        let [budget, limit] = [budget, limit].map(size);
        tracing::warn!(
            "the memory budget is {budget}, but the machine or container is limited to {limit}, \
             so the node may be killed; {remedy}raise the limit"
        );
    }
    budget
}

/// Reports this process's resident memory to `node`. Never returns.
pub async fn report_resident(node: &ShardedRaftNode) {
    let mut system = System::new().ok();
    loop {
        if let Some(process) = system.as_mut().and_then(this_process) {
            node.observe_memory(process.memory(), release_unused);
        }
        tokio_real::time::sleep(SAMPLE_INTERVAL).await;
    }
}

/// mimalloc keeps pages of every size class for each thread, up to about 8 MiB, even after another
/// thread has freed their contents. Only the thread itself can release them.
fn release_unused() {
    mimalloc::collect(true);
}

/// Leaves half of the memory to the operating system's page cache and to compiler processes.
fn default_budget(limit: Option<u64>) -> u64 {
    limit.map_or(MEMORY_BYTES_DEFAULT, |limit| (limit / 2).max(MEMORY_BYTES_MIN))
}

/// Returns the machine's memory in bytes, or the limit of this process's cgroup if that is lower.
fn memory_limit() -> Option<u64> {
    let mut system = System::new().ok()?;
    system.refresh_memory();
    // `System::cgroup_limits` reads only the root cgroup, so it misses the limit of a systemd unit.
    let cgroup = this_process(&mut system)?.cgroup_limits().or_else(|| system.cgroup_limits());
    Some(cgroup.map_or(system.total_memory(), |limits| limits.total_memory))
}

/// Refreshes only this process's memory usage, without listing threads or other processes.
fn this_process(system: &mut System) -> Option<&Process> {
    let pid = sysinfo::get_current_pid().ok()?;
    let details = ProcessRefreshKind::nothing().without_tasks().with_memory();
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), false, details);
    system.process(pid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_is_half_of_the_limit_and_has_a_minimum() {
        let budgets = [None, Some(300 << 20), Some(2 << 30)].map(default_budget);
        assert_eq!(budgets, [MEMORY_BYTES_DEFAULT, MEMORY_BYTES_MIN, 1 << 30]);
    }

    #[test]
    fn budget_below_the_minimum_is_rejected() {
        assert_eq!(memory_size("256MiB"), Ok(MEMORY_BYTES_MIN));
        assert_eq!(memory_size("255MiB").unwrap_err(), "a node needs at least 256MiB");
    }

    #[test]
    fn limit_and_resident_memory_are_detected_in_bytes() {
        assert!((256 << 20..1 << 50).contains(&memory_limit().unwrap()));
        let resident = this_process(&mut System::new().unwrap()).unwrap().memory();
        assert!((1 << 20..1 << 34).contains(&resident));
    }
}

//! Measures the resource usage of an idle cluster, with `aspen dev --nodes 3` in a separate
//! process.

use std::time::Duration;

use crate::cpu;
use crate::dev::{Dev, megabytes};
use crate::failure::Failure;

const WATCH: Duration = Duration::from_secs(30);

/// Settling time before measurement, extended by `SETTLE_SHARD` for each shard.
const SETTLE: Duration = Duration::from_secs(5);
const SETTLE_SHARD: Duration = Duration::from_millis(200);

/// Measures the memory and CPU time of an idle development cluster, summed over its three nodes.
pub fn measure(shards: u16) -> Result<(), Failure> {
    let watch = WATCH.as_secs();
    println!("\nidle `aspen dev --nodes 3 --shards {shards}`, measured for {watch} s");
    let directory = tempfile::tempdir_in("target")?;
    let dev = Dev::start(directory.path(), shards)?;
    let ready = dev.ready.as_secs_f64();
    // Wait until the nodes have balanced shard leadership and compared their digests.
    std::thread::sleep(SETTLE + SETTLE_SHARD * u32::from(shards));
    let id = dev.id();
    let seconds = || cpu::stat(&format!("/proc/{id}/stat")).map_or(0.0, |(_, seconds)| seconds);
    let before = seconds();
    std::thread::sleep(WATCH);
    let share = (seconds() - before) / WATCH.as_secs_f64() * 100.0;
    let megabytes = megabytes(id, "VmRSS").ok_or("no VmRSS")?;
    println!("  ready after {ready:.1} s, resident {megabytes:.0} MB, CPU {share:.1}% of a core");
    Ok(())
}

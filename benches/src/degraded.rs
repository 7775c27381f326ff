//! Measures the latency of writes while a follower is slow, stopped or dead.

use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::cluster::Cluster;
use crate::compare::median;
use crate::failure::Failure;
use crate::load;
use crate::throttled::ThrottledWrites;

const RATE: u64 = 2_000;
const ROUNDS: usize = 3;

/// A slow follower stalls for this long, then runs for 1/9 as long. To the leader, this looks like
/// a slow disk.
const STALL: Duration = Duration::from_millis(45);

/// Time allowed for a follower to catch up.
const REST: Duration = Duration::from_secs(4);

/// Measures write latency with a follower in each of the degraded states, in alternating runs.
pub fn measure(time: Duration) -> Result<(), Failure> {
    println!("\n{RATE} puts per second, {}", load::THREE_NODES);
    let directory = tempfile::tempdir_in("target")?;
    let mut cluster = Cluster::start(directory.path(), 3, 1)?;
    let runtime = load::client_runtime()?;
    let client = runtime.block_on(cluster.warm_clients(1))?.remove(0);
    let mut all = ["healthy", "slow", "stopped", "dead"].map(|state| (state, vec![]));
    for _ in 0..ROUNDS {
        for (state, p99s) in &mut all {
            sleep(REST);
            let follower = runtime.block_on(cluster.leader(&client))? % 3 + 1;
            let process =
                Pid::from_raw(cluster.process(follower)?.try_into()?).ok_or("no process")?;
            let writes = ThrottledWrites::start(&runtime, &client, RATE);
            let end = Instant::now() + time;
            match *state {
                "slow" => slow_down(process, end)?,
                "stopped" => kill_process(process, Signal::STOP)?,
                "dead" => cluster.kill(follower)?,
                _ => {}
            }
            sleep(end.saturating_duration_since(Instant::now()));
            p99s.push(writes.finish(&runtime)?.print(&format!("a follower is {state}")));
            match *state {
                "dead" => cluster.restart(follower)?,
                _ => kill_process(process, Signal::CONT)?,
            }
        }
    }
    let [(_, healthy), others @ ..] = all.map(|(state, p99s)| (state, median(p99s)));
    println!("median p99 of {ROUNDS} rounds: healthy {healthy:.1} ms");
    for (state, p99) in others {
        println!("{state}: {p99:.1} ms, {:.2}x", p99 / healthy);
    }
    runtime.block_on(client.close());
    cluster.stop()
}

fn slow_down(process: Pid, end: Instant) -> Result<(), Failure> {
    while Instant::now() < end {
        kill_process(process, Signal::STOP)?;
        sleep(STALL);
        kill_process(process, Signal::CONT)?;
        sleep(STALL / 9);
    }
    Ok(())
}

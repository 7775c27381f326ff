//! Latency breakdown of one put on a three-node cluster.
//!
//! The nodes log `aspen::timeline` events using the machine's shared clock. Logging slightly slows
//! each step.

use std::collections::BTreeMap;
use std::time::SystemTime;

use crate::cluster::Cluster;
use crate::compare::median;
use crate::failure::Failure;
use crate::load;

const PUTS: u64 = 2_000;
const DAY_MICROS: u128 = 86_400_000_000;

/// Prints the median time of each step, in microseconds after the client began.
pub fn measure() -> Result<(), Failure> {
    println!("\none put at a time, {}", load::THREE_NODES);
    let directory = tempfile::tempdir_in("target")?;
    let cluster = Cluster::start_logging(directory.path(), 3, 1, Some("aspen::timeline=trace"))?;
    let runtime = load::client_runtime()?;
    let client = runtime.block_on(cluster.warm_clients(1))?.remove(0);
    let putting = client.clone();
    let puts = runtime.block_on(runtime.spawn(async move {
        let mut puts = vec![];
        for n in 0..PUTS {
            let begun = now()?;
            load::put(putting.clone(), n).await?;
            puts.push((begun, now()?));
        }
        Ok::<_, Failure>(puts)
    }))??;
    let leader = runtime.block_on(cluster.leader(&client))?;
    // For each put, keep the earliest time of each step. For steps that run on both followers, this
    // selects the faster one.
    let mut steps: BTreeMap<String, BTreeMap<usize, f64>> = BTreeMap::new();
    for node in 1..=3 {
        for (time, event) in cluster.log(node)?.lines().filter_map(event) {
            let put = puts.partition_point(|(_, end)| *end < time);
            let Some((begun, _)) = puts.get(put).filter(|(begun, _)| *begun <= time) else {
                continue;
            };
            let step = format!("{}: {event}", if node == leader { "leader" } else { "follower" });
            let first = steps.entry(step).or_default().entry(put).or_insert(f64::MAX);
            *first = first.min(time - begun);
        }
    }
    let whole = puts.iter().map(|(begun, end)| end - begun).enumerate().collect();
    steps.insert("client: response received".into(), whole);
    let medians =
        steps.into_iter().map(|(step, times)| (median(times.into_values().collect()), step));
    let mut medians: Vec<(f64, String)> = medians.collect();
    medians.sort_by(|a, b| a.0.total_cmp(&b.0));
    medians.iter().for_each(|(micros, step)| println!("{micros:>6.0} us  {step}"));
    runtime.block_on(client.close());
    cluster.stop()
}

/// Returns the microseconds since midnight, UTC.
fn now() -> Result<f64, Failure> {
    Ok((SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_micros() % DAY_MICROS) as f64)
}

/// Parses a line such as `2026-12-25T21:56:02.123456Z TRACE aspen::timeline: applied` into its
/// timestamp, in the same form as [`now`], and its event.
fn event(line: &str) -> Option<(f64, &str)> {
    let time = line.split_once('T')?.1.split_once('Z')?.0;
    let seconds =
        time.split(':').try_fold(0.0, |sum, part| Some(60.0 * sum + part.parse::<f64>().ok()?))?;
    Some((seconds * 1e6, line.split_once("aspen::timeline: ")?.1))
}

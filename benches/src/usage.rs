//! The CPU time and memory of processes, from `/proc`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::workload::Histogram;

/// The resources that a process has used since it started.
pub struct Usage {
    /// Total CPU time in microseconds, including threads that have exited.
    pub cpu_us: f64,
    /// Each live thread's name and CPU time in microseconds, keyed by its directory in `/proc`.
    threads: BTreeMap<PathBuf, (String, f64)>,
    peak_mb: f64,
}

impl Usage {
    /// Returns `None` if the process has exited.
    pub fn read(id: u32) -> Option<Usage> {
        let read = |directory: &Path, file: &str| fs::read_to_string(directory.join(file)).ok();
        let field = |text: &str, at: usize| text.split_whitespace().nth(at)?.parse::<f64>().ok();
        let process = PathBuf::from(format!("/proc/{id}"));
        let threads = fs::read_dir(process.join("task")).ok()?.filter_map(|task| {
            let task = task.ok()?.path();
            let name = read(&task, "comm")?.trim().to_string();
            let nanoseconds = field(&read(&task, "schedstat")?, 0)?;
            Some((task, (name, nanoseconds / 1e3)))
        });
        // See proc_pid_stat(5): fields 14 and 15 count ticks of 10 ms.
        let stat = read(&process, "stat")?;
        let stat = stat.rsplit_once(')')?.1;
        Some(Usage {
            cpu_us: (field(stat, 11)? + field(stat, 12)?) * 1e4,
            threads: threads.collect(),
            peak_mb: field(read(&process, "status")?.split_once("VmHWM:")?.1, 0)? / 1e3,
        })
    }
}

/// Prints a summary, and then one line per process.
pub fn report(latencies: &Histogram, elapsed: Duration, before: &[Usage], after: &[Usage]) {
    let count = latencies.count() as f64;
    let total = |all: &[Usage]| all.iter().map(|usage| usage.cpu_us).sum::<f64>();
    println!(
        "rate {:.0}/s  p50 {:.3} ms  p99 {:.3} ms  CPU {:.1} us/op  peak node RSS {:.0} MB",
        count / elapsed.as_secs_f64(),
        latencies.percentile_ms(50),
        latencies.percentile_ms(99),
        (total(after) - total(before)) / count,
        after.iter().rev().skip(1).map(|usage| usage.peak_mb).fold(0.0, f64::max),
    );
    let names = (1..after.len()).map(|node| format!("node {node}")).chain(["client".into()]);
    for ((name, before), after) in names.zip(before).zip(after) {
        let mut threads = BTreeMap::<&str, f64>::new();
        for (id, (thread, us)) in &after.threads {
            // Combine the threads of a pool, whose names differ only by a number.
            let pool = thread.trim_end_matches(|c: char| c.is_ascii_digit() || c == '-');
            let earlier = before.threads.get(id).map_or(0.0, |(_, us)| *us);
            *threads.entry(pool).or_default() += (us - earlier) / count;
        }
        threads.retain(|_, us| *us >= 0.005);
        let threads = Vec::from_iter(threads.iter().map(|(pool, us)| format!("{pool} {us:.2}")));
        let cpu = (after.cpu_us - before.cpu_us) / count;
        println!("{name} {:>5.0} MB {cpu:>8.2} us/op: {}", after.peak_mb, threads.join(", "));
    }
}

//! CPU time from Linux's `/proc`: per thread in nanoseconds, and per process in 10 ms ticks.

use std::fs;
use std::path::Path;

/// Returns the names of a process's threads, and the seconds of CPU time that each has used.
/// `process` is a number or `self`.
pub fn threads(process: &str) -> Vec<(String, f64)> {
    let Ok(tasks) = fs::read_dir(format!("/proc/{process}/task")) else { return vec![] };
    tasks.filter_map(|task| thread(&task.ok()?.path())).collect()
}

fn thread(task: &Path) -> Option<(String, f64)> {
    let read = |file: &str| fs::read_to_string(task.join(file)).ok();
    // The first field of `schedstat` is the time on a CPU, in nanoseconds.
    let nanoseconds: f64 = read("schedstat")?.split_whitespace().next()?.parse().ok()?;
    Some((read("comm")?.trim().to_string(), nanoseconds / 1e9))
}

/// Reads the name and the CPU time in seconds from a `stat` file; see proc_pid_stat(5), fields 2,
/// 14 and 15.
pub fn stat(path: &str) -> Option<(String, f64)> {
    let text = fs::read_to_string(path).ok()?;
    let (name, rest) = text.split_once('(')?.1.rsplit_once(')')?;
    let fields: Vec<&str> = rest.split_whitespace().collect();
    let ticks = fields.get(11)?.parse::<f64>().ok()? + fields.get(12)?.parse::<f64>().ok()?;
    Some((name.to_string(), ticks / 100.0))
}

/// Returns the core count, processor model and kernel version.
pub fn machine() -> String {
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let info = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = info.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    format!("{cores} cores, {}, Linux {}", model.map_or("", |(_, model)| model), kernel.trim())
}

/// Returns the CPU steal time and the total CPU time, in ticks, across all cores since boot
/// (proc_stat(5): the eighth field of `cpu`, and the sum of the first eight).
pub fn stolen_and_all_ticks() -> (u64, u64) {
    let text = fs::read_to_string("/proc/stat").unwrap_or_default();
    let ticks = text.split_whitespace().skip(1).take(8).filter_map(|ticks| ticks.parse().ok());
    ticks.fold((0, 0), |(_, all), ticks: u64| (ticks, all + ticks))
}

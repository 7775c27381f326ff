//! New node processes, started from the `aspen` binary next to this one, and their resource usage.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::workload::{Failure, Histogram};

/// Time allowed after startup for the nodes to balance shard leadership.
const BALANCING: Duration = Duration::from_secs(3);

/// A local cluster. Dropping it kills the nodes and deletes their data.
pub struct Cluster {
    pub directory: PathBuf,
    pub processes: Vec<Child>,
}

impl Cluster {
    pub fn start(nodes: u64, shards: u64) -> Result<Cluster, Failure> {
        let aspen = std::env::current_exe()?.with_file_name("aspen");
        // Avoid the system's temporary directory, because it may be in memory, where fsync costs
        // nothing.
        let directory = aspen.with_file_name(format!("aspen-load-{}.data", std::process::id()));
        fs::create_dir(&directory)?;
        let mut cluster = Cluster { directory, processes: vec![] };
        // `aspen dev` creates the data directories, but runs all nodes in one process.
        let mut dev = Command::new(&aspen);
        dev.arg("dev").arg(&cluster.directory);
        cluster.spawn(dev.args([
            "--nodes",
            &nodes.to_string(),
            "--shards",
            &shards.to_string(),
        ]))?;
        cluster.wait_until_ready()?;
        for dev in &mut cluster.processes {
            Command::new("sh").args(["-c", &format!("kill {}", dev.id())]).status()?;
            dev.wait()?;
        }
        cluster.processes.clear();
        for node in 1..=nodes {
            let data = cluster.directory.join(format!("node-{node}"));
            cluster.spawn(Command::new(&aspen).args(["node", "--data"]).arg(data))?;
        }
        cluster.wait_until_ready()?;
        if shards > 1 {
            std::thread::sleep(BALANCING);
        }
        Ok(cluster)
    }

    /// Builds and uploads the example from this binary's own revision.
    pub fn upload_bank(&self) -> Result<(), Failure> {
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/bank");
        for arguments in
            [["build", source, "-o", "bank.wasm"], ["upload", "bank.wasm", "--name", "bank"]]
        {
            let mut aspen = Command::new(std::env::current_exe()?.with_file_name("aspen"));
            aspen.args(arguments).current_dir(&self.directory).env("ASPEN_CONNECT", "ticket");
            let output = aspen.output()?;
            if !output.status.success() {
                return Err(String::from_utf8_lossy(&output.stderr).into_owned().into());
            }
        }
        Ok(())
    }

    fn spawn(&mut self, command: &mut Command) -> Result<(), Failure> {
        let child = command.stdout(Stdio::piped()).spawn();
        self.processes.push(child.map_err(|error| format!("cannot run {command:?}: {error}"))?);
        Ok(())
    }

    fn wait_until_ready(&mut self) -> Result<(), Failure> {
        for process in &mut self.processes {
            let mut line = String::new();
            BufReader::new(process.stdout.as_mut().ok_or("no output")?).read_line(&mut line)?;
            if !line.starts_with("ready") {
                return Err("a node did not become ready".into());
            }
        }
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // A process may already have exited.
        self.processes.iter_mut().for_each(|process| _ = process.kill());
        self.processes.iter_mut().for_each(|process| _ = process.wait());
        let _ = fs::remove_dir_all(&self.directory);
    }
}

/// The resources that a process has used since it started.
pub struct Usage {
    /// Total CPU time in microseconds, including threads that have exited.
    cpu_us: f64,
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

/// Prints a summary, which `aspen-bench path` parses, and then one line per process.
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

//! One run: a new cluster, a thread for each workload, and rounds of faults in random order.
//!
//! ```text
//! inject ─ hold ─ repair ─ every worker succeeds ─ the nodes are healthy ─ pause
//! ```
//!
//! Faults stop at the first failure. The histories are stored and checked in either case.

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use aspen_client::Options;
use aspen_testbed::{Cluster, Uplink};
use aspen_tests::history::Choices;

use crate::check::{Check, OWN_CHECKER, PORCUPINE, Result, Verdict};
use crate::faults::{self, Fault};
use crate::hosts::{
    Connection, Hosts, MAJORITY_CLIENTS, MINORITY_CLIENTS, NODES, OPERATOR, SHARDS, TIMEOUT,
    eventually,
};
use crate::site::{Sample, Shared, Site};
use crate::workloads;

pub const ROUND_TRIP: Duration = Duration::from_millis(2);
/// The time without faults after each recovery.
const QUIET: Duration = Duration::from_secs(4);

pub struct Plan {
    pub binary: PathBuf,
    pub bug: Option<&'static str>,
    pub directory: PathBuf,
    pub duration: Duration,
    pub faults: Vec<Fault>,
    pub rate: u32,
    pub seed: u64,
}

pub struct Tools {
    porcupine: PathBuf,
    components: [(&'static str, Vec<u8>); 2],
}

pub struct Run {
    pub plan: Plan,
    pub elapsed: Duration,
    pub workers: usize,
    pub episodes: Vec<Episode>,
    /// The requests of each workload, in the order of [`workloads::ALL`].
    pub samples: Vec<Vec<Sample>>,
    /// Each check with its subject: a workload, or the cluster.
    pub checks: Vec<(&'static str, Check)>,
}

/// One injection of a fault.
pub struct Episode {
    pub fault: Fault,
    pub time: Range<Duration>,
    pub effect: u64,
    /// The time from the repair until every worker had succeeded again.
    pub recovery: Duration,
}

pub fn run(plan: Plan, tools: &Tools) -> Result<Run> {
    if plan.directory.exists() {
        return Err(format!("{:?} exists; choose another --output", plan.directory).into());
    }
    fs::create_dir_all(&plan.directory)?;
    let processes = Cluster::on_network(&plan.binary, &[Uplink::Public; NODES])?;
    let processes = processes.in_directory(&plan.directory)?;
    let network = processes.network();
    network.set_round_trips(|_, _| ROUND_TRIP);
    network.run(OPERATOR, || run_on(processes, plan, tools))?
}

fn run_on(processes: Cluster, plan: Plan, tools: &Tools) -> Result<Run> {
    let mut cluster = Hosts::bootstrap(processes, plan.bug)?;
    let impatient = || Options::default().timeout(TIMEOUT).attempt_timeout(TIMEOUT / 2);
    let operator = cluster.connect(OPERATOR, impatient())?;
    eventually("the cluster to form", || cluster.health(&operator))?;
    cluster.administer(&["rebalance"])?;
    let auditor = cluster.connect(MAJORITY_CLIENTS, Options::default())?;
    tools.install(&auditor)?;
    let majority = cluster.connect(MAJORITY_CLIENTS, impatient())?;
    let minority = cluster.connect(MINORITY_CLIENTS, impatient())?;
    let reader = cluster.connect(MINORITY_CLIENTS, impatient())?;
    let shared = Shared {
        majority: majority.client.clone(),
        minority: minority.client.clone(),
        auditor: auditor.client.clone(),
        reader: reader.client.clone(),
        directory: plan.directory.clone(),
        porcupine: tools.porcupine.clone(),
        seed: plan.seed,
        interval: Duration::from_secs(1) / plan.rate,
        start: Instant::now(),
        is_over: false.into(),
        last_id: 0.into(),
    };
    let sites = workloads::ALL.map(|it| Site::new(&shared, it.name));
    let (episodes, samples, checks) = Default::default();
    let mut run = Run { plan, elapsed: Duration::ZERO, workers: 0, episodes, samples, checks };
    std::thread::scope(|scope| {
        let runtime = &operator.runtime;
        let threads: Vec<_> = (sites.iter().zip(workloads::ALL))
            .map(|(site, it)| scope.spawn(move || runtime.block_on((it.run)(site))))
            .collect();
        let has_failed = || threads.iter().any(|thread| thread.is_finished());
        let inject = || run.inject_faults(&mut cluster, &operator, &sites, has_failed);
        let faults = flatten(std::panic::catch_unwind(std::panic::AssertUnwindSafe(inject)));
        run.elapsed = shared.start.elapsed();
        shared.is_over.store(true, Relaxed);
        run.add("cluster", Check::new("recovery", faults));
        for (site, thread) in sites.iter().zip(threads) {
            match flatten(thread.join()) {
                Ok(checks) => checks.into_iter().for_each(|check| run.add(site.name, check)),
                Err(error) => run.add(site.name, Check::new("invariant", Err(error))),
            }
            run.workers += site.workers();
            run.samples.push(site.samples());
        }
    });
    let converged = eventually("the replicas to converge", || converge(&mut cluster, &operator));
    run.add("cluster", Check::new("convergence", converged));
    let verified = cluster.administer(&["verify"]);
    let verified = verified.map(|text| format!("the replicas' full states are equal\n{text}"));
    run.add("cluster", Check::new("`aspen cluster verify`", verified));
    run.add("cluster", Check::new("node logs", cluster.find_panics()));
    run.save()?;
    if !run.passed() && run.plan.bug.is_none() {
        cluster.save_data()?;
    }
    Ok(run)
}

impl Plan {
    /// Returns a short run against a server that must fail it.
    pub fn control(&self, binary: PathBuf, directory: PathBuf) -> Plan {
        let (bug, faults) = (Some("stale-read"), vec![Fault::Isolate]);
        Plan { binary, bug, directory, duration: Duration::from_secs(40), faults, ..*self }
    }
}

impl Tools {
    pub fn new(porcupine: PathBuf) -> Tools {
        eprintln!("building the functions");
        let components = ["bank", "probe"].map(|it| (it, aspen_tests::guests::component(it)));
        Tools { porcupine, components }
    }

    fn install(&self, Connection { client, runtime }: &Connection) -> Result<()> {
        runtime.block_on(async {
            for (name, component) in &self.components {
                client.functions().upload(name, component.clone()).await?;
            }
            workloads::prepare(client).await
        })
    }
}

impl Run {
    pub fn passed(&self) -> bool {
        self.checks.iter().all(|(_, check)| check.verdict == Verdict::Passed)
    }

    /// True if both checkers rejected the registers' history.
    pub fn caught_bug(&self) -> bool {
        [OWN_CHECKER, PORCUPINE].into_iter().all(|name| {
            let wanted = (workloads::REGISTERS, name, Verdict::Failed);
            self.checks.iter().any(|(subject, it)| (*subject, it.name, it.verdict) == wanted)
        })
    }

    fn inject_faults(
        &mut self,
        cluster: &mut Hosts,
        operator: &Connection,
        sites: &[Site],
        has_failed: impl Fn() -> bool,
    ) -> Result<String> {
        let (start, plan) = (sites[0].shared.start, &self.plan);
        let (mut choices, mut round) = (Choices::new(plan.seed), plan.faults.clone());
        let mut log = File::create(plan.directory.join("faults.log"))?;
        std::thread::sleep(QUIET);
        while start.elapsed() < plan.duration || self.episodes.len() < round.len() {
            let turn = self.episodes.len() % round.len();
            if turn == 0 {
                round.sort_by_cached_key(|_| choices.below(u64::MAX));
            }
            let (fault, started) = (round[turn], start.elapsed());
            let (name, now) = (fault.name(), std::time::SystemTime::now());
            writeln!(log, "{} {started:.3?} {name}", humantime::format_rfc3339_millis(now))?;
            let effect = faults::inject(fault, cluster, operator, choices.below(u64::MAX));
            let effect = effect.map_err(|error| format!("{name}: {error}"))?;
            let repaired = start.elapsed();
            let progress = eventually(&format!("progress after {name}"), || {
                let stuck = sites.iter().find(|it| !it.has_progressed(repaired) && !has_failed());
                stuck.map_or(Ok(()), |it| Err(format!("a worker of {} is stuck", it.name).into()))
            });
            let recovery = start.elapsed() - repaired;
            self.episodes.push(Episode { fault, time: started..repaired, effect, recovery });
            progress?;
            let (at, unit) = (started.as_secs(), fault.evidence());
            eprintln!("{at:5} s  {name:9}  {effect} {unit}; recovered in {recovery:.1?}");
            eventually(&format!("recovery from {name}"), || cluster.health(operator))?;
            if has_failed() && plan.bug.is_none() {
                return Err("the faults ended early because a workload failed".into());
            }
            std::thread::sleep(QUIET);
        }
        Ok(format!("all workers and nodes recovered from each of {} faults", self.episodes.len()))
    }

    fn add(&mut self, subject: &'static str, check: Check) {
        eprintln!("{:?}: {subject}, {}: {}", check.verdict, check.name, check.summary());
        self.checks.push((subject, check));
    }

    fn save(&self) -> Result<()> {
        let mut file = File::create(self.plan.directory.join("checks.log"))?;
        for (subject, Check { name, verdict, detail }) in &self.checks {
            writeln!(file, "{verdict:?}: {subject}, {name}: {detail}\n")?;
        }
        let mut file = BufWriter::new(File::create(self.plan.directory.join("requests.csv"))?);
        writeln!(file, "workload,begun_ms,latency_us,status")?;
        for (workload, samples) in workloads::ALL.iter().zip(&self.samples) {
            for Sample { started, latency, status } in samples {
                let (started, latency) = (started.as_millis(), latency.as_micros());
                writeln!(file, "{},{started},{latency},{status:?}", workload.name)?;
            }
        }
        Ok(file.flush()?)
    }
}

fn converge(cluster: &mut Hosts, operator: &Connection) -> Result<String> {
    let nodes = cluster.health(operator)?;
    let replicas: Vec<_> = nodes.iter().flat_map(|node| &node.shards).collect();
    for one in &replicas {
        let mut peers = replicas.iter().filter(|it| it.shard == one.shard);
        if let Some(other) = peers.find(|it| (it.applied, it.digest) != (one.last, one.digest)) {
            return Err(format!("two replicas differ\n{one:?}\n{other:?}").into());
        }
    }
    Ok(format!("{} replicas of {SHARDS} shards agree on log index and digest", replicas.len()))
}

/// Turns a panic into an error. The shared test code reports violations by panicking.
fn flatten<T>(result: std::thread::Result<Result<T>>) -> Result<T> {
    result.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        Err(text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("panicked").into())
    })
}

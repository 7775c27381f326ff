//! Fault injection. Faults start one at a time and may overlap.
//!
//! Guarantees that every fault is healed by the end of the run. Machines halted by disk corruption
//! rejoin with a new disk, so only a minority may lose their disks. A majority may temporarily be
//! powered off, partitioned or out of space. Nothing commits during that time, but all responses
//! must still be correct.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use aspen_client::Client;
use aspen_core::ids::{NodeId, ShardId};
use aspen_core::limits::REPLICATION_FACTOR_DEFAULT;
use aspen_store::sim_files;
use madsim::time::{Instant, sleep, sleep_until, timeout};

use super::background::DRIFT_MS_MAX;
use super::cluster::SimCluster;
use super::components::CODE;
use super::disk::Trouble;
use super::fault_kind::FaultKind;
use super::join::join;
use super::plan::Plan;
use super::trace::Trace;

/// How to heal a fault.
#[derive(Clone, Debug)]
enum Heal {
    Restart(u8),
    Resume(u8),
    Links(Vec<(u8, u8)>),
    FastLinks,
    FastDisk(u8),
    /// Repairs the disk and restarts its machine, because a failed log accepts no more writes.
    Disk(u8),
}

/// The active faults.
pub struct Attack<'a> {
    cluster: &'a SimCluster,
    plan: &'a Plan,
    trace: Trace,
    mends: BTreeMap<(Instant, u64), Heal>,
    count: u64,
    /// Machines that may have a corrupt log or a lost replica. They are always a minority.
    corrupt: Vec<u8>,
    /// True once every shard has committed an entry. Until then, the bootstrap node may be the only
    /// one with a log.
    is_founded: bool,
}

impl<'a> Attack<'a> {
    /// Starts with no active faults.
    pub fn new(cluster: &'a SimCluster, plan: &'a Plan, trace: &Trace) -> Self {
        let trace = trace.clone();
        Self {
            cluster,
            plan,
            trace,
            mends: BTreeMap::new(),
            count: 0,
            corrupt: vec![],
            is_founded: false,
        }
    }

    /// Injects faults until the workload ends, then heals them all. `client` performs membership
    /// changes.
    pub async fn run(mut self, client: &Client) {
        let until = Instant::now() + self.plan.work;
        if self.plan.reshards {
            // A reshard starts only while all nodes are up.
            sleep(Duration::from_secs(1)).await;
        }
        while Instant::now() < until {
            let longest = if self.plan.reshards { 2.0 } else { 1.0 };
            let calm = self.plan.calm.mul_f64(rand::random_range(0.0..longest));
            let next = (Instant::now() + calm).min(until);
            self.heal_until(next).await;
            if !self.plan.faults.is_empty() && next < until {
                let fault = self.plan.faults[rand::random_range(0..self.plan.faults.len())];
                self.fault(fault, client).await;
            }
        }
        self.heal_all(client).await;
    }

    /// Waits until `until`, healing faults as they become due.
    async fn heal_until(&mut self, until: Instant) {
        while let Some(entry) = self.mends.first_entry() {
            let (at, _) = *entry.key();
            if at > until {
                break;
            }
            let heal = entry.remove();
            sleep_until(at).await;
            self.heal(heal).await;
        }
        sleep_until(until).await;
    }

    /// Schedules `heal` for later.
    fn later(&mut self, heal: Heal) {
        let after = Duration::from_millis(rand::random_range(100..4_000));
        self.count += 1;
        self.mends.insert((Instant::now() + after, self.count), heal);
    }

    async fn heal(&mut self, heal: Heal) {
        let cluster = self.cluster;
        match heal {
            Heal::Restart(number) => cluster.restart(number),
            Heal::Resume(number) => {
                self.trace.event(format_args!("  n{number} goes on"));
                cluster.pause(number, false);
            }
            Heal::Links(links) => {
                self.trace.event(format_args!("  links work again: {links:?}"));
                links.into_iter().for_each(|(from, to)| cluster.cut(from, to, false));
            }
            Heal::FastLinks => cluster.network.links().slow.clear(),
            Heal::FastDisk(number) => cluster.slow_disk(number, Duration::ZERO),
            Heal::Disk(number) => {
                self.trace.event(format_args!("  the disk of n{number} works again"));
                cluster.trouble(number, None);
                if cluster.up().contains(&number) {
                    cluster.crash(number).await;
                    cluster.restart(number);
                }
            }
        }
    }

    /// Returns a random machine that has power and no active fault.
    fn sound(&self) -> Option<u8> {
        let busy = self.mends.values().filter_map(|heal| match heal {
            Heal::Restart(number)
            | Heal::Resume(number)
            | Heal::FastDisk(number)
            | Heal::Disk(number) => Some(*number),
            Heal::Links(_) | Heal::FastLinks => None,
        });
        let busy: Vec<u8> = busy.collect();
        let sound = self.cluster.up().into_iter().filter(|number| !busy.contains(number));
        let sound: Vec<u8> = sound.collect();
        (!sound.is_empty()).then(|| sound[rand::random_range(0..sound.len())])
    }

    fn begin(&self, fault: FaultKind, about: impl std::fmt::Display) {
        self.trace.fault(fault);
        self.trace.event(format_args!("FAULT {fault:?} {about}"));
    }

    async fn fault(&mut self, fault: FaultKind, client: &Client) {
        let cluster = self.cluster;
        let Some(number) = self.sound() else { return };
        let machine = format!("n{number}");
        match fault {
            FaultKind::Crash => {
                self.begin(fault, machine);
                cluster.crash(number).await;
                self.later(Heal::Restart(number));
            }
            FaultKind::PowerFailure => {
                self.begin(fault, machine);
                cluster.fail_power(number, rand::random_range(0..12)).await;
                self.later(Heal::Restart(number));
            }
            FaultKind::Blackout | FaultKind::RestartOfAll => self.stop_all(fault).await,
            FaultKind::Pause => {
                self.begin(fault, machine);
                cluster.pause(number, true);
                self.later(Heal::Resume(number));
            }
            FaultKind::ClockJump => {
                let far = self.plan.clock_off_ms(number);
                let ahead = rand::random_range(-far..=far);
                let gains = rand::random_range(-DRIFT_MS_MAX..=DRIFT_MS_MAX);
                self.begin(fault, format_args!("{machine} to {ahead} ms, drift {gains}%"));
                cluster.set_clock(number, ahead, gains);
            }
            FaultKind::Partition | FaultKind::OneWay | FaultKind::LeaderIsolated => {
                self.cut(fault, number)
            }
            FaultKind::SlowLink => self.slow_link(number),
            FaultKind::SlowDisk => {
                self.begin(fault, machine);
                cluster.slow_disk(number, Duration::from_millis(rand::random_range(5..300)));
                self.later(Heal::FastDisk(number));
            }
            FaultKind::FullDisk | FaultKind::BrokenDisk => {
                self.begin(fault, machine);
                let trouble =
                    if fault == FaultKind::FullDisk { Trouble::Full } else { Trouble::Broken };
                cluster.trouble(number, Some(trouble));
                self.later(Heal::Disk(number));
            }
            FaultKind::LogRot => self.rot(number).await,
            FaultKind::StateLost => {
                self.begin(fault, machine);
                cluster.crash(number).await;
                lose_states(cluster, number);
                self.later(Heal::Restart(number));
            }
            FaultKind::ReplicaLost => self.lose_replica(number).await,
            FaultKind::ModulesLost => {
                self.begin(fault, machine);
                cluster.crash(number).await;
                remove_directory(&cluster.states(number).with_file_name(CODE));
                self.later(Heal::Restart(number));
            }
            FaultKind::Members => self.change_members(client).await,
            FaultKind::Move => self.move_replica(client).await,
            FaultKind::Reshard => unreachable!("reshards have their own task"),
        }
    }

    async fn stop_all(&mut self, fault: FaultKind) {
        self.begin(fault, "");
        while let Some(number) = self.sound() {
            match fault {
                FaultKind::Blackout => self.cluster.fail_power(number, 0).await,
                _ => self.cluster.crash(number).await,
            }
            self.later(Heal::Restart(number));
        }
    }

    fn slow_link(&mut self, number: u8) {
        let Some(other) = self.other(number) else { return };
        self.begin(FaultKind::SlowLink, format_args!("n{number} n{other}"));
        let delay = Duration::from_millis(rand::random_range(20..400));
        self.cluster.slow_link(number, other, delay);
        self.cluster.slow_link(other, number, delay);
        self.later(Heal::FastLinks);
    }

    async fn lose_replica(&mut self, number: u8) {
        if !self.may_corrupt(number) {
            return;
        }
        self.begin(FaultKind::ReplicaLost, format_args!("n{number}"));
        self.cluster.crash(number).await;
        let directory = one_directory(self.cluster, number);
        remove_directory(&directory);
        sim_files::lose_all(&directory).expect("the copies can be deleted");
        self.later(Heal::Restart(number));
    }

    fn other(&self, number: u8) -> Option<u8> {
        let others: Vec<u8> = self.cluster.seated().into_iter().filter(|n| *n != number).collect();
        (!others.is_empty()).then(|| others[rand::random_range(0..others.len())])
    }

    fn cut(&mut self, fault: FaultKind, number: u8) {
        let all = self.cluster.seated();
        let shard = ShardId::new(rand::random_range(0..self.cluster.groups()));
        let one_side: Vec<u8> = match fault {
            FaultKind::Partition => {
                all.iter().copied().filter(|_| rand::random_bool(0.5)).collect()
            }
            FaultKind::LeaderIsolated => self.cluster.leader(shard).into_iter().collect(),
            _ => vec![number],
        };
        let is_other = |to: &&u8| !one_side.contains(to);
        let mut links = vec![];
        for from in &one_side {
            for to in all.iter().filter(is_other) {
                links.push((*from, *to));
                if fault != FaultKind::OneWay {
                    links.push((*to, *from));
                }
            }
        }
        if fault == FaultKind::OneWay && !links.is_empty() {
            links = vec![links[rand::random_range(0..links.len())]];
        }
        self.begin(fault, format_args!("{one_side:?}: {links:?}"));
        links.iter().for_each(|(from, to)| self.cluster.cut(*from, *to, true));
        self.later(Heal::Links(links));
    }

    /// Returns true if enough other machines are intact for this one to be corrupted safely. A
    /// machine counts as corrupt until it rejoins, because a lost replica may still be waiting for
    /// a snapshot.
    fn may_corrupt(&mut self, number: u8) -> bool {
        self.is_founded |= self.cluster.is_founded();
        if !self.is_founded {
            return false;
        }
        if !self.corrupt.contains(&number) {
            // Base the limit on the replica count, because even a few nodes may hold all but one of
            // a shard's replicas.
            let replicas = self.cluster.initial_members.min(REPLICATION_FACTOR_DEFAULT);
            if self.corrupt.len() >= (usize::from(replicas) - 1) / 2 {
                return false;
            }
            self.corrupt.push(number);
        }
        true
    }

    /// Corrupts a log if enough other logs are intact. A node that cannot read its log has lost its
    /// vote.
    async fn rot(&mut self, number: u8) {
        if !self.may_corrupt(number) {
            return;
        }
        self.begin(FaultKind::LogRot, format_args!("n{number}"));
        if !self.cluster.end(number).await {
            return self.later(Heal::Restart(number));
        }
        self.cluster.rot_log(number, rand::random_range(1..60));
        self.later(Heal::Restart(number));
    }

    /// Adds the spare machine. If it is already a member, it leaves and rejoins.
    async fn change_members(&mut self, client: &Client) {
        let waiting = self.cluster.initial_members + 1;
        // Heal all faults first. A membership change needs a quorum throughout, and a stalled
        // change would block later ones.
        self.heal_all(client).await;
        self.begin(FaultKind::Members, format_args!("n{waiting}"));
        if self.cluster.up().contains(&waiting) {
            self.cluster.crash(waiting).await;
        }
        join(self.cluster, waiting, client, &self.trace).await;
    }

    /// Starts a replica move or a rebalance, which runs concurrently with later faults.
    async fn move_replica(&mut self, client: &Client) {
        let map = self.cluster.map();
        let shard = ShardId::new(rand::random_range(0..self.cluster.groups()));
        let without = map.placement.nodes.keys().filter(|node| !map.placement.hosts(**node, shard));
        let without: Vec<NodeId> = without.copied().collect();
        if without.is_empty() {
            return;
        }
        let to = without[rand::random_range(0..without.len())];
        let evens_out = rand::random_bool(0.3);
        let what = if evens_out { "all".to_string() } else { format!("{shard} to {to}") };
        self.begin(FaultKind::Move, what);
        // The request may be rejected or fail. Its result is not checked.
        let asked = async {
            match evens_out {
                true => client.admin().rebalance().await,
                false => client.admin().move_replica(shard, None, to).await,
            }
        };
        if let Ok(Err(refused)) = timeout(Duration::from_secs(1), asked).await {
            self.trace.event(format_args!("  not moved: {refused}"));
        }
    }

    /// Heals all faults and rejoins machines with corrupt disks as new nodes.
    async fn heal_all(&mut self, client: &Client) {
        for (_, heal) in std::mem::take(&mut self.mends) {
            self.heal(heal).await;
        }
        // Allow enough time for the nodes to start.
        sleep(Duration::from_secs(2)).await;
        for (number, reason) in self.cluster.halted() {
            assert!(self.corrupt.contains(&number), "n{number} halted unexpectedly: {reason}");
            self.cluster.crash(number).await;
            join(self.cluster, number, client, &self.trace).await;
            self.corrupt.retain(|corrupt| *corrupt != number);
        }
    }
}

/// Returns a random replica directory on a machine. The directory may not exist.
fn one_directory(cluster: &SimCluster, number: u8) -> std::path::PathBuf {
    let name = match rand::random_range(0..=cluster.groups()) {
        shard if shard == cluster.groups() => "system".to_string(),
        shard => format!("shard-{shard}"),
    };
    cluster.states(number).join(name)
}

/// Deletes or corrupts state files.
fn lose_states(cluster: &SimCluster, number: u8) {
    let directory = one_directory(cluster, number);
    let Ok(files) = fs::read_dir(&directory) else { return };
    let mut files: Vec<_> = files.filter_map(|file| Some(file.ok()?.path())).collect();
    files.sort();
    for file in files {
        let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
        // Keep the snapshot, so that the state can be rebuilt from it and the log.
        if !name.starts_with("state-") {
            continue;
        }
        match rand::random_bool(0.5) {
            true => {
                fs::remove_file(&file).expect("the file can be deleted");
                // A later power failure must not restore the file without its change log.
                sim_files::removed(&file);
            }
            false => {
                let mut bytes = fs::read(&file).expect("the file can be read");
                for _ in 0..bytes.len() / 1_000 {
                    let at = rand::random_range(0..bytes.len());
                    bytes[at] ^= 0x55;
                }
                fs::write(&file, bytes).expect("the file can be written");
            }
        }
    }
}

fn remove_directory(directory: &std::path::Path) {
    if directory.exists() {
        fs::remove_dir_all(directory).expect("the directory can be deleted");
    }
}

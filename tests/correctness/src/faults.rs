//! Injects one fault, holds it, and repairs it.
//!
//! Guarantees that a fault is reported only with a measurement that shows its effect.

use std::fs::{self, File};
use std::io::Write;
use std::time::Duration;

use aspen_client::NodeStatus;
use aspen_tests::history::Choices;
use aspen_tests::tables::{INDEXES, ITEM, component, schema};
use clap::ValueEnum;
use rustix::process::Signal;

use crate::check::Result;
use crate::hosts::{
    Connection, DISK_MEGABYTES, Hosts, MINORITY_CLIENTS, NODES, OPERATOR, SHARDS, eventually,
};

/// The comments appear in the help text and in the report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Fault {
    /// SIGKILL of a leader and up to two other nodes
    Kill,
    /// SIGKILL of all nodes at once
    KillAll,
    /// SIGSTOP of a leader and up to one other node
    Pause,
    /// A leader and one client host are cut off from the rest
    Isolate,
    /// A leader, another node and one client host are cut off from the rest
    Split,
    /// A leader can send to the other nodes, but receives nothing from them
    OneWay,
    /// Two pairs of nodes cannot reach each other, but both reach the fifth node
    Bridge,
    /// Each node reaches only its two neighbors in a ring
    Ring,
    /// The clocks of a leader and another node jump forward or back by 5 s to 23 h
    Clock,
    /// A leader's disk fills up; the node is restarted after space is freed
    FullDisk,
    /// A leader is drained and removed, a new node joins, and replicas are rebalanced
    Remove,
    /// A leader is killed and loses its disk, and a new node replaces it
    Replace,
    /// The shard count changes while nodes are killed, and changes back during a partition
    Reshard,
    /// The table migrates to a new version while nodes are killed, and again during a partition
    Migrate,
    /// Kills during a ring partition, with two wrong clocks
    Combined,
}

impl Fault {
    pub fn name(self) -> String {
        self.to_possible_value().map(|it| it.get_name().into()).unwrap_or_default()
    }

    pub fn description(self) -> String {
        self.to_possible_value().and_then(|it| Some(it.get_help()?.to_string())).unwrap_or_default()
    }

    /// Returns the unit of the number that [`inject`] returns.
    pub fn evidence(self) -> &'static str {
        use Fault::*;
        match self {
            Kill | KillAll | Pause | Combined => "nodes stopped responding",
            Isolate | Split | OneWay | Bridge | Ring => "packets dropped",
            Clock => "nodes reported the offset",
            FullDisk => "replicas halted for lack of space",
            Remove | Replace => "replicas copied to new nodes",
            Reshard => "reshards completed",
            Migrate => "migrations completed",
        }
    }
}

/// Injects a fault into a healthy cluster, and returns the size of its effect once it is repaired.
pub fn inject(fault: Fault, cluster: &mut Hosts, operator: &Connection, seed: u64) -> Result<u64> {
    let mut choices = Choices::new(seed);
    let shard = choices.below(SHARDS.into()) as u16;
    let leader = eventually("a leader", || {
        let leads = |node: &NodeStatus| {
            node.shards.iter().any(|it| it.shard.get() == shard && it.leader == Some(node.node))
        };
        let id = operator.status().into_iter().find(leads).map(|it| it.node);
        Ok(cluster.nodes.iter().position(|it| Some(it.id) == id).ok_or("no node leads")?)
    })?;
    let mut hosts: Vec<_> = (0..NODES).collect();
    hosts.sort_by_cached_key(|host| (*host != leader, choices.below(u64::MAX)));
    match (Injection { cluster, operator, choices, hosts }).run(fault)? {
        0 => Err(format!("the fault had no effect: 0 {}", fault.evidence()).into()),
        effect => Ok(effect),
    }
}

struct Injection<'a> {
    cluster: &'a mut Hosts,
    operator: &'a Connection,
    choices: Choices,
    /// The nodes' hosts by rank: a shard's leader, and then the others in random order.
    hosts: Vec<usize>,
}

impl Injection<'_> {
    fn run(&mut self, fault: Fault) -> Result<u64> {
        use Fault::*;
        let some = 1 + self.choices.below(3) as usize;
        match fault {
            Kill => self.kill(some),
            KillAll => self.kill(NODES),
            Pause => self.pause(some.min(2)),
            Isolate | Split | OneWay | Bridge | Ring => Ok(self.partition(fault, Self::hold)?.0),
            Clock => Ok(self.skew(Self::hold)?.0),
            FullDisk => self.fill_disk(),
            Remove | Replace => self.change_member(fault),
            Reshard => {
                let other = [1, 2, 3, 5, 6][self.choices.below(5) as usize];
                self.reshard(other, |it| it.kill(some))?;
                self.reshard(SHARDS, |it| Ok(it.partition(Isolate, Self::hold)?.0))?;
                Ok(2)
            }
            Migrate => {
                self.migrate(|it| it.kill(some))?;
                self.migrate(|it| Ok(it.partition(Isolate, Self::hold)?.0))?;
                Ok(2)
            }
            Combined => {
                let kill = |it: &mut Self| it.partition(Ring, |it| it.kill(some));
                let (_, (dropped, killed)) = self.skew(kill)?;
                Ok(if dropped == 0 { 0 } else { killed })
            }
        }
    }

    /// Waits for longer than an election and a client's timeout together.
    fn hold(&mut self) -> Result<()> {
        std::thread::sleep(Duration::from_millis(6_000 + self.choices.below(4_000)));
        Ok(())
    }

    fn status(&self, host: usize) -> Result<NodeStatus> {
        let id = self.cluster.nodes[host].id;
        Ok(self.operator.status().into_iter().find(|it| it.node == id).ok_or("no response")?)
    }

    fn count_unresponsive(&self, hosts: &[usize]) -> u64 {
        let alive: Vec<_> = self.operator.status().iter().map(|it| it.node).collect();
        hosts.iter().filter(|host| !alive.contains(&self.cluster.nodes[**host].id)).count() as u64
    }

    fn kill(&mut self, count: usize) -> Result<u64> {
        let victims = self.hosts[..count].to_vec();
        self.cluster.processes.kill(&victims)?;
        let unresponsive = self.count_unresponsive(&victims);
        self.hold()?;
        victims.iter().try_for_each(|host| self.cluster.processes.restart(*host))?;
        Ok(unresponsive)
    }

    fn pause(&mut self, count: usize) -> Result<u64> {
        let victims = self.hosts[..count].to_vec();
        victims
            .iter()
            .try_for_each(|host| self.cluster.processes.node(*host)?.signal(Signal::STOP))?;
        let unresponsive = self.count_unresponsive(&victims);
        self.hold()?;
        victims
            .iter()
            .try_for_each(|host| self.cluster.processes.node(*host)?.signal(Signal::CONT))?;
        Ok(unresponsive)
    }

    fn partition<T>(
        &mut self,
        shape: Fault,
        during: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<(u64, T)> {
        let network = self.cluster.processes.network();
        let before = network.packets_dropped();
        let rank = |host| self.hosts.iter().position(|it| *it == host).unwrap_or(host);
        network.partition(|from, to| is_cut(shape, rank(from), rank(to)));
        let result = during(self);
        network.partition(|_, _| false);
        Ok((network.packets_dropped() - before, result?))
    }

    /// Skews a minority of the clocks, which is the most that Aspen tolerates.
    fn skew<T>(&mut self, during: impl FnOnce(&mut Self) -> Result<T>) -> Result<(u64, T)> {
        let offsets = [self.hosts[0], self.hosts[1]].map(|host| {
            (host, [5i64, -5][self.choices.below(2) as usize] << self.choices.below(15))
        });
        offsets.iter().try_for_each(|(host, seconds)| self.cluster.set_clock(*host, *seconds))?;
        for (host, seconds) in offsets {
            eventually("a node to report its skew", || match self.status(host)?.clock_ahead_ms {
                ahead if ahead.abs_diff(seconds * 1000) < 2000 => Ok(()),
                ahead => Err(format!("it reports {ahead} ms instead of {seconds} s").into()),
            })?;
        }
        let result = during(self);
        offsets.iter().try_for_each(|(host, _)| self.cluster.set_clock(*host, 0))?;
        Ok((offsets.len() as u64, result?))
    }

    fn fill_disk(&mut self) -> Result<u64> {
        let host = self.hosts[0];
        let disk = &self.cluster.nodes[host].disk;
        let (usage, path) = (rustix::fs::statvfs(disk.path())?, disk.path().join("filler"));
        // Shrinking the disk first saves memory.
        disk.resize((((usage.f_blocks - usage.f_bfree) * usage.f_frsize) >> 20) as u32 + 64);
        let (mut filler, Connection { client, runtime }) = (File::create(&path)?, self.operator);
        let halted = eventually("a replica to run out of space", || {
            while filler.write_all(&[0; 1 << 16]).is_ok() {}
            // Uses up the space that the node's files have preallocated. These writes may fail.
            // Unlike large puts, deletes reach the log despite the space alarm.
            let ballast = (0..256).map(|key| client.delete(format!("ballast/{key:01000}")));
            runtime.block_on(futures::future::join_all(ballast));
            let reasons = self.status(host)?.shards.into_iter().filter_map(|it| it.failed);
            match reasons.filter(|it| it.contains("No space") || it.contains("is full")).count() {
                0 => Err("no replica reports a full disk".into()),
                count => Ok(count as u64),
            }
        })?;
        self.hold()?;
        self.cluster.processes.kill(&[host])?;
        fs::remove_file(path)?;
        self.cluster.nodes[host].disk.resize(DISK_MEGABYTES);
        self.cluster.processes.restart(host)?;
        Ok(halted)
    }

    /// Starts a migration, injects a fault while its job runs, and waits for its end.
    fn migrate(&mut self, fault: impl FnOnce(&mut Self) -> Result<u64>) -> Result<()> {
        let Connection { client, runtime } = self.operator;
        let current = || Ok(runtime.block_on(client.tables().describe(ITEM))?.version);
        let version = eventually("the table's version", current)? + 1;
        let running_job = async || -> Result<_> {
            Ok(client.tables().jobs().await?.into_iter().find(|job| job.is_running()))
        };
        // The cluster finishes the job without the client that started it.
        let start = async || -> Result<()> {
            let upload = client.functions().upload(ITEM, component(&schema(version, &INDEXES)));
            let is_running = async {
                while running_job().await?.is_none() {}
                Ok(())
            };
            tokio::select! {
                started = is_running => started,
                ended = Box::pin(upload) => Err(format!("no job was seen: {ended:?}").into()),
            }
        };
        eventually("the migration to start", || runtime.block_on(start()))?;
        std::thread::sleep(Duration::from_millis(self.choices.below(1_000)));
        if fault(self)? == 0 {
            return Err("the fault during the migration had no effect".into());
        }
        eventually("the migration to end", || {
            self.cluster.health(self.operator)?;
            match runtime.block_on(running_job())? {
                Some(job) => Err(format!("{job:?}").into()),
                None if current()? == version => Ok(()),
                None => Err(format!("the table does not have version {version}").into()),
            }
        })
    }

    /// Starts a reshard, injects a fault at a random point of it, and waits for its end.
    fn reshard(&mut self, shards: u16, fault: impl FnOnce(&mut Self) -> Result<u64>) -> Result<()> {
        let count = shards.to_string();
        eventually("the reshard to start", || {
            self.cluster.administer(&["reshard", &count, "--no-wait"])
        })?;
        std::thread::sleep(Duration::from_millis(self.choices.below(1_000)));
        if fault(self)? == 0 {
            return Err("the fault during the reshard had no effect".into());
        }
        eventually("the reshard to end", || {
            self.cluster.health(self.operator)?;
            let info = self.operator.runtime.block_on(self.operator.client.admin().cluster())?;
            match info.placement.reshard {
                Some(job) if job.is_running() || info.shards != shards => {
                    Err(job.to_string().into())
                }
                _ => Ok(()),
            }
        })
    }

    fn change_member(&mut self, fault: Fault) -> Result<u64> {
        let host = self.hosts[0];
        let old = self.cluster.nodes[host].id.get().to_string();
        if fault == Fault::Remove {
            self.cluster.administer(&["remove-node", &old])?;
            self.cluster.destroy(host)?;
            self.cluster.join(host, &[])?;
            // A node writes its ticket before it serves, and only live nodes receive replicas.
            eventually("the new node to serve", || self.cluster.health(self.operator))?;
            self.cluster.administer(&["rebalance"])?;
        } else {
            self.cluster.destroy(host)?;
            self.cluster.join(host, &["--replace", &old])?;
        }
        eventually("the replicas to move", || {
            self.cluster.health(self.operator)?;
            Ok(self.status(host)?.shards.len() as u64)
        })
    }
}

/// True if a partition drops the packets between two hosts. Nodes are numbered by rank.
fn is_cut(shape: Fault, from: usize, to: usize) -> bool {
    let in_minority = |host, nodes| host < nodes || host == MINORITY_CLIENTS;
    match shape {
        _ if from == OPERATOR || to == OPERATOR => false,
        Fault::Isolate => in_minority(from, 1) != in_minority(to, 1),
        Fault::Split => in_minority(from, 2) != in_minority(to, 2),
        _ if from.max(to) >= NODES => false,
        Fault::OneWay => to == 0,
        Fault::Bridge => from.min(to) < 2 && from.max(to) > 2,
        Fault::Ring => matches!(from.abs_diff(to), 2 | 3),
        _ => false,
    }
}

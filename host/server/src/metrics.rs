//! Node metrics in the Prometheus exposition formats.
//!
//! Supports two incompatible formats: text format 0.0.4, which the textfile collector and
//! `promtool` read, and OpenMetrics 1.0. Guarantees that a metric family's help text is identical
//! on all nodes, because the collector drops files with conflicting help text, and that labels
//! contain no keys, values or public keys. Out of scope: output (the `aspen` crate).

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use aspen_core::function::{FunctionStatistics, Histogram};
use aspen_core::ids::{ShardId, Timestamp};
use aspen_protocol::{ClientUsage, NodeActivity, NodeMetrics, ReplicaStatus};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeCounterValue, EncodeMetric, prometheus_text, text,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::exemplar::Exemplar;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

/// The exposition format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Version 0.0.4.
    Text,
    OpenMetrics,
}

/// Histogram bucket bounds as log2 of microseconds: 128 us, 512 us, ... 33 s.
const BUCKETS: [u32; 10] = [7, 9, 11, 13, 15, 17, 19, 21, 23, 25];

type Labels = Vec<(&'static str, Cow<'static, str>)>;

/// Formats the metrics for these nodes.
pub fn text_of(nodes: Vec<NodeMetrics>, format: Format) -> Result<String, fmt::Error> {
    let mut registry = Registry::with_prefix("aspen");
    registry.register_collector(Box::new(Nodes(nodes)));
    let mut text = String::new();
    match format {
        Format::Text => prometheus_text::encode(&mut text, &registry)?,
        Format::OpenMetrics => text::encode(&mut text, &registry)?,
    }
    Ok(text)
}

/// Returns the metric for a continuous backup that is complete up to `time`, in text format 0.0.4.
pub fn text_of_backup(time: Timestamp) -> String {
    let name = "aspen_backup_saved_timestamp_seconds";
    let help = "Latest point in time that the continuous backup can restore.";
    format!("# HELP {name} {help}\n# TYPE {name} gauge\n{name} {}\n", time.get() / 1000)
}

/// Returns the number of problems that each health check has found, in the text format 0.0.4.
pub fn text_of_checks(checks: impl Iterator<Item = (&'static str, usize)>) -> String {
    let name = "aspen_check_problems";
    let help = "Number of problems found by each `aspen status` check.";
    let lines = checks.map(|(check, count)| format!("{name}{{check=\"{check}\"}} {count}\n"));
    format!("# HELP {name} {help}\n# TYPE {name} gauge\n{}", lines.collect::<String>())
}

/// Atomically replaces a file, since the textfile collector may read it at any time.
pub fn replace_file(path: &Path, text: &str) -> std::io::Result<()> {
    // The collector reads only files whose names end in `.prom`, so it ignores this temporary file.
    let new = path.with_extension("new");
    std::fs::write(&new, text)?;
    // Make the file readable by the collector, which runs as a different user.
    #[cfg(unix)]
    std::fs::set_permissions(&new, std::os::unix::fs::PermissionsExt::from_mode(0o644))?;
    std::fs::rename(new, path)
}

#[derive(Debug)]
struct Nodes(Vec<NodeMetrics>);

impl Collector for Nodes {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let out = &mut encoder;
        self.nodes(out)?;
        self.disks(out)?;
        self.memory(out)?;
        self.replicas(out)?;
        self.requests(out)?;
        self.activity(out)?;
        self.functions(out)?;
        self.principals(out)
    }
}

/// Writes a family of counters; their names end in `_total`.
fn counters(
    out: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    values: impl IntoIterator<Item = (Labels, impl EncodeCounterValue)>,
) -> fmt::Result {
    let mut family = out.encode_descriptor(name, help, None, MetricType::Counter)?;
    let mut each = values.into_iter();
    each.try_for_each(|(labels, value)| {
        ConstCounter::new(value).encode(family.encode_family(&labels)?)
    })
}

/// Writes a family of gauges.
fn gauges(
    out: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    values: impl IntoIterator<Item = (Labels, f64)>,
) -> fmt::Result {
    let mut family = out.encode_descriptor(name, help, None, MetricType::Gauge)?;
    let mut each = values.into_iter();
    each.try_for_each(|(labels, value)| {
        ConstGauge::new(value).encode(family.encode_family(&labels)?)
    })
}

/// Writes a histogram family, converting microseconds to seconds.
fn histograms<'a>(
    out: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    values: impl IntoIterator<Item = (Labels, &'a Histogram)>,
) -> fmt::Result {
    let mut family = out.encode_descriptor(name, help, None, MetricType::Histogram)?;
    for (labels, micros) in values {
        let mut before = 0;
        let bucket = |power: u32| {
            let below = micros.below(power);
            let count = below - std::mem::replace(&mut before, below);
            ((1u64 << power) as f64 / 1e6, count)
        };
        let buckets: Vec<(f64, u64)> = BUCKETS.into_iter().map(bucket).collect();
        let rest = (f64::INFINITY, micros.total() - before);
        let buckets = [&buckets[..], &[rest]].concat();
        let none = None::<&std::collections::HashMap<usize, Exemplar<Labels, f64>>>;
        let sum = micros.sum() as f64 / 1e6;
        let count = micros.total();
        family.encode_family(&labels)?.encode_histogram(sum, count, &buckets, none)?;
    }
    Ok(())
}

/// Returns the label that identifies the node.
fn of(node: &NodeMetrics) -> Labels {
    vec![("node", node.node.get().to_string().into())]
}

fn with(mut labels: Labels, name: &'static str, value: impl Into<Cow<'static, str>>) -> Labels {
    labels.push((name, value.into()));
    labels
}

fn shard_name(shard: ShardId) -> String {
    if shard == ShardId::SYSTEM { "system".into() } else { shard.get().to_string() }
}

impl Nodes {
    fn each<T>(&self, value: impl Fn(&NodeMetrics) -> T) -> Vec<(Labels, T)> {
        self.0.iter().map(|node| (of(node), value(node))).collect()
    }

    fn each_replica<T>(
        &self,
        value: impl Fn(&NodeMetrics, &ReplicaStatus) -> T,
    ) -> Vec<(Labels, T)> {
        let of_node = |node: &NodeMetrics| {
            let of_replica = |replica: &ReplicaStatus| {
                (with(of(node), "shard", shard_name(replica.shard)), value(node, replica))
            };
            node.replicas.iter().map(of_replica).collect::<Vec<_>>()
        };
        self.0.iter().flat_map(of_node).collect()
    }

    fn nodes(&self, out: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let info = |node: &NodeMetrics| (with(of(node), "version", node.version.clone()), 1.0);
        gauges(out, "build_info", "Version of the node's binary.", self.0.iter().map(info))?;
        let up = self.each(|node| node.up_ms as f64 / 1e3);
        gauges(out, "uptime_seconds", "Time since the node started.", up)?;
        let help = "Clock offset from the majority of nodes; 0 if within one second.";
        let ahead = self.each(|node| node.clock_ahead_ms as f64 / 1e3);
        gauges(out, "clock_ahead_seconds", help, ahead)?;
        let help = "Round-trip time to the most distant peer that responds.";
        let longest = |node: &NodeMetrics| node.timing.peers.iter().map(|(_, ms)| *ms).max();
        let round_trips = self.each(move |node| longest(node).unwrap_or(0) as f64 / 1e3);
        gauges(out, "peer_round_trip_seconds", help, round_trips)?;
        let help = "Longest wait for a silent leader before an election.";
        let timeouts = self.each(|node| node.timing.election_ms as f64 / 1e3);
        gauges(out, "election_timeout_seconds", help, timeouts)?;
        let help = "Log commit latency, including fsync.";
        let commits = self.0.iter().map(|node| (of(node), &node.log_commits));
        histograms(out, "log_commit_duration_seconds", help, commits)
    }

    fn activity(&self, out: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let each = || self.0.iter().map(|node| (of(node), &node.activity));
        let help = "Memtable flush duration, including throttling.";
        histograms(out, "flush_duration_seconds", help, each().map(|(of, it)| (of, &it.flushes)))?;
        let help = "Time spent copying the state for a snapshot.";
        let snapshots = each().map(|(of, it)| (of, &it.snapshots));
        histograms(out, "snapshot_duration_seconds", help, snapshots)?;
        let help = "Watch lag, measured after each page of changes.";
        histograms(out, "watch_lag_seconds", help, each().map(|(of, it)| (of, &it.watch_lag)))?;
        let mut replicas = vec![];
        for (of, activity) in each() {
            for (shard, apply) in &activity.apply {
                replicas.push((with(of.clone(), "shard", shard_name(*shard)), apply));
            }
        }
        let help = "Time spent applying entries. A shard is saturated when its rate nears 1.";
        let seconds = replicas.iter().map(|(of, apply)| (of.clone(), apply.micros as f64 / 1e6));
        counters(out, "replica_apply_seconds", help, seconds)?;
        let help = "Function calls that ran in parallel with others.";
        let calls = replicas.iter().map(|(of, apply)| (of.clone(), apply.parallel_calls));
        counters(out, "replica_parallel_calls", help, calls)?;
        let help = "Function calls that ran in parallel, and were then repeated or refused.";
        let calls = replicas.iter().map(|(of, apply)| (of.clone(), apply.repeated_calls));
        counters(out, "replica_repeated_calls", help, calls)?;
        let mut reads = vec![];
        for (of, activity) in each() {
            for (shard, count) in &activity.lease_reads {
                reads.push((with(of.clone(), "shard", shard_name(*shard)), *count));
            }
        }
        let help = "Reads served by the leader's lease instead of a quorum; a batch counts once.";
        counters(out, "replica_lease_reads", help, reads)?;
        let mut gauge = |name, help, value: fn(&NodeActivity) -> f64| {
            gauges(out, name, help, each().map(|(of, it)| (of, value(it))))
        };
        let help = "Timers whose last run failed, up to 1,000 per shard that this node leads.";
        gauge("timers_failed", help, |it| it.timers.failed as f64)?;
        let help = "Time since the earliest pending timer was due, on shards that this node leads.";
        gauge("timers_overdue_seconds", help, |it| it.timers.overdue_ms as f64 / 1e3)?;
        gauge("jobs_running", "Schema changes that this node runs.", |it| it.jobs.running as f64)?;
        let help = "Schema changes that failed within a day, and were not repeated or canceled.";
        gauge("jobs_failed", help, |it| it.jobs.failed as f64)?;
        let help = "Longest time for which a running schema change has made no progress.";
        gauge("jobs_stalled_seconds", help, |it| it.jobs.stalled_ms as f64 / 1e3)?;
        let peers = each().flat_map(|(of, it)| {
            it.peer_lag.iter().map(move |(peer, lag)| {
                (with(of.clone(), "peer", peer.get().to_string()), *lag as f64)
            })
        });
        gauges(
            out,
            "peer_lag_entries",
            "Replication lag per peer, in entries, for the shards that this node leads.",
            peers,
        )
    }

    fn disks(&self, out: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let parts = |node: &NodeMetrics| {
            let disk = node.disk;
            let parts = [
                ("log", disk.log_file),
                ("states", disk.state_files),
                ("snapshots", disk.snapshots),
            ];
            parts.map(|(part, bytes)| (with(of(node), "part", part), bytes as f64))
        };
        let help = "Disk space used by the node, in bytes.";
        gauges(out, "disk_bytes", help, self.0.iter().flat_map(parts))?;
        let help = "Free space on the node's disk, in bytes.";
        gauges(out, "disk_free_bytes", help, self.each(|node| node.disk.space.free as f64))?;
        let help = "Free disk space in bytes below which the node raises the space alarm.";
        gauges(out, "disk_reserve_bytes", help, self.each(|node| node.disk.space.reserve as f64))?;
        let help = "1 if the node's shards refuse writes that add data, for lack of disk space.";
        let alarms = self.each(|node| f64::from(u8::from(node.disk.space.is_alarmed)));
        gauges(out, "disk_alarm", help, alarms)?;
        let help = "Size of the retained log entries, in bytes.";
        gauges(out, "log_entries_bytes", help, self.each(|node| node.disk.log as f64))?;
        let help = "Log size in bytes that triggers snapshots and log compaction.";
        gauges(out, "log_entries_limit_bytes", help, self.each(|node| node.disk.log_max as f64))
    }

    fn memory(&self, out: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let help = "The node's memory budget, in bytes.";
        gauges(out, "memory_budget_bytes", help, self.each(|node| node.memory.budget as f64))?;
        let help = "Resident memory in bytes; 0 if the node shares its process.";
        let resident = self.each(|node| node.memory.resident.unwrap_or(0) as f64);
        gauges(out, "memory_resident_bytes", help, resident)?;
        let parts = |node: &NodeMetrics| {
            let parts = [
                ("memtables", node.memory.memtables),
                ("record_cache", node.memory.record_cache),
                ("page_cache", node.memory.page_cache),
                ("log_cache", node.memory.log_cache),
                ("state", node.memory.state),
                ("code", node.memory.code),
                ("reads", node.memory.reads),
                ("diagnostics", node.memory.diagnostics),
            ];
            parts.map(|(part, bytes)| (with(of(node), "part", part), bytes as f64))
        };
        let help = "Estimated memory of each part, in bytes; an upper bound for page caches.";
        gauges(out, "memory_bytes", help, self.0.iter().flat_map(parts))
    }

    fn replicas(&self, out: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let flag = |is_true: bool| if is_true { 1.0 } else { 0.0 };
        let help = "1 if the replica's shard has a known leader.";
        let led = self.each_replica(|_, replica| flag(replica.leader.is_some()));
        gauges(out, "shard_has_leader", help, led)?;
        let help = "1 on the node that leads the shard.";
        let leads = self.each_replica(|node, replica| flag(replica.leader == Some(node.node)));
        gauges(out, "shard_leads", help, leads)?;
        let help = "1 if the replica has stopped or has not started yet.";
        let failed = self.each_replica(|_, replica| flag(replica.failed.is_some()));
        gauges(out, "replica_failed", help, failed)?;
        let help = "Current Raft term.";
        gauges(out, "shard_term", help, self.each_replica(|_, replica| replica.term as f64))?;
        let help = "Number of log entries applied; a batch counts as one entry.";
        let applied = self.each_replica(|_, replica| replica.applied.get());
        counters(out, "replica_applied_entries", help, applied)?;
        let help = "Current revision of the replica.";
        let commits = self.each_replica(|_, replica| replica.revision.get());
        counters(out, "shard_commits", help, commits)?;
        let help = "Number of log entries not yet applied.";
        let lag = self.each_replica(|_, replica| {
            replica.last.get().saturating_sub(replica.applied.get()) as f64
        });
        gauges(out, "replica_lag_entries", help, lag)?;
        let help = "Number of keys in the shard.";
        gauges(out, "shard_keys", help, self.each_replica(|_, replica| replica.keys as f64))?;
        let help = "Size of the replica's state in bytes, including unflushed writes.";
        gauges(
            out,
            "replica_state_bytes",
            help,
            self.each_replica(|_, replica| replica.bytes as f64),
        )
    }

    fn requests(&self, out: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let ends = |node: &NodeMetrics| {
            let of_kind = |it: &aspen_protocol::RequestMetrics| {
                let labels = with(of(node), "kind", it.kind.name());
                let ends = [
                    ("done", it.done),
                    ("conflict", it.conflicts),
                    ("refused", it.refused),
                    ("failed", it.failed),
                ];
                ends.map(|(end, count)| (with(labels.clone(), "end", end), count))
            };
            node.requests.iter().flat_map(of_kind).collect::<Vec<_>>()
        };
        let help = "Client requests by result; failed includes redirects to the leader.";
        counters(out, "requests", help, self.0.iter().flat_map(ends))?;
        let times = self.0.iter().flat_map(|node| {
            node.requests.iter().map(|it| (with(of(node), "kind", it.kind.name()), &it.micros))
        });
        let help = "Request latency, from arrival to response.";
        histograms(out, "request_duration_seconds", help, times)
    }

    /// Writes function metrics, labeled by component alias or hash.
    fn functions(&self, out: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let mut calls = vec![];
        let mut fuel: BTreeMap<Labels, u64> = BTreeMap::new();
        let mut times: BTreeMap<Labels, Histogram> = BTreeMap::new();
        let mut waits = times.clone();
        for node in &self.0 {
            let mut ends: BTreeMap<Labels, u64> = BTreeMap::new();
            for function in &node.functions {
                let labels = with(of(node), "component", component_name(node, function));
                let labels = with(labels, "function", function.function.clone());
                let labels = with(labels, "kind", function.kind());
                let faulted = function.faulted.iter().map(|(_, count)| count).sum();
                let counts = [
                    ("returned", function.returned),
                    ("error", function.aborted),
                    ("fault", faulted),
                ];
                // Add up the counts, because two components may have had the same alias.
                for (end, count) in counts {
                    *ends.entry(with(labels.clone(), "end", end)).or_default() += count;
                }
                *fuel.entry(labels.clone()).or_default() += function.fuel.sum();
                waits.entry(labels.clone()).or_default().add(&function.queue_micros);
                times.entry(labels).or_default().add(&function.micros);
            }
            calls.extend(ends);
        }
        let help = "Function calls and queries run by this node; every replica applies each call.";
        counters(out, "function_calls", help, calls)?;
        counters(
            out,
            "function_fuel",
            "Fuel consumed by calls, excluding those that faulted.",
            fuel,
        )?;
        let help =
            "Time that calls and queries waited for the scheduler, the commit and other calls.";
        let waits = waits.iter().map(|(labels, micros)| (labels.clone(), micros));
        histograms(out, "function_queue_seconds", help, waits)?;
        let help = "Function call execution time.";
        let times = times.iter().map(|(labels, micros)| (labels.clone(), micros));
        histograms(out, "function_duration_seconds", help, times)
    }

    fn principals(&self, out: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let each = |count: fn(&ClientUsage) -> u64| {
            let clients =
                self.0.iter().flat_map(|node| node.clients.iter().map(move |it| (node, it)));
            clients.map(move |(node, (name, usage))| {
                (with(of(node), "principal", name.to_string()), count(usage))
            })
        };
        let help = "Requests per principal, for the most active principals.";
        counters(out, "principal_requests", help, each(|it| it.requests))?;
        counters(
            out,
            "principal_units",
            "Work units consumed per principal.",
            each(|it| it.units),
        )?;
        let help = "Requests denied because of a missing permission.";
        counters(out, "principal_denied", help, each(|it| it.denied))?;
        let help = "Requests that exceeded the principal's budget.";
        counters(out, "principal_over_budget", help, each(|it| it.over_budget))
    }
}

fn component_name(node: &NodeMetrics, function: &FunctionStatistics) -> String {
    let mut named =
        node.components.iter().filter(|(_, component)| *component == function.component);
    match named.next() {
        Some((name, _)) => name.to_string(),
        None => function.component.to_string()[..12].to_string(),
    }
}

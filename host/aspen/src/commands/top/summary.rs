//! Builds tables of cluster metrics from two samples of the nodes.
//!
//! Counters on a node that started between samples count from zero. All replicas of a shard apply
//! the same calls, so function metrics are summed across nodes and divided by the replica count.

use std::collections::BTreeMap;
use std::time::Instant;

use aspen_core::function::{CallEndKind, CallRecord, FunctionStatistics, Histogram};
use aspen_core::ids::{NodeId, ShardId};
use aspen_protocol::{
    ClientUsage, ClusterInfo, NodeMetrics, NodeStatus, ReplicaStatus, RequestKind,
};

use crate::print::{key_name, size, time};
use aspen_server::health::Diagnosis;

/// One sample of all nodes.
pub struct Sample {
    pub at: Instant,
    pub info: ClusterInfo,
    pub nodes: Vec<NodeMetrics>,
    /// The most recent calls that wrote log lines or faulted, oldest first.
    pub notes: Vec<CallRecord>,
}

/// Everything that the screen can show.
#[derive(Default)]
pub struct Summary {
    /// The most severe problem, or a message that the cluster is healthy.
    pub headline: String,
    /// The name, requests per second and p99 latency in microseconds for each request kind.
    pub requests: Vec<(&'static str, f64, u64)>,
    /// The tables for nodes, shards, replicas, functions, clients, conflicts, the call log and
    /// memory.
    pub tables: Vec<Table>,
}

/// A table sorted by name.
pub struct Table {
    pub name: &'static str,
    pub columns: &'static [&'static str],
    pub rows: Vec<Vec<Cell>>,
}

/// A cell's text and numeric value, if any.
#[derive(Clone, Debug, PartialEq)]
pub struct Cell {
    pub text: String,
    pub number: Option<f64>,
}

impl Cell {
    fn text(text: impl ToString) -> Cell {
        Cell { text: text.to_string(), number: None }
    }

    fn number(number: f64) -> Cell {
        Cell { text: short(number), number: Some(number) }
    }

    fn bytes(bytes: u64) -> Cell {
        Cell { text: size(bytes), number: Some(bytes as f64) }
    }

    fn count(count: usize) -> Cell {
        Cell { text: count.to_string(), number: Some(count as f64) }
    }

    /// Creates a cell that displays `micros` in milliseconds.
    fn ms(micros: u64) -> Cell {
        Cell { text: short_ms(micros), number: Some(micros as f64) }
    }
}

/// Formats a number with only its significant digits.
pub fn short(number: f64) -> String {
    match number {
        ..0.05 => "0".into(),
        ..10.0 => format!("{number:.1}"),
        ..1e5 => format!("{number:.0}"),
        ..1e7 => format!("{:.0}k", number / 1e3),
        ..1e10 => format!("{:.0}M", number / 1e6),
        _ => format!("{:.0}G", number / 1e9),
    }
}

/// Formats microseconds as milliseconds, or as `-` if there are no samples.
pub fn short_ms(micros: u64) -> String {
    match micros {
        0 => "-".into(),
        1..10_000 => format!("{:.2}", micros as f64 / 1e3),
        _ => format!("{:.0}", micros as f64 / 1e3),
    }
}

/// Returns the 99th percentile latency.
fn p99(histogram: &Histogram) -> u64 {
    histogram.quantile(990)
}

impl Summary {
    /// Summarizes the activity between two samples.
    pub fn between(before: &Sample, now: &Sample) -> Summary {
        let seconds = now.at.duration_since(before.at).as_secs_f64().max(0.001);
        let earlier = before.nodes.iter().map(|node| (node.node, node)).collect();
        let change = Change { now, earlier, seconds };
        let statuses: Vec<NodeStatus> = now.nodes.iter().map(status).collect();
        let diagnosis = Diagnosis::new(&now.info, statuses.iter().collect());
        Summary {
            headline: headline(&diagnosis),
            requests: RequestKind::ALL.iter().map(|kind| change.requests(*kind)).collect(),
            tables: vec![
                change.nodes(),
                change.shards(&diagnosis),
                replicas(now),
                change.functions(),
                change.clients(),
                change.conflicts(),
                log(now),
                memory(now),
            ],
        }
    }
}

/// Returns the destination nodes of a shard's replica moves, if any are in progress.
fn moves_to(info: &ClusterInfo, shard: ShardId) -> String {
    let moving =
        info.placement.shards.get(usize::from(shard.get())).filter(|it| it.now != it.target);
    moving.iter().flat_map(|it| &it.target).map(|node| format!("{node} ")).collect()
}

fn replicas(sample: &Sample) -> Table {
    let row = |node: NodeId, replica: &ReplicaStatus| {
        let state = match (&replica.failed, replica.receiving) {
            (_, Some((has, of))) => format!("receiving {} of {}", size(has), size(of)),
            (Some(reason), _) => reason.clone(),
            _ if replica.leader == Some(node) => "leader".into(),
            _ => "follower".into(),
        };
        let applied = replica.applied.get();
        let last = replica.last.get();
        let counts = [replica.term, applied, last.saturating_sub(applied), replica.keys];
        let names = [Cell::text(node), Cell::text(replica.shard)].into_iter();
        names
            .chain(counts.map(|count| Cell::count(count as usize)))
            .chain([Cell::text(state)])
            .collect()
    };
    let rows =
        sample.nodes.iter().flat_map(|node| node.replicas.iter().map(|it| row(node.node, it)));
    let columns = &["node", "shard", "term", "applied", "to apply", "keys", "state"];
    Table { name: "replicas", columns, rows: rows.collect() }
}

fn memory(sample: &Sample) -> Table {
    let row = |node: &NodeMetrics| {
        vec![
            Cell::text(node.node),
            Cell::bytes(node.memory.budget),
            node.memory.resident.map_or_else(|| Cell::text("-"), Cell::bytes),
            Cell::bytes(node.memory.memtables),
            Cell::bytes(node.memory.record_cache),
            Cell::bytes(node.memory.page_cache),
            Cell::bytes(node.memory.log_cache),
            Cell::bytes(node.memory.state),
            Cell::bytes(node.memory.unevictable() - node.memory.state),
        ]
    };
    let columns = &[
        "node",
        "budget",
        "resident",
        "memtables",
        "record cache",
        "page cache",
        "log cache",
        "state",
        "other",
    ];
    Table { name: "memory", columns, rows: sample.nodes.iter().map(row).collect() }
}

/// Returns the log lines and faults of calls, newest first.
fn log(sample: &Sample) -> Table {
    let mut rows = vec![];
    for record in &sample.notes {
        let fault = match &record.ended {
            CallEndKind::Faulted(fault) => Some(format!("fault: {fault}")),
            _ => None,
        };
        let at = time(record.time);
        let function = format!("{}:{}", record.named, record.function);
        let of_day = at.split_once('T').map_or(&*at, |(_, of_day)| of_day);
        let row = |line: &String| {
            [of_day, &function, &line.replace(char::is_control, " ")].map(Cell::text).to_vec()
        };
        rows.extend(record.lines.iter().chain(&fault).map(row));
    }
    rows.reverse();
    Table { name: "log", columns: &["time", "function", "line"], rows }
}

fn status(node: &NodeMetrics) -> NodeStatus {
    let mut shards = node.replicas.clone();
    let system = shards
        .iter()
        .position(|it| it.shard == ShardId::SYSTEM)
        .map(|at| Box::new(shards.remove(at)));
    let clock_ahead_ms = node.clock_ahead_ms;
    let is_log_full = node.disk.log > node.disk.log_max;
    NodeStatus {
        node: node.node,
        timing: Box::new(node.timing.clone()),
        shards,
        system,
        clock_ahead_ms,
        is_log_full,
        space: Box::new(node.disk.space),
        ..NodeStatus::default()
    }
}

fn headline(diagnosis: &Diagnosis<'_>) -> String {
    let problems = diagnosis.problems();
    match &problems[..] {
        [] => diagnosis.healthy_summary(),
        [problem] => problem.clone(),
        [worst, others @ ..] => {
            format!("{} problems, see `aspen status`: {worst}", others.len() + 1)
        }
    }
}

/// Two samples and the time between them.
struct Change<'a> {
    now: &'a Sample,
    earlier: BTreeMap<NodeId, &'a NodeMetrics>,
    seconds: f64,
}

impl Change<'_> {
    /// Returns the node's previous sample, unless it has restarted since.
    fn before(&self, node: &NodeMetrics) -> Option<&NodeMetrics> {
        self.earlier.get(&node.node).copied().filter(|before| before.up_ms <= node.up_ms)
    }

    /// Returns the per-second rate of a node's counter.
    fn rate(&self, node: &NodeMetrics, of: impl Fn(&NodeMetrics) -> u64) -> f64 {
        let before = self.before(node).map_or(0, &of);
        of(node).saturating_sub(before) as f64 / self.seconds
    }

    /// Returns the values added to a node's histogram since the previous sample.
    fn counted(&self, node: &NodeMetrics, of: impl Fn(&NodeMetrics) -> Histogram) -> Histogram {
        let before = self.before(node).map(&of).unwrap_or_default();
        of(node).since(&before)
    }

    fn requests(&self, kind: RequestKind) -> (&'static str, f64, u64) {
        let micros = |node: &NodeMetrics| {
            let of_kind = node.requests.iter().find(|it| it.kind == kind);
            of_kind.map(|it| it.micros.clone()).unwrap_or_default()
        };
        let mut all = Histogram::default();
        self.now.nodes.iter().for_each(|node| all.add(&self.counted(node, micros)));
        (kind.name(), all.total() as f64 / self.seconds, p99(&all))
    }

    fn nodes(&self) -> Table {
        let row = |node: &NodeMetrics| {
            let leads = |shard: &&ReplicaStatus| shard.leader == Some(node.node);
            // Exclude watches, because their duration is time spent waiting for changes, not
            // latency.
            let served = |node: &NodeMetrics| {
                let mut all = Histogram::default();
                let responses = node.requests.iter().filter(|it| it.kind != RequestKind::Watch);
                responses.for_each(|it| all.add(&it.micros));
                all
            };
            let requests = self.counted(node, served);
            let commits = self.counted(node, |node| node.log_commits.clone());
            vec![
                Cell::text(node.node),
                Cell::count(node.replicas.iter().filter(leads).count()),
                Cell::number(requests.total() as f64 / self.seconds),
                Cell::ms(p99(&requests)),
                Cell::number(commits.total() as f64 / self.seconds),
                Cell::ms(p99(&commits)),
                Cell::bytes(node.disk.log + node.disk.states),
                Cell::text(&node.version),
            ]
        };
        Table {
            name: "nodes",
            columns: &[
                "node",
                "leaders",
                "requests/s",
                "p99 ms",
                "commits/s",
                "p99 ms",
                "disk",
                "version",
            ],
            rows: self.now.nodes.iter().map(row).collect(),
        }
    }

    fn shards(&self, diagnosis: &Diagnosis<'_>) -> Table {
        let replicas = || self.now.nodes.iter().flat_map(|node| &node.replicas);
        let row = |(shard, best): (_, Option<(NodeId, &ReplicaStatus)>)| {
            let Some((_, best)) = best else { return vec![Cell::text(shard), Cell::text("none")] };
            let applied = replicas().filter(|it| it.shard == shard).map(|it| it.applied.get());
            let behind =
                best.applied.get() - applied.min().unwrap_or_default().min(best.applied.get());
            let leader = best.leader.map_or("none".into(), |leader| leader.to_string());
            vec![
                Cell::text(shard),
                Cell::text(leader),
                Cell::number(best.rate as f64),
                Cell::count(behind as usize),
                Cell::count(best.keys as usize),
                Cell::bytes(best.bytes),
                Cell::count(best.replicas.len()),
                Cell::text(moves_to(&self.now.info, shard)),
            ]
        };
        Table {
            name: "shards",
            columns: &[
                "shard",
                "leader",
                "entries/s",
                "behind",
                "keys",
                "size",
                "replicas",
                "moving to",
            ],
            rows: diagnosis.shards().into_iter().map(row).collect(),
        }
    }

    fn functions(&self) -> Table {
        let mut all: BTreeMap<String, (FunctionStatistics, f64, f64)> = BTreeMap::new();
        for node in &self.now.nodes {
            for function in &node.functions {
                let same = |it: &&FunctionStatistics| it.key() == function.key();
                let of = |of: fn(&FunctionStatistics) -> u64| {
                    self.rate(node, |node| node.functions.iter().find(same).map_or(0, of))
                };
                let named = node.components.iter().find(|(_, hash)| *hash == function.component);
                let component = match named {
                    Some((name, _)) => name.to_string(),
                    None => function.component.to_string().chars().take(8).collect(),
                };
                let new = || {
                    let none =
                        FunctionStatistics::new(function.component, function.function.clone());
                    (FunctionStatistics { is_query: function.is_query, ..none }, 0.0, 0.0)
                };
                let kind = if function.is_query { " (query)" } else { "" };
                let known = all.entry(format!("{component}:{}{kind}", function.function));
                let (sum, calls, fuel) = known.or_insert_with(new);
                sum.add(function);
                *calls += of(FunctionStatistics::calls);
                *fuel += of(|it| it.fuel.sum());
            }
        }
        let replicas = f64::from(self.now.info.placement.factor.max(1))
            .min(self.now.info.placement.nodes.len().max(1) as f64);
        let row = |(name, (sum, calls, fuel)): (String, (FunctionStatistics, f64, f64))| {
            let replicas = if sum.is_query { 1.0 } else { replicas };
            let share = |count: u64| 100.0 * count as f64 / sum.calls().max(1) as f64;
            let faults = sum.faulted.iter().map(|(_, count)| count).sum();
            vec![
                Cell::text(name),
                Cell::number(calls / replicas),
                Cell::number(fuel / replicas),
                Cell::ms(p99(&sum.micros)),
                Cell::ms(p99(&sum.queue_micros)),
                Cell::number(share(sum.aborted)),
                Cell::number(share(faults)),
            ]
        };
        Table {
            name: "functions",
            columns: &[
                "function",
                "calls/s",
                "fuel/s",
                "p99 ms",
                "queue p99",
                "errors %",
                "faults %",
            ],
            rows: all.into_iter().map(row).collect(),
        }
    }

    /// Returns the keys with conflicts, most contended first.
    fn conflicts(&self) -> Table {
        let mut all: BTreeMap<_, (f64, u64)> = BTreeMap::new();
        for node in &self.now.nodes {
            for (key, count) in &node.activity.hot_keys {
                let of = |node: &NodeMetrics| {
                    node.activity.hot_keys.iter().find(|it| it.0 == *key).map_or(0, |it| it.1)
                };
                let sum = all.entry(key).or_default();
                *sum = (sum.0 + self.rate(node, of), sum.1 + count);
            }
        }
        let mut all: Vec<_> = all.into_iter().collect();
        all.sort_by_key(|(_, (_, count))| std::cmp::Reverse(*count));
        let row = |(key, (rate, count))| {
            vec![Cell::number(rate), Cell::count(count as usize), Cell::text(key_name(key))]
        };
        Table {
            name: "conflicts",
            columns: &["per second", "total", "key"],
            rows: all.into_iter().map(row).collect(),
        }
    }

    fn clients(&self) -> Table {
        let mut all: BTreeMap<String, [f64; 4]> = BTreeMap::new();
        for node in &self.now.nodes {
            for (name, _) in &node.clients {
                let of = |of: fn(&ClientUsage) -> u64| {
                    let is_it = |(known, _): &&(_, ClientUsage)| known == name;
                    self.rate(node, |node| {
                        node.clients.iter().find(is_it).map_or(0, |(_, it)| of(it))
                    })
                };
                let more = [
                    of(|it| it.requests),
                    of(|it| it.units),
                    of(|it| it.denied),
                    of(|it| it.over_budget),
                ];
                let sum = all.entry(name.to_string()).or_default();
                sum.iter_mut().zip(more).for_each(|(sum, more)| *sum += more);
            }
        }
        let row = |(name, rates): (String, [f64; 4])| {
            let rates = rates.into_iter().map(Cell::number);
            [Cell::text(name)].into_iter().chain(rates).collect()
        };
        Table {
            name: "clients",
            columns: &["client", "requests/s", "units/s", "denied/s", "over budget/s"],
            rows: all.into_iter().map(row).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_rounded_to_significant_digits() {
        let found = [0.0, 0.04, 0.25, 9.96, 12.4, 99_999.0, 123_456.0, 5e7, 3e12].map(short);
        assert_eq!(found, ["0", "0", "0.2", "10.0", "12", "99999", "123k", "50M", "3000G"]);
        assert_eq!(
            [0, 999, 9_999, 10_000, 2_000_000].map(short_ms),
            ["-", "1.00", "10.00", "10", "2000"]
        );
    }
}

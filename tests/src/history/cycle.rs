//! Finds, classifies and reports dependency cycles, simplest kinds first.

use crate::history::edges::{Edge, Edges, Reason, add_time, explain};
use crate::history::explain::{list, name};
use crate::history::graph::{Graph, Level};
use crate::history::index::Index;
use crate::history::timeline::Timeline;
use crate::history::{Kind, Violation};

/// Maximum number of cycles reported per history. The first few are representative.
const CYCLES_MAX: usize = 16;

/// Maximum length of a cycle that is reported without being shortened by real-time edges. Such a
/// report fills about one screen.
const PLAIN_MAX: usize = 6;

/// Maximum length of a cycle that is shortened with real-time edges. Shortening may take quadratic
/// time.
const SHORTENED_MAX: usize = 10_000;

/// The edge sets to search, in order. A cycle is classified by the first set that contains it.
const LEVELS: [&[Reason]; 5] = [
    &[Reason::Replaces],
    &[Reason::Replaces, Reason::Reads],
    &[Reason::Replaces, Reason::Reads, Reason::IsReplaced],
    &[Reason::Replaces, Reason::Reads, Reason::IsReplaced, Reason::IsJoined],
    &[Reason::Replaces, Reason::Reads, Reason::IsReplaced, Reason::IsJoined, Reason::Time],
];

/// Finds a short cycle in every part of the history that has one.
pub fn check_cycles(
    index: &Index<'_>,
    timelines: &[Timeline<'_>],
    happened: &[bool],
    violations: &mut Vec<Violation>,
) {
    let mut edges = Edges::collect(index, timelines, happened).all;
    let nodes = add_time(index.history, happened, &mut edges);
    let graph = Graph::new(nodes, index.history.transactions.len(), &edges);
    if graph.components(Level::of(LEVELS[4])).is_empty() {
        return;
    }
    let mut reported = vec![false; nodes];
    let mut count = 0;
    for reasons in LEVELS {
        let level = Level::of(reasons);
        for component in graph.components(level) {
            if count == CYCLES_MAX || component.iter().any(|node| reported[*node as usize]) {
                continue;
            }
            component.iter().for_each(|node| reported[*node as usize] = true);
            let cycle = shorten(index, graph.shortest_cycle(&component, level));
            violations.push(violation(index, timelines, &cycle));
            count += 1;
        }
    }
}

/// Shortens a cycle by skipping the steps between two writers of the same key, and then the steps
/// between two transactions that are ordered in real time.
fn shorten(index: &Index<'_>, mut cycle: Vec<Edge>) -> Vec<Edge> {
    merge(&mut cycle, &[Reason::Replaces]);
    merge(&mut cycle, &[Reason::IsReplaced, Reason::IsJoined]);
    let has_time = cycle.iter().any(|edge| edge.reason == Reason::Time);
    let is_plain = !has_time && cycle.len() <= PLAIN_MAX;
    if is_plain || cycle.len() > SHORTENED_MAX {
        return cycle;
    }
    while let Some((from, skipped)) = shortcut(index, &cycle) {
        cycle.rotate_left(from);
        let to = cycle[skipped].from;
        let edge = Edge { from: cycle[0].from, to, reason: Reason::Time, key: 0, state: 0 };
        cycle.splice(0..skipped, [edge]);
    }
    cycle
}

/// Merges each edge of the given types with a following edge that leads to a later writer of the
/// same key.
fn merge(cycle: &mut Vec<Edge>, reasons: &[Reason]) {
    let mut at = 0;
    while at < cycle.len() && cycle.len() > 2 {
        let next = (at + 1) % cycle.len();
        let (edge, later) = (cycle[at], cycle[next]);
        let is_same = later.reason == Reason::Replaces && later.key == edge.key;
        if is_same && reasons.contains(&edge.reason) {
            cycle[at] = Edge { to: later.to, state: later.state, ..edge };
            cycle.remove(next);
            at -= usize::from(next < at);
        } else {
            at += 1;
        }
    }
}

/// Returns the start and length of the longest segment that one real-time edge can replace.
fn shortcut(index: &Index<'_>, cycle: &[Edge]) -> Option<(usize, usize)> {
    let transaction = |at: usize| index.transaction(cycle[at % cycle.len()].from as usize);
    for skipped in (2..cycle.len()).rev() {
        let is_shortcut = |from: &usize| transaction(*from).is_before(transaction(from + skipped));
        if let Some(from) = (0..cycle.len()).find(is_shortcut) {
            return Some((from, skipped));
        }
    }
    None
}

fn violation(index: &Index<'_>, timelines: &[Timeline<'_>], cycle: &[Edge]) -> Violation {
    let transactions: Vec<usize> = cycle.iter().map(|edge| edge.from as usize).collect();
    let names: Vec<String> = transactions.iter().map(|transaction| name(*transaction)).collect();
    let mut text = format!("each before the next: {}, {}", names.join(", "), names[0]);
    text.push_str(&list(index, &transactions));
    for edge in cycle {
        let (from, to) = (name(edge.from as usize), name(edge.to as usize));
        let reason = explain(index, timelines, edge);
        text.push_str(&format!("\n  {from} before {to}: {reason}"));
    }
    Violation { kind: kind(cycle), transactions, text }
}

/// Classifies a cycle by its edge types.
fn kind(cycle: &[Edge]) -> Kind {
    let count = |reason: Reason| cycle.iter().filter(|edge| edge.reason == reason).count();
    let is_anti = |edge: &Edge| matches!(edge.reason, Reason::IsReplaced | Reason::IsJoined);
    let antis = cycle.iter().filter(|edge| is_anti(edge)).count();
    let one_key = cycle.iter().all(|edge| edge.key == cycle[0].key);
    let mut pairs = cycle.iter().zip(cycle.iter().cycle().skip(1));
    let adjacent = pairs.any(|(a, b)| is_anti(a) && is_anti(b));
    match (count(Reason::Time), antis) {
        (1.., 0) if count(Reason::Reads) > 0 => Kind::FutureRead,
        (1.., 0) => Kind::WriteOrder,
        (1.., _) => Kind::StaleRead,
        (0, _) if count(Reason::IsJoined) > 0 => Kind::Phantom,
        (0, 0) if count(Reason::Reads) > 0 => Kind::CircularReads,
        (0, 0) => Kind::WriteCycle,
        (0, 1) if one_key && count(Reason::Reads) == 0 => Kind::LostUpdate,
        (0, 1) => Kind::ReadSkew,
        (0, _) if adjacent => Kind::WriteSkew,
        (0, _) => Kind::LongFork,
    }
}

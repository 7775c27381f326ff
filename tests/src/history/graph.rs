//! A directed graph whose edges are labeled with dependency types. Finds strongly connected
//! components and shortest cycles.
//!
//! All algorithms are iterative, so a history of 100,000 transactions cannot overflow the stack.

use std::collections::VecDeque;

use crate::history::edges::{Edge, Reason};

/// Maximum number of edges examined when searching a strongly connected component for its shortest
/// cycle. Examining this many takes about 100 ms.
const SEARCH_EDGES_MAX: usize = 5_000_000;

/// A dependency graph. Nodes numbered below `transactions` represent transactions; the rest
/// represent points in time.
pub struct Graph {
    nodes: usize,
    transactions: usize,
    /// The offset of each node's first edge, followed by the total number of edges.
    first_edge: Vec<u32>,
    edges: Vec<Edge>,
}

/// The edge types to follow, as a bitmask of [`Reason`].
#[derive(Clone, Copy)]
pub struct Level(u8);

impl Level {
    /// Selects the given edge types.
    pub fn of(reasons: &[Reason]) -> Level {
        Level(reasons.iter().map(|reason| *reason as u8).sum())
    }

    fn has(self, edge: &Edge) -> bool {
        self.0 & edge.reason as u8 != 0
    }
}

/// Per-node state for Tarjan's algorithm.
#[derive(Clone, Copy)]
struct Mark {
    index: u32,
    low: u32,
    is_on_stack: bool,
}

const UNSEEN: u32 = u32::MAX;

/// Per-node state for the cycle search.
#[derive(Clone, Copy)]
struct Visit {
    /// The start node of the search that last visited this node.
    search: u32,
    distance: u32,
    /// The edge through which this node was reached.
    by: u32,
}

impl Graph {
    /// Builds the graph, sorting the edges by source node.
    pub fn new(nodes: usize, transactions: usize, all: &[Edge]) -> Graph {
        let mut first_edge = vec![0u32; nodes + 1];
        for edge in all {
            first_edge[edge.from as usize + 1] += 1;
        }
        for node in 0..nodes {
            first_edge[node + 1] += first_edge[node];
        }
        let mut next = first_edge.clone();
        let mut edges = all.to_vec();
        for edge in all {
            edges[next[edge.from as usize] as usize] = *edge;
            next[edge.from as usize] += 1;
        }
        Graph { nodes, transactions, first_edge, edges }
    }

    fn is_timestamp(&self, node: u32) -> bool {
        node as usize >= self.transactions
    }

    /// Returns the strongly connected components with more than one node (iterative Tarjan's
    /// algorithm).
    pub fn components(&self, level: Level) -> Vec<Vec<u32>> {
        let mut marks = vec![Mark { index: UNSEEN, low: 0, is_on_stack: false }; self.nodes];
        let (mut found, mut stack, mut calls, mut count) = (vec![], vec![], vec![], 0);
        for root in 0..self.nodes as u32 {
            if marks[root as usize].index != UNSEEN {
                continue;
            }
            calls.push((root, self.first_edge[root as usize]));
            while let Some((node, next)) = calls.last_mut() {
                let (at, end) = (*node as usize, self.first_edge[*node as usize + 1]);
                if marks[at].index == UNSEEN {
                    marks[at] = Mark { index: count, low: count, is_on_stack: true };
                    stack.push(*node);
                    count += 1;
                }
                if *next < end {
                    let edge = &self.edges[*next as usize];
                    *next += 1;
                    if level.has(edge) {
                        let to = marks[edge.to as usize];
                        if to.index == UNSEEN {
                            calls.push((edge.to, self.first_edge[edge.to as usize]));
                        } else if to.is_on_stack {
                            marks[at].low = marks[at].low.min(to.index);
                        }
                    }
                    continue;
                }
                calls.pop();
                let mark = marks[at];
                if let Some((parent, _)) = calls.last() {
                    let parent = &mut marks[*parent as usize];
                    parent.low = parent.low.min(mark.low);
                }
                if mark.low == mark.index {
                    let first = stack.iter().rposition(|other| *other as usize == at);
                    let component = stack.split_off(first.unwrap_or(0));
                    component.iter().for_each(|node| marks[*node as usize].is_on_stack = false);
                    if component.len() > 1 {
                        found.push(component);
                    }
                }
            }
        }
        found
    }

    /// Returns the shortest cycle found in a strongly connected component within the search budget.
    pub fn shortest_cycle(&self, component: &[u32], level: Level) -> Vec<Edge> {
        let none = Visit { search: UNSEEN, distance: 0, by: 0 };
        let mut visits = vec![none; self.nodes];
        let mut inside = vec![false; self.nodes];
        component.iter().for_each(|node| inside[*node as usize] = true);
        let (mut best, mut length, mut work) = (vec![], u32::MAX, 0);
        for start in component.iter().filter(|node| !self.is_timestamp(**node)) {
            if let Some((by, found)) =
                self.search(*start, level, &inside, &mut visits, length, &mut work)
            {
                length = found;
                best = self.trace(*start, by, &visits);
            }
            if work > SEARCH_EDGES_MAX || length <= 2 {
                break;
            }
        }
        best
    }

    /// Returns the last edge and length of the shortest cycle through a node, if that cycle is
    /// shorter than `limit`. Edges out of time nodes cost nothing, so any real-time path counts as
    /// one edge.
    fn search(
        &self,
        start: u32,
        level: Level,
        inside: &[bool],
        visits: &mut [Visit],
        limit: u32,
        work: &mut usize,
    ) -> Option<(u32, u32)> {
        let (mut best, mut limit) = (None, limit);
        let mut queue = VecDeque::from([(start, 0)]);
        visits[start as usize] = Visit { search: start, distance: 0, by: 0 };
        while let Some((node, distance)) = queue.pop_front() {
            let cost = u32::from(!self.is_timestamp(node));
            if distance + cost >= limit {
                break;
            }
            if distance > visits[node as usize].distance {
                continue;
            }
            let range = self.first_edge[node as usize]..self.first_edge[node as usize + 1];
            *work += range.len();
            for at in range {
                let edge = &self.edges[at as usize];
                if !level.has(edge) || !inside[edge.to as usize] {
                    continue;
                }
                let length = distance + cost;
                if edge.to == start {
                    if length < limit {
                        (best, limit) = (Some((at, length)), length);
                    }
                    continue;
                }
                let visit = &mut visits[edge.to as usize];
                if visit.search != start || length < visit.distance {
                    *visit = Visit { search: start, distance: length, by: at };
                    let entry = (edge.to, length);
                    if cost == 0 { queue.push_front(entry) } else { queue.push_back(entry) }
                }
            }
        }
        best
    }

    /// Reconstructs the cycle that a search found, omitting time nodes.
    fn trace(&self, start: u32, last: u32, visits: &[Visit]) -> Vec<Edge> {
        let mut edges = vec![self.edges[last as usize]];
        let mut node = edges[0].from;
        while node != start {
            let edge = self.edges[visits[node as usize].by as usize];
            edges.push(edge);
            node = edge.from;
        }
        edges.reverse();
        let mut cycle: Vec<Edge> = vec![];
        for edge in edges {
            match cycle.last_mut() {
                Some(open) if self.is_timestamp(open.to) => open.to = edge.to,
                _ => cycle.push(edge),
            }
        }
        cycle
    }
}

//! Balances shard leadership across nodes.
//!
//! ```text
//! leaders   n1 4   n2 2   n3 0      n1 transfers one to n3: the counts differ by two or more
//!           n1 3   n2 2   n3 1      n1 transfers one to n3
//!           n1 2   n2 2   n3 2      no counts differ by two: done
//! ```
//!
//! Each node uses its local replicas to estimate how many shards each node leads, and asks the
//! candidates for their actual counts before a transfer. No coordinator is needed: stale
//! information causes at worst one extra transfer, which the next check reverses. The process
//! converges because every transfer between nodes whose counts differ by two or more reduces the
//! imbalance.
//!
//! Preferred leader zones take precedence. A leader transfers to a more preferred zone regardless
//! of the counts, once the target has responded for [`PREFERRED_LEADER_WAIT`], and never transfers
//! to a less preferred one.
//!
//! Guarantees at most one transfer at a time, at least [`BALANCING_PAUSE`] apart, never during a
//! membership change, and never to an unresponsive or lagging node. After a failed transfer, the
//! node pauses while Raft holds an election. Out of scope: balancing by load. All shards have equal
//! weight.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;
use std::time::Duration;

use aspen_core::ids::{NodeId, ShardId};
use tokio::time::Instant;

use crate::limits::HANDOVER_WAIT;
use crate::replication::LocalNode;

/// How often a node compares the number of shards that it leads with its peers' counts. After a
/// node rejoins, leadership stays unbalanced for about this long. A check takes microseconds.
const BALANCING_INTERVAL: Duration = Duration::from_secs(1);

/// Pause between a node's leadership transfers. At this rate, rebalancing 256 shards from one node
/// across three nodes takes 40 s, and clients rarely encounter a shard without a leader.
const BALANCING_PAUSE: Duration = Duration::from_millis(200);

/// Pause after a failed leadership transfer. It is long enough for any election triggered by the
/// transfer to finish.
const BALANCING_BACKOFF: Duration = Duration::from_secs(10);

/// How long a node in a preferred leader zone must respond to a shard's leader before it takes
/// over. This limits how often a node that keeps failing can interrupt the shard.
const PREFERRED_LEADER_WAIT: Duration = Duration::from_secs(10);

/// For each shard that this node leads, the time since which each member has been responding.
type Responding = BTreeMap<(ShardId, NodeId), Instant>;

/// Balances leadership until the node is dropped.
pub async fn balance_leaders(node: Weak<LocalNode>) {
    let mut pause = BALANCING_INTERVAL;
    let mut responding = Responding::new();
    loop {
        tokio::time::sleep(pause).await;
        let Some(node) = node.upgrade() else { return };
        let led = node.replicas().filter(|replica| replica.leader() == Some(node.id()));
        let in_contact =
            led.flat_map(|led| led.responsive_members().into_iter().map(move |id| (led.id, id)));
        let since =
            |member| (member, responding.get(&member).copied().unwrap_or_else(Instant::now));
        responding = in_contact.map(since).collect();
        pause = transfer_one(&node, &responding).await;
    }
}

/// Transfers leadership of one shard if that improves the balance. Returns the delay until the next
/// check.
async fn transfer_one(node: &LocalNode, responding: &Responding) -> Duration {
    let mut leads: BTreeMap<NodeId, usize> = BTreeMap::new();
    let replicas = || node.replicas().filter(|replica| node.router().has(replica.id));
    for leader in replicas().filter_map(|replica| replica.leader()) {
        *leads.entry(leader).or_default() += 1;
    }
    let led = replicas().filter(|replica| replica.leader() == Some(node.id()));
    let offers = led.flat_map(|led| led.successors().into_iter().map(move |to| (led.id, to)));
    let map = node.map();
    let rank = |id: NodeId| map.placement.leader_rank(id);
    let is_eligible = |offer @ (shard, to): &(ShardId, NodeId)| {
        let stays = map.placement.replicas(*shard).is_some_and(|it| it.target.contains(to));
        let is_stable =
            responding.get(offer).is_some_and(|it| it.elapsed() >= PREFERRED_LEADER_WAIT);
        stays && (is_stable || rank(*to) == rank(node.id()))
    };
    let offers: Vec<(ShardId, NodeId)> = offers.filter(is_eligible).collect();
    if choose(node.id(), &leads, rank, offers.iter().copied()).is_none() {
        return BALANCING_INTERVAL;
    }
    // Query the peers, since they may lead shards that have no local replica.
    for to in offers.iter().map(|(_, to)| *to).collect::<BTreeSet<_>>() {
        let Some(address) = map.placement.address(to) else { continue };
        let asked = node.opener().net(ShardId::SYSTEM).peer(address).lead_count().await;
        let Some(count) = asked else { return BALANCING_INTERVAL };
        leads.insert(to, count);
    }
    let chosen = choose(node.id(), &leads, rank, offers.into_iter());
    let Some((shard, to)) = chosen else { return BALANCING_INTERVAL };
    let Some(replica) = node.replica(shard) else { return BALANCING_INTERVAL };
    if !replica.can_take_over(to).await {
        return BALANCING_INTERVAL;
    }
    if replica.transfer_leadership(to, HANDOVER_WAIT).await {
        BALANCING_PAUSE
    } else {
        BALANCING_BACKOFF
    }
}

/// Chooses the transfer whose target has the best `rank` and leads the fewest shards. A target of
/// this node's rank must lead at least two fewer shards than this node.
fn choose(
    me: NodeId,
    leads: &BTreeMap<NodeId, usize>,
    rank: impl Fn(NodeId) -> usize,
    offers: impl Iterator<Item = (ShardId, NodeId)>,
) -> Option<(ShardId, NodeId)> {
    let leads = |node: &NodeId| leads.get(node).copied().unwrap_or(0);
    let better = offers.filter(|(_, to)| match rank(*to).cmp(&rank(me)) {
        Ordering::Less => true,
        Ordering::Equal => leads(to) + 2 <= leads(&me),
        Ordering::Greater => false,
    });
    better.min_by_key(|(shard, to)| (rank(*to), leads(to), *to, *shard))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs balancing on nodes 1 to n, starting from the given leader counts, until no more
    /// transfers occur. Every node is a voter in every shard.
    fn settle(mut leads: Vec<usize>) -> (Vec<usize>, usize) {
        let mut given = 0;
        loop {
            let known = (1..).map(NodeId::new).zip(leads.iter().copied()).collect();
            let shards = |node: usize| (0..leads[node] as u16).map(ShardId::new);
            // All nodes decide simultaneously, so none sees the others' pending transfers.
            let gives: Vec<_> = (0..leads.len())
                .filter_map(|me| {
                    let others = (0..leads.len()).filter(|other| *other != me);
                    let others: Vec<_> = others.map(|at| NodeId::new(at as u64 + 1)).collect();
                    let offer = |shard| others.iter().map(move |to| (shard, *to));
                    let (_, to) = choose(
                        NodeId::new(me as u64 + 1),
                        &known,
                        |_| 0,
                        shards(me).flat_map(offer),
                    )?;
                    Some((me, to.get() as usize - 1))
                })
                .collect();
            if gives.is_empty() {
                return (leads, given);
            }
            for (from, to) in gives {
                (leads[from], leads[to], given) = (leads[from] - 1, leads[to] + 1, given + 1);
            }
            assert!(given < 1000, "it never ends: {leads:?}");
        }
    }

    #[test]
    fn leader_distribution_converges_and_stays_balanced() {
        let check = |before: &[usize], most: usize| {
            let (after, given) = settle(before.to_vec());
            let low = after.iter().min().unwrap();
            let high = after.iter().max().unwrap();
            assert!(high - low <= 1 && given <= most, "{before:?}: {after:?} after {given}");
        };
        check(&[6, 0, 0], 4);
        check(&[3, 3, 0], 2);
        check(&[2, 2, 2], 0);
        check(&[1, 0, 0], 0);
        check(&[256, 0, 0], 171);
        check(&[128, 128, 0], 90);
        check(&[2, 2, 2, 2, 0], 6);
        check(&[3, 3, 3, 0, 0], 9);
        check(&[5, 0, 9, 1, 1], 16);
    }

    #[test]
    fn preferred_zones_take_precedence_over_even_counts() {
        let ([n1, n2, n3], shard) = ([1, 2, 3].map(NodeId::new), ShardId::new(0));
        let leads = BTreeMap::from([(n1, 7), (n3, 1)]);
        let rank = |id: NodeId| id.get() as usize;
        let chosen = |me, to: &[NodeId]| choose(me, &leads, rank, to.iter().map(|to| (shard, *to)));
        assert_eq!(chosen(n3, &[n2, n1]), Some((shard, n1)));
        assert_eq!(chosen(n3, &[n2]), Some((shard, n2)));
        assert_eq!(chosen(n1, &[n2, n3]), None);
    }

    #[test]
    fn leadership_moves_to_the_least_loaded_eligible_node() {
        let me = NodeId::new(1);
        let n2 = NodeId::new(2);
        let n3 = NodeId::new(3);
        let leads = BTreeMap::from([(me, 4), (n2, 1)]);
        let s0 = ShardId::new(0);
        let s1 = ShardId::new(1);
        let check = |offers: &[(ShardId, NodeId)], want| {
            assert_eq!(choose(me, &leads, |_| 0, offers.iter().copied()), want);
        };
        check(&[(s0, n2), (s1, n3)], Some((s1, n3)));
        check(&[(s1, n2), (s0, n2)], Some((s0, n2)));
        check(&[], None);
        let even = BTreeMap::from([(me, 2), (n2, 1)]);
        assert_eq!(choose(me, &even, |_| 0, [(s0, n2)].into_iter()), None);
    }
}

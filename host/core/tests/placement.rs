//! The placement map is balanced at bootstrap and after each change, preserves quorums, and has
//! unique ids. Groups tolerate the loss of a zone whenever the nodes allow it.

use std::collections::{BTreeMap, BTreeSet};

use aspen_core::ids::{LayoutId, Name, NodeId, ShardId};
use aspen_core::placement::{
    Placement, PlacementChange, PlacementError, ReshardPhase, ShardLayout,
};
use proptest::prelude::*;

fn id(node: u64) -> NodeId {
    NodeId::new(node)
}

fn address(node: u64) -> String {
    format!("{node:064x}@127.0.0.1:{}", 4000 + node)
}

fn cluster(nodes: u64, shards: u16, factor: u8) -> Placement {
    let nodes = (1..=nodes).map(|node| (id(node), address(node)));
    Placement::initial(nodes, shards, factor).unwrap()
}

fn all(placement: &Placement) -> BTreeSet<NodeId> {
    placement.nodes.keys().copied().collect()
}

/// Simulates every shard's leader moving its replicas to the target placement.
fn arrive(placement: &mut Placement) {
    for shard in 0..placement.shards.len() {
        let target: BTreeSet<_> = placement.shards[shard].target.iter().copied().collect();
        placement.arrived(ShardId::new(shard as u16), &target);
    }
    placement.remove_drained();
    placement.assert_valid();
}

fn spread(counts: &BTreeMap<NodeId, usize>) -> usize {
    counts.values().max().unwrap() - counts.values().min().unwrap()
}

#[test]
fn removal_that_lowers_the_fault_tolerance_needs_force() {
    let node = |id| (NodeId::new(id), format!("{}@127.0.0.1:{id}", format!("{id:02}").repeat(32)));
    let mut placement = Placement::initial((1..=5).map(node), 4, 3).unwrap();
    let alive = (1..=4).map(NodeId::new).collect();
    let remove = |node, force| PlacementChange::RemoveNode { node: NodeId::new(node), force };
    let refused = placement.change(&remove(1, false), &alive).unwrap_err().to_string();
    assert!(refused.starts_with("n1 is healthy but n5 is unreachable"), "{refused}");
    placement.clone().change(&remove(5, false), &alive).unwrap();
    placement.change(&remove(1, true), &alive).unwrap();

    let mut three = Placement::initial((1..=3).map(node), 4, 3).unwrap();
    let refused = three.change(&remove(1, false), &alive).unwrap_err().to_string();
    assert!(refused.contains("replica count to 2"), "{refused}");
}

fn remove(node: u64, force: bool) -> PlacementChange {
    PlacementChange::RemoveNode { node: id(node), force }
}

fn alive(nodes: &[u64]) -> BTreeSet<NodeId> {
    nodes.iter().copied().map(id).collect()
}

/// Returns three nodes with three replicas, of which n3 is being replaced by n4.
fn replacing() -> Placement {
    let mut placement = cluster(3, 4, 3);
    for change in [PlacementChange::AddNode { address: address(4) }, remove(3, false)] {
        placement.change(&change, &all(&placement)).unwrap();
    }
    placement
}

/// Returns the nodes that remain after the lost nodes have been removed in turn.
fn members_after(mut placement: Placement, lost: &[u64], force: bool) -> BTreeSet<NodeId> {
    for node in lost {
        let running = &all(&placement) - &alive(lost);
        placement.change(&remove(*node, force), &running).unwrap();
    }
    arrive(&mut placement);
    all(&placement)
}

#[test]
fn removing_the_failed_replacement_of_a_healthy_node_cancels_the_replacement() {
    assert_eq!(members_after(replacing(), &[4], false), alive(&[1, 2, 3]));
    assert_eq!(members_after(replacing(), &[4], true), alive(&[1, 2]));
    assert_eq!(members_after(replacing(), &[4, 3], false), alive(&[1, 2]));

    // The loss of a third node also makes n3 necessary.
    assert_eq!(members_after(replacing(), &[1], false), alive(&[2, 3, 4]));
    assert_eq!(members_after(replacing(), &[1, 4], false), alive(&[2, 3]));
    assert_eq!(members_after(replacing(), &[4, 1], true), alive(&[2, 3]));

    let mut placement = replacing();
    placement.change(&PlacementChange::AddNode { address: address(5) }, &alive(&[])).unwrap();
    assert_eq!(members_after(placement, &[4], false), alive(&[1, 2, 5]));
}

#[test]
fn raise_of_the_replica_count_survives_the_loss_of_every_destination() {
    let mut placement = cluster(7, 1, 1);
    placement
        .change(&PlacementChange::Factor { factor: 5, force: false }, &all(&placement))
        .unwrap();
    assert_eq!(members_after(placement, &[2, 3, 4, 5], false), alive(&[1, 6, 7]));
}

#[test]
fn destination_that_may_be_a_voter_is_not_dropped() {
    let shard = ShardId::new(0);
    let mut placement = cluster(3, 1, 1);
    let move_to_n2 = PlacementChange::Move { shard, from: None, to: id(2) };
    placement.change(&move_to_n2, &all(&placement)).unwrap();
    assert_eq!(placement.groups_to_probe(id(2), false, &alive(&[1, 3])), [shard]);
    let refused = placement.change_probed(&remove(2, true), &alive(&[1, 3]), &[shard].into());
    assert_eq!(refused, Err(PlacementError::MayBeVoter { node: id(2), shard }));

    placement.change(&remove(2, false), &all(&placement)).unwrap();
    assert!(!placement.remove_drained() && placement.hosts(id(2), shard));
    arrive(&mut placement);
    assert!(placement.has_removed(id(2)));
}

#[test]
fn lost_destination_that_never_voted_does_not_block_the_removal_of_the_next() {
    let shard = ShardId::new(0);
    let mut placement = cluster(7, 1, 1);
    for node in [1, 2] {
        placement.change(&remove(node, false), &all(&placement)).unwrap();
    }
    assert_eq!(placement.shards[0].now, [id(1), id(2)]);
    assert_eq!(placement.shards[0].target, [id(3)]);

    // Only the group knows whether n2 became a voter.
    let running = alive(&[1, 4, 5, 6, 7]);
    assert_eq!(placement.groups_to_probe(id(3), false, &running), [shard]);
    let refused = placement.change_probed(&remove(3, false), &running, &[shard].into());
    assert!(matches!(refused, Err(PlacementError::NoMajority { .. })), "{refused:?}");
    assert_eq!(members_after(placement, &[2, 3], false), alive(&[4, 5, 6, 7]));
}

const S1: ShardId = ShardId::new(1);

fn reshard(placement: &mut Placement, shards: u16) {
    placement.change(&PlacementChange::Reshard { shards }, &all(placement)).unwrap();
}

/// Returns a cluster whose s1 is outside the layout, and shares as few nodes with s0 as possible.
fn shrunk(nodes: u64, factor: u8) -> Placement {
    let mut placement = cluster(nodes, 2, factor);
    reshard(&mut placement, 1);
    let job = placement.reshard.as_mut().unwrap();
    job.phase = ReshardPhase::Done;
    placement.layouts.push(ShardLayout { router: job.change.to, ..ShardLayout::default() });
    placement
}

#[test]
fn shard_outside_the_layout_gets_a_new_group_if_it_has_lost_its_quorum() {
    for (nodes, factor, lost) in [(3, 1, &[2][..]), (5, 3, &[4, 5][..]), (8, 5, &[6, 7, 8][..])] {
        let before = shrunk(nodes, factor);
        let running = &all(&before) - &alive(lost);
        let mut placement = before.clone();
        placement.change(&PlacementChange::Rebalance, &running).unwrap();
        placement.change(&PlacementChange::Factor { factor: 1, force: true }, &running).unwrap();
        assert_eq!(placement.shards[1], before.shards[1], "no change waits for it");

        placement = before.clone();
        for node in lost {
            placement.change(&remove(*node, false), &running).unwrap();
        }
        placement.assert_follows(&before);
        placement.remove_drained();
        assert!(placement.is_settled());
        assert_eq!(all(&placement), running);
        assert_eq!(placement.shards[1].now.len(), usize::from(factor));
        assert_eq!(placement.generation(S1), LayoutId::new(2));

        reshard(&mut placement, 2);
        assert_eq!(placement.reshard.unwrap().change.to.layout(), LayoutId::new(3));
    }
}

#[test]
fn group_is_kept_if_it_has_a_quorum_or_keys() {
    let mut placement = shrunk(5, 3);
    placement.change(&remove(5, true), &alive(&[1, 2, 3, 4])).unwrap();
    assert_eq!(placement.generation(S1), LayoutId::FIRST);

    let refused = cluster(3, 2, 1).change(&remove(2, true), &alive(&[1, 3]));
    assert!(matches!(refused, Err(PlacementError::NoMajority { .. })), "{refused:?}");
}

#[test]
fn group_that_stalls_in_a_move_is_replaced() {
    let mut placement = shrunk(3, 1);
    placement.change(&remove(2, false), &all(&placement)).unwrap();
    assert_eq!(placement.shards[1].target, [id(3)]);

    let mut lost_source = placement.clone();
    lost_source.change(&remove(2, false), &alive(&[1, 3])).unwrap();
    assert_eq!(lost_source.shards[1].now, [id(3)]);

    // The destination was lost after it had become a voter.
    placement.change_probed(&remove(3, false), &alive(&[1, 2]), &[S1].into()).unwrap();
    assert_eq!(placement.shards[1].now, [id(1)]);
}

#[test]
fn replacing_the_group_of_a_target_cancels_the_growth() {
    let mut placement = cluster(3, 1, 1);
    reshard(&mut placement, 2);
    placement.change(&remove(2, false), &alive(&[1, 3])).unwrap();
    assert_eq!(placement.reshard.unwrap().phase, ReshardPhase::Canceling);
}

#[test]
fn bootstrap_spreads_replicas_evenly() {
    for (nodes, factor) in [(1, 1), (1, 3), (2, 3), (3, 3), (4, 3), (5, 3), (5, 5), (7, 3), (16, 5)]
    {
        for shards in [1, 2, 8, 13, 256] {
            let placement = cluster(nodes, shards, factor);
            let each = usize::from(factor).min(nodes as usize);
            for replicas in &placement.shards {
                let on: BTreeSet<_> = replicas.now.iter().collect();
                assert_eq!((on.len(), replicas.is_settled()), (each, true));
                assert!(replicas.now.is_sorted());
            }
            let counts = placement.counts();
            assert!(spread(&counts) <= 1, "{nodes} nodes, {shards} shards: {counts:?}");
        }
    }
}

#[test]
fn replication_factor_is_one_three_or_five() {
    for factor in [0, 2, 4, 6] {
        let refused = Placement::initial([(id(1), address(1))], 8, factor).unwrap_err();
        assert_eq!(refused, PlacementError::Factor { factor });
    }
}

#[test]
fn joining_nodes_get_replicas_up_to_the_replication_factor() {
    let mut placement = cluster(1, 4, 3);
    for node in 2..=4 {
        let alive = all(&placement);
        let add = PlacementChange::AddNode { address: address(node) };
        assert_eq!(placement.change(&add, &alive), Ok(Some(id(node))));
        let before = placement.clone();
        assert_eq!(placement.change(&add, &alive), Ok(Some(id(node))), "retried");
        assert_eq!(placement, before);
        arrive(&mut placement);
    }
    let counts = placement.counts();
    assert_eq!(counts.into_values().collect::<Vec<_>>(), [4, 4, 4, 0]);
    let alive = all(&placement);
    placement.change(&PlacementChange::Rebalance, &alive).unwrap();
    assert!(!placement.is_settled());
    arrive(&mut placement);
    assert_eq!(placement.counts().into_values().collect::<Vec<_>>(), [3, 3, 3, 3]);
}

#[test]
fn interrupted_join_may_resume_at_another_address() {
    let mut placement = cluster(1, 4, 3);
    let alive = all(&placement);
    let elsewhere = address(2).replace("4002", "4999");
    for address in [address(2), elsewhere.clone()] {
        let add = PlacementChange::AddNode { address: address.clone() };
        assert_eq!(placement.change(&add, &alive), Ok(Some(id(2))));
        assert_eq!(placement.address(id(2)), Some(&*address));
    }
    arrive(&mut placement);
    let again = PlacementChange::AddNode { address: address(2) };
    let refused = placement.change(&again, &alive).unwrap_err();
    assert_eq!(refused, PlacementError::KnownKey { node: id(2), address: elsewhere });
}

#[test]
fn ids_are_never_reused() {
    let mut placement = cluster(3, 8, 3);
    let alive = all(&placement);
    placement.change(&PlacementChange::RemoveNode { node: id(3), force: true }, &alive).unwrap();
    let same_key = PlacementChange::AddNode { address: address(3) };
    let leaving = placement.change(&same_key, &alive).unwrap_err();
    assert_eq!(leaving, PlacementError::KnownKey { node: id(3), address: address(3) });
    arrive(&mut placement);
    assert_eq!(placement.change(&same_key, &alive), Ok(Some(id(4))));
}

#[test]
fn invalid_changes_are_rejected_without_effect() {
    let mut placement = cluster(4, 8, 3);
    let alive = all(&placement);
    let (s0, s9) = (ShardId::new(0), ShardId::new(9));
    let to = |shard, from: Option<u64>, to| PlacementChange::Move {
        shard,
        from: from.map(id),
        to: id(to),
    };
    let add = |address: &str| PlacementChange::AddNode { address: address.into() };
    let elsewhere = address(2).replace("4002", "4999");
    // s0 is on n1, n2 and n3.
    for (change, error) in [
        (to(s0, Some(2), 1), "s0 already has a replica on n1"),
        (to(s0, Some(5), 4), "s0 has no replica on n5"),
        (to(s9, None, 4), "shard s9"),
        (to(s0, None, 7), "node n7"),
        (PlacementChange::RemoveNode { node: id(9), force: true }, "node n9"),
        (add("nonsense"), "\"nonsense\" is not a node address (hex@host:port)"),
        (
            add(&elsewhere),
            &format!(
                "public key already belongs to node n2 at {}; remove that node first",
                address(2)
            ),
        ),
    ] {
        let before = placement.clone();
        let refused = placement.change(&change, &alive).map_err(|error| error.to_string());
        assert_eq!(refused, Err(error.to_string()), "{change:?}");
        assert_eq!(placement, before);
    }
    let mut full = cluster(16, 8, 3);
    let alive = all(&full);
    assert!(full.change(&add(&address(17)), &alive).is_ok(), "a replacement can join");
    let add = add(&address(18));
    assert_eq!(full.change(&add, &alive), Err(PlacementError::Full));
}

#[test]
fn removal_without_majority_is_refused_with_its_reason() {
    let mut placement = cluster(3, 8, 3);
    let alive = BTreeSet::from([id(2), id(3)]);
    let refused =
        placement.change(&PlacementChange::RemoveNode { node: id(2), force: true }, &alive);
    let text = "removing n2 would leave 1 of 2 replicas of s0 reachable: no quorum";
    assert_eq!(refused.unwrap_err().to_string(), text);
    // The unreachable node can be removed.
    placement.change(&PlacementChange::RemoveNode { node: id(1), force: true }, &alive).unwrap();
    let mut one = cluster(1, 8, 1);
    let refused = one.change(&PlacementChange::RemoveNode { node: id(1), force: true }, &all(&one));
    assert_eq!(refused, Err(PlacementError::OnlyNode { node: id(1) }));
}

#[test]
fn shard_has_at_most_one_move_in_flight() {
    let mut placement = cluster(5, 1, 3);
    let (alive, shard) = (all(&placement), ShardId::new(0));
    let to = |to| PlacementChange::Move { shard, from: None, to: id(to) };
    placement.change(&to(4), &alive).unwrap();
    let started = placement.clone();
    placement.change(&to(4), &alive).unwrap();
    assert_eq!(placement, started, "retried");
    assert_eq!(placement.shards[0].target, [id(1), id(2), id(4)]);
    let other = placement.change(&to(5), &alive);
    assert_eq!(other, Err(PlacementError::MoveInProgress { shard }));
    arrive(&mut placement);
    placement.change(&to(5), &alive).unwrap();
    assert_eq!(placement.shards[0].changes, 1);
}

#[derive(Clone, Debug)]
enum Step {
    Add,
    Remove(u64),
    Move(u16, u64),
    Rebalance,
    Arrive,
    Down(u64),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => Just(Step::Add),
        3 => (1..12u64).prop_map(Step::Remove),
        3 => (0..8u16, 1..12u64).prop_map(|(shard, to)| Step::Move(shard, to)),
        2 => Just(Step::Rebalance),
        3 => Just(Step::Arrive),
        1 => (1..12u64).prop_map(Step::Down),
    ]
}

#[test]
fn rebalance_restores_a_missing_replica() {
    let mut placement = cluster(3, 2, 3);
    let add = PlacementChange::AddNode { address: address(4) };
    placement.change(&add, &all(&placement)).unwrap();
    let alive: BTreeSet<NodeId> = (1..=3).map(id).collect();
    placement.change(&PlacementChange::RemoveNode { node: id(3), force: true }, &alive).unwrap();
    arrive(&mut placement);
    assert!(placement.shards.iter().all(|shard| shard.now == [id(1), id(2)]));
    let everybody = all(&placement);
    placement.change(&PlacementChange::Rebalance, &everybody).unwrap();
    arrive(&mut placement);
    assert!(placement.shards.iter().all(|shard| shard.now == [id(1), id(2), id(4)]));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    /// After any sequence of changes, every shard's target consists of existing nodes and has a
    /// live quorum, departing nodes gain no replicas, ids increase, and a rebalance that nothing
    /// blocks evens out the replica counts.
    #[test]
    fn changes_preserve_the_map_invariants(
        nodes in 1..6u64, factor in prop::sample::select(vec![1u8, 3, 5]),
        steps in prop::collection::vec(step(), 0..24),
    ) {
        let mut placement = cluster(nodes, 8, factor);
        let mut down = BTreeSet::new();
        let mut highest = nodes;
        for step in steps {
            let alive: BTreeSet<_> = all(&placement).difference(&down).copied().collect();
            let before = placement.clone();
            let changed = match step {
                Step::Add => {
                    highest += 1;
                    let add = PlacementChange::AddNode { address: address(highest) };
                    let added = placement.change(&add, &alive);
                    match added {
                        Ok(node) => prop_assert!(node.unwrap() > before.last_node),
                        Err(_) => highest -= 1,
                    }
                    added.is_ok()
                }
                Step::Remove(node) => {
                    placement
                        .change(
                            &PlacementChange::RemoveNode { node: id(node), force: true },
                            &alive,
                        )
                        .is_ok()
                }
                Step::Move(shard, to) => {
                    let shard = ShardId::new(shard);
                    let change = PlacementChange::Move { shard, from: None, to: id(to) };
                    placement.change(&change, &alive).is_ok()
                }
                Step::Rebalance => {
                    placement.change(&PlacementChange::Rebalance, &alive).unwrap();
                    let idle =
                        |node: &NodeId| alive.contains(node) && !placement.nodes[node].leaves;
                    let mut counts = placement.counts();
                    counts.retain(|node, _| idle(node));
                    if before.is_settled() && down.is_empty() && !counts.is_empty() {
                        prop_assert!(spread(&counts) <= 1, "{counts:?}");
                    }
                    true
                }
                Step::Arrive => {
                    arrive(&mut placement);
                    true
                }
                // Shards without a quorum have no guarantees, so at most one node is down at a
                // time.
                Step::Down(node) => {
                    down = BTreeSet::from([id(node)]);
                    true
                }
            };
            prop_assert!(changed || placement == before);
            for replicas in &placement.shards {
                prop_assert!(!replicas.target.is_empty());
                prop_assert!(replicas.target.len() <= usize::from(factor));
                prop_assert!(replicas.target.is_sorted_by(|a, b| a < b));
                prop_assert!(replicas.all().iter().all(|node| placement.nodes.contains_key(node)));
            }
        }
    }
}

fn set_zone(placement: &mut Placement, node: NodeId, zone: u8) {
    if let Some(node) = placement.nodes.get_mut(&node) {
        node.zone = Some(Name::new(format!("z{zone}")).unwrap());
    }
}

/// Returns a settled cluster with one node for each element of `zones`.
fn zoned(zones: &[u8], factor: u8) -> Placement {
    let mut placement = cluster(zones.len() as u64, 8, factor);
    (1..).zip(zones).for_each(|(node, zone)| set_zone(&mut placement, id(node), *zone));
    placement.spread(&all(&placement));
    arrive(&mut placement);
    placement
}

fn survives(placement: &Placement, voters: &[NodeId]) -> bool {
    let left = |lost: &Vec<NodeId>| voters.iter().filter(|id| !lost.contains(id)).count();
    placement.zones().values().all(|lost| 2 * left(lost) > voters.len())
}

fn could_survive(placement: &Placement, voters: usize) -> bool {
    placement.zones().values().map(|it| it.len().min((voters - 1) / 2)).sum::<usize>() >= voters
}

#[test]
fn last_node_of_a_zone_keeps_its_replicas() {
    let mut placement = zoned(&[0, 1, 2, 0], 3);
    let (alive, shard, node) = (all(&placement), ShardId::new(0), id(3));
    let moved =
        placement.change(&PlacementChange::Move { shard, from: Some(node), to: id(4) }, &alive);
    assert_eq!(moved, Err(PlacementError::CrowdedZone { shard, from: node }));
    let remove = PlacementChange::RemoveNode { node, force: false };
    assert_eq!(
        placement.change(&remove, &alive),
        Err(PlacementError::NeededInZone { node, shard })
    );
    placement.change(&remove, &[1, 2, 4].map(id).into()).unwrap();
}

#[test]
fn replicas_spread_only_to_live_nodes_and_once_all_zones_are_known() {
    let mut placement = cluster(5, 1, 3);
    (1..).zip([0, 0, 1, 2]).for_each(|(node, zone)| set_zone(&mut placement, id(node), zone));
    assert!(!placement.spread(&all(&placement)));
    set_zone(&mut placement, id(5), 1);
    assert!(!placement.spread(&[1, 2, 3, 5].map(id).into()));
    assert!(placement.spread(&[1, 3, 4].map(id).into()));
    assert_eq!(placement.shards[0].target, [1, 3, 4].map(id));
}

#[test]
fn replication_factor_changes_keep_a_quorum() {
    let mut placement = cluster(5, 8, 5);
    let to = |factor| PlacementChange::Factor { factor, force: true };
    let down = Err(PlacementError::Unreachable { node: id(1) });
    assert_eq!(placement.change(&to(3), &[4, 5].map(id).into()), down);
    let alive = [2, 4, 5].map(id).into();
    placement.change(&to(3), &alive).unwrap();
    assert!(placement.shards.iter().all(|shard| shard.target == [2, 4, 5].map(id)));
    assert_eq!(placement.change(&to(3), &alive), Ok(None), "retried");
    let moving = Err(PlacementError::MoveInProgress { shard: ShardId::new(0) });
    assert_eq!(placement.change(&to(1), &alive), moving);
    arrive(&mut placement);
    assert_eq!(placement.change(&to(5), &alive), down);
    placement.change(&to(1), &alive).unwrap();
    assert_eq!(placement.counts().into_values().collect::<Vec<_>>(), [0, 3, 0, 3, 2]);
}

fn operator_change() -> impl Strategy<Value = PlacementChange> {
    let (node, shard) = (|| (1..10u64).prop_map(id), (0..8u16).prop_map(ShardId::new));
    prop_oneof![
        (20..99u64).prop_map(|node| PlacementChange::AddNode { address: address(node) }),
        node().prop_map(|node| PlacementChange::RemoveNode { node, force: true }),
        (shard, prop::option::of(node()), node())
            .prop_map(|(shard, from, to)| PlacementChange::Move { shard, from, to }),
        (0..3u8).prop_map(|half| PlacementChange::Factor { factor: 2 * half + 1, force: true }),
        Just(PlacementChange::Rebalance),
    ]
}

proptest! {
    /// Only a node that announces a zone makes spreading necessary. Every other change chooses the
    /// right nodes itself.
    #[test]
    fn shards_survive_the_loss_of_a_zone_whenever_possible(
        zones in prop::collection::vec(0..4u8, 1..9),
        steps in prop::collection::vec((operator_change(), 1..30u64, 0..4u8), 1..16),
    ) {
        let mut placement = zoned(&zones, 3);
        for (change, relocated, zone) in steps {
            let added = placement.change(&change, &all(&placement)).ok().flatten();
            arrive(&mut placement);
            if change == PlacementChange::Rebalance {
                for nodes in placement.zones().values() {
                    let mut counts = placement.counts();
                    counts.retain(|node, _| nodes.contains(node));
                    prop_assert!(spread(&counts) <= 1, "{counts:?}");
                }
            }
            let announcing = added.unwrap_or(id(relocated));
            if placement.nodes.contains_key(&announcing) {
                set_zone(&mut placement, announcing, zone);
                placement.spread(&all(&placement));
                arrive(&mut placement);
            }
            prop_assert_eq!(placement.crowded(), []);
            let size = usize::from(placement.factor).min(placement.nodes.len());
            for shard in &placement.shards {
                prop_assert_eq!(shard.now.len(), size);
                prop_assert_eq!(survives(&placement, &shard.now), could_survive(&placement, size));
            }
        }
    }

    #[test]
    fn system_group_gets_the_most_voters_that_survive_the_loss_of_a_zone(
        zones in prop::collection::vec(0..5u8, 1..12),
    ) {
        let placement = zoned(&zones, 3);
        let nodes: Vec<NodeId> = placement.staying().collect();
        let voters = placement.voters_across_zones(&nodes, 5).map(Vec::from_iter);
        let most = (1..=5).rev().find(|size| could_survive(&placement, *size));
        prop_assert_eq!(voters.as_ref().map(Vec::len), most);
        prop_assert_eq!(voters.is_some(), placement.zones().len() >= 3);
        prop_assert!(voters.is_none_or(|voters| survives(&placement, &voters)));
    }
}

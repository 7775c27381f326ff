//! Tests of the admission control rules, using simulated time.
//!
//! Each test checks one claim about when calls may run. Out of scope: waiting (`admission.rs`).

use super::*;
use crate::limits::{FUNCTIONS_KNOWN_MAX, HEAVY_PAUSE_FACTOR, HEAVY_PAUSE_MAX, IDLE_CONCURRENCY};

const SHARD: Executor = Executor::apply(ShardId::new(0));
const OTHER_SHARD: Executor = Executor::apply(ShardId::new(1));
const BACKGROUND: Executor = Executor::background(ShardId::new(0));

/// The duration of one call.
const T: Duration = Duration::from_millis(60);

struct Node {
    rules: Rules,
    start: Instant,
    now: Duration,
    owner: Owner,
}

impl Node {
    fn new(lanes: usize) -> Node {
        Node {
            rules: Rules::new(lanes),
            start: Instant::now(),
            now: Duration::ZERO,
            owner: Owner::ADMIN,
        }
    }

    fn at(&self) -> Instant {
        self.start + self.now
    }

    fn arrive(&mut self, caller: u8, executor: Executor, function: &str) -> Admission {
        let component = "c".parse().unwrap();
        let caller = Caller::new([caller; 32]);
        let call = Arrival { caller, owner: self.owner, executor, component: &component, function };
        self.rules.arrive(self.start + self.now, &call)
    }

    fn ran(&mut self, executor: Executor, function: &str, took: Duration, fuel: u64) -> bool {
        let component = "c".parse().unwrap();
        let fuel = Some(Fuel::new(fuel));
        self.rules.record_run(self.at(), executor, (&component, function), took, fuel)
    }

    /// Completes an admitted heavy call after `T`.
    fn run(&mut self, executor: Executor) {
        self.now += T;
        self.ran(executor, "heavy", T, 20_000_000);
        self.rules.leave(executor);
    }

    fn other(&mut self, executor: Executor) {
        let now = self.at();
        self.rules.record_other_work(now, executor);
    }

    fn admit(&mut self) -> Vec<(QueuePosition, Option<Executor>)> {
        let now = self.at();
        self.rules.admit(now)
    }
}

fn waits(admission: Admission) -> QueuePosition {
    let Admission::Waits(position) = admission else { panic!("{admission:?}") };
    position
}

#[test]
fn heavy_calls_are_limited_to_their_time_share() {
    let mut node = Node::new(1);
    node.other(SHARD);
    assert_eq!(node.arrive(1, SHARD, "heavy"), Admission::Inside);
    for _ in 0..8 {
        waits(node.arrive(1, SHARD, "heavy"));
    }
    let mut inside = true;
    let mut busy = Duration::ZERO;
    while node.now < Duration::from_secs(60) && node.rules.waiting.len() > 1 {
        node.other(SHARD);
        if inside {
            node.run(SHARD);
            busy += T;
        } else {
            node.now += Duration::from_millis(5);
        }
        let admitted = node.admit();
        assert!(admitted.len() <= 1, "one at a time");
        inside = !admitted.is_empty();
    }
    let share = busy.as_secs_f64() / node.now.as_secs_f64();
    let bound = 1.0 / f64::from(HEAVY_PAUSE_FACTOR + 1);
    assert!(share <= bound * 1.2 && share >= bound * 0.8, "{share}");
    assert!(busy >= 6 * T);
}

#[test]
fn uncontended_heavy_function_does_not_wait() {
    let mut node = Node::new(1);
    for _ in 0..20 {
        for _ in 0..IDLE_CONCURRENCY {
            assert_eq!(node.arrive(1, SHARD, "heavy"), Admission::Inside);
        }
        (0..IDLE_CONCURRENCY).for_each(|_| node.run(SHARD));
    }
    // After other work, calls run one at a time, but without a pause until more work arrives.
    node.other(SHARD);
    node.now += Duration::from_secs(60);
    node.ran(SHARD, "heavy", T, 20_000_000);
    node.other(SHARD);
    node.now += HEAVY_PAUSE_FACTOR * T;
    for _ in 0..5 {
        assert_eq!(node.arrive(1, SHARD, "heavy"), Admission::Inside);
        waits(node.arrive(1, SHARD, "heavy"));
        node.run(SHARD);
        assert_eq!(node.admit().len(), 1);
        node.run(SHARD);
    }
}

#[test]
fn gate_opens_at_the_reported_time() {
    let mut node = Node::new(1);
    assert_eq!(node.arrive(1, SHARD, "heavy"), Admission::Inside);
    let position = waits(loop {
        match node.arrive(1, SHARD, "heavy") {
            Admission::Inside => {}
            admission => break admission,
        }
    });
    (0..IDLE_CONCURRENCY).for_each(|_| node.run(SHARD));
    node.other(SHARD);
    assert_eq!(node.admit(), []);
    let opens = node.rules.opens(node.at()).unwrap();
    assert_eq!(opens, node.start + T + HEAVY_PAUSE_FACTOR * IDLE_CONCURRENCY as u32 * T);
    node.now = opens - node.start - Duration::from_millis(1);
    assert_eq!(node.admit(), []);
    node.now += Duration::from_millis(1);
    assert_eq!(node.admit(), [(position, Some(SHARD))]);
    assert_eq!(node.rules.opens(node.at()), None, "nobody waits");
}

#[test]
fn light_functions_are_admitted_regardless_of_heavy_ones() {
    let mut node = Node::new(1);
    assert_eq!(node.arrive(1, SHARD, "light"), Admission::Inside, "it is not known yet");
    let waiting: Vec<QueuePosition> = (0..200)
        .filter_map(|_| match node.arrive(1, SHARD, "light") {
            Admission::Waits(position) => Some(position),
            _ => None,
        })
        .collect();
    // The first call was cheap, so all the others are admitted.
    assert!(node.ran(SHARD, "light", Duration::from_micros(20), 9_000));
    assert_eq!(node.admit().len(), waiting.len());
    for executor in [SHARD, OTHER_SHARD, BACKGROUND] {
        assert_eq!(node.arrive(1, executor, "light"), Admission::Light);
    }
    // Either the thread stalled while the function used little fuel, or the function failed
    // immediately and was charged its entire fuel limit.
    node.ran(SHARD, "light", T, 9_000);
    node.ran(SHARD, "light", Duration::from_micros(20), 20_000_000);
    assert_eq!(node.arrive(1, SHARD, "light"), Admission::Light);
}

#[test]
fn function_that_was_expensive_once_is_light_again_after_some_cheap_calls() {
    let mut node = Node::new(1);
    node.ran(SHARD, "light", Duration::from_micros(20), 9_000);
    node.ran(SHARD, "light", T, 20_000_000);
    node.other(SHARD);
    node.now += HEAVY_PAUSE_FACTOR * T;
    let mut calls = 0;
    while node.arrive(1, SHARD, "light") != Admission::Light {
        node.ran(SHARD, "light", Duration::from_micros(20), 9_000);
        node.rules.leave(SHARD);
        calls += 1;
    }
    assert!((1..=6).contains(&calls), "{calls}");
}

#[test]
fn callers_take_turns() {
    let mut node = Node::new(1);
    node.other(SHARD);
    assert_eq!(node.arrive(1, SHARD, "heavy"), Admission::Inside);
    let many: Vec<QueuePosition> = (0..50).map(|_| waits(node.arrive(1, SHARD, "heavy"))).collect();
    let mut order = vec![];
    // The second caller sends one call at a time; each waits behind one call from the first caller.
    let mut second = waits(node.arrive(2, SHARD, "heavy"));
    for _ in 0..6 {
        node.run(SHARD);
        node.now += 2 * HEAVY_PAUSE_FACTOR * T;
        let [(position, Some(SHARD))] = node.admit()[..] else { panic!() };
        order.push(position == second);
        if position == second {
            second = waits(node.arrive(2, SHARD, "heavy"));
        }
        node.other(SHARD);
    }
    assert_eq!(order, [false, true, false, true, false, true]);
    many.into_iter().for_each(|position| node.rules.cancel(position));
    node.rules.cancel(second);
    assert!(node.rules.waiting.is_empty() && node.rules.callers.is_empty());
}

#[test]
fn shards_share_the_lanes_of_the_node() {
    let mut node = Node::new(1);
    node.other(SHARD);
    node.other(OTHER_SHARD);
    assert_eq!(node.arrive(1, SHARD, "heavy"), Admission::Inside);
    let position = waits(node.arrive(1, OTHER_SHARD, "heavy"));
    node.run(SHARD);
    node.other(SHARD);
    assert_eq!(node.admit(), [], "the node gate is closed");
    node.now += HEAVY_PAUSE_FACTOR * T;
    assert_eq!(node.admit(), [(position, Some(OTHER_SHARD))]);

    let mut node = Node::new(2);
    node.other(SHARD);
    node.other(OTHER_SHARD);
    assert_eq!(node.arrive(1, SHARD, "heavy"), Admission::Inside);
    assert_eq!(node.arrive(1, OTHER_SHARD, "heavy"), Admission::Inside);
    waits(node.arrive(1, SHARD, "heavy"));
    waits(node.arrive(1, BACKGROUND, "heavy"));
}

#[test]
fn light_queries_count_toward_the_shard_they_wait_for() {
    let mut node = Node::new(4);
    node.ran(BACKGROUND, "light", Duration::from_micros(20), 9_000);
    assert_eq!(node.arrive(1, SHARD, "heavy"), Admission::Inside);
    assert_eq!(node.arrive(2, BACKGROUND, "light"), Admission::Light);
    node.run(SHARD);
    waits(node.arrive(1, SHARD, "heavy"));
    node.now += HEAVY_PAUSE_FACTOR * T - Duration::from_millis(1);
    assert_eq!(node.admit(), []);
    node.now += Duration::from_millis(1);
    assert_eq!(node.admit().len(), 1);
}

#[test]
fn calls_admitted_as_light_are_charged_afterwards() {
    let mut node = Node::new(1);
    node.ran(SHARD, "heavy", Duration::from_micros(20), 9_000);
    (0..10).for_each(|_| assert_eq!(node.arrive(1, SHARD, "heavy"), Admission::Light));
    for _ in 0..10 {
        node.now += T;
        node.ran(SHARD, "heavy", T, 20_000_000);
    }
    waits(node.arrive(1, SHARD, "heavy"));
    let paid = T + 10 * HEAVY_PAUSE_FACTOR * T;
    node.now = paid - Duration::from_millis(1);
    assert_eq!(node.admit(), []);
    node.now = paid;
    assert_eq!(node.admit().len(), 1);
    // The delay is capped.
    node.ran(SHARD, "heavy", Duration::from_secs(3_600), 20_000_000);
    assert!(node.rules.node.closed_until.unwrap() <= node.at() + HEAVY_PAUSE_MAX);
}

#[test]
fn queue_and_cost_history_are_bounded() {
    let mut node = Node::new(1);
    node.other(SHARD);
    assert_eq!(node.arrive(0, SHARD, "heavy"), Admission::Inside);
    let calls = (0..2 * WAITING_MAX).map(|n| (n / (2 * WAITING_OF_CALLER_MAX)) as u8);
    let full = calls.filter(|caller| node.arrive(*caller, SHARD, "heavy") == Admission::Full);
    assert_eq!(full.count(), WAITING_MAX);
    assert_eq!(node.arrive(200, SHARD, "heavy"), Admission::Full);
    node.ran(SHARD, "light", Duration::ZERO, 0);
    for n in 0..2 * FUNCTIONS_KNOWN_MAX {
        node.ran(SHARD, &n.to_string(), Duration::ZERO, 0);
        node.ran(SHARD, "light", Duration::ZERO, 0);
    }
    let known = node.rules.costs.functions.values().map(BTreeMap::len);
    assert_eq!(known.sum::<usize>(), FUNCTIONS_KNOWN_MAX);
    assert_eq!(node.arrive(1, SHARD, "light"), Admission::Light, "it is in use");
}

#[test]
fn tenants_leave_a_quarter_of_the_queue_to_administrators() {
    let mut node = Node::new(1);
    node.other(SHARD);
    assert_eq!(node.arrive(0, SHARD, "heavy"), Admission::Inside);
    let queued = [(1, 1), (1, 2), (2, 3), (3, 4), (4, 5), (0, 6)].map(|(owner, key)| {
        node.owner = Owner::new(owner);
        (0..WAITING_MAX).filter(|_| node.arrive(key, SHARD, "heavy") != Admission::Full).count()
    });
    assert_eq!(queued, [256, 0, 256, 256, 0, 256]);
}

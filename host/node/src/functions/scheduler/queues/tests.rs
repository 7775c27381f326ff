//! The policy under closed-loop clients, on a model of one shard in virtual time.

use std::collections::VecDeque;

use aspen_core::function::{CallEndKind, CallReport, GuestFault};
use aspen_core::ids::{ComponentHash, Fuel};

use super::*;

const LOG: Executor = Executor::Log(ShardId::new(0));
const STEP: Duration = Duration::from_micros(50);
const RUN: Duration = Duration::from_secs(3);

#[derive(Clone, Copy)]
struct Client {
    function: FunctionId,
    cost: Duration,
    in_flight: usize,
    think: Duration,
    is_runaway: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Served {
    /// The fraction of the shard's time.
    share: f64,
    longest: Duration,
}

fn client(owner: u64, function: u64, micros: u64, in_flight: usize) -> Client {
    let function = FunctionId(Owner::new(owner), function);
    let cost = Duration::from_micros(micros);
    Client { function, cost, in_flight, think: STEP, is_runaway: false }
}

fn demand(costs: &Costs, executor: Executor, function: FunctionId) -> Demand {
    let estimate = Estimate { function, cost: costs.estimate(function), is_retry: false };
    Demand::calls(costs, function.0, executor, &[estimate])
}

fn report(cost: Duration, is_runaway: bool) -> CallReport {
    let ended = if is_runaway {
        CallEndKind::Faulted(GuestFault::OutOfFuel)
    } else {
        CallEndKind::Returned
    };
    let fuel = Fuel::new(cost.as_nanos() as u64);
    CallReport {
        component: ComponentHash::of(b""),
        ended,
        fuel,
        is_new_instance: false,
        log: vec![],
        timer: None,
    }
}

fn simulate<const N: usize>(commit_ms: u64, clients: [Client; N]) -> [Served; N] {
    let start = Instant::now();
    let commit = Duration::from_millis(commit_ms);
    let mut costs = Costs::default();
    let mut queues = Queues::new(2);
    queues.sweep(start, commit);
    let mut served = [Served::default(); N];
    let mut due: Vec<_> = (0..N).flat_map(|at| vec![(at, start); clients[at].in_flight]).collect();
    let mut waiting = BTreeMap::new();
    let mut log: VecDeque<(Instant, Ticket, Demand)> = VecDeque::new();
    let mut now = start;
    while now < start + RUN {
        while let Some((_, ticket, demand)) = log.pop_front_if(|(end, ..)| *end <= now) {
            let (at, sent): (usize, Instant) = waiting.remove(&ticket).unwrap();
            let Client { function, cost, think, is_runaway, .. } = clients[at];
            costs.record(function, cost, Some(&report(cost, is_runaway)));
            queues.finish(now, &demand);
            // The first third of the run is a warm-up.
            if now > start + RUN / 3 {
                served[at].share += cost.div_duration_f64(RUN * 2 / 3);
                served[at].longest = served[at].longest.max(now - sent);
            }
            due.push((at, now + think));
        }
        for (at, sent) in due.extract_if(.., |(_, sent)| *sent <= now) {
            let function = clients[at].function;
            let demand = demand(&costs, LOG, function);
            waiting.insert(queues.enqueue(demand).unwrap(), (at, sent));
        }
        for (ticket, demand) in queues.dispatch(now, &costs, LOG).0 {
            let free = log.back().map_or(now, |(end, ..)| *end).max(now + commit);
            log.push_back((free + clients[waiting[&ticket].0].cost, ticket, demand));
        }
        now += STEP;
    }
    served
}

#[test]
fn shard_stays_busy_at_any_call_duration_and_commit_latency() {
    for (commit_ms, micros) in [(1, 100), (1, 3_000), (1, 50_000), (40, 1_000), (40, 50_000)] {
        let [only] = simulate(commit_ms, [client(0, 0, micros, 100)]);
        assert!(only.share > 0.94, "{micros} us after {commit_ms} ms: {only:?}");
    }
}

#[test]
fn time_is_shared_between_principals_and_then_between_functions() {
    let clients = [client(1, 0, 500, 200), client(2, 1, 1_000, 100), client(2, 2, 4_000, 100)];
    for (served, expected) in simulate(1, clients).iter().zip([0.5, 0.25, 0.25]) {
        assert!((served.share - expected).abs() < 0.03, "{served:?}");
    }
}

#[test]
fn cheap_call_overtakes_a_backlog_without_slowing_it() {
    let [busy, cheap] = simulate(1, [client(0, 0, 3_000, 200), client(0, 1, 50, 1)]);
    assert!(busy.share > 0.97 && cheap.longest < 2 * LOG_WORK, "{busy:?} {cheap:?}");
}

#[test]
fn occasional_request_of_another_principal_causes_no_pause() {
    let occasional = Client { think: Duration::from_millis(200), ..client(2, 1, 50, 1) };
    let [busy, _] = simulate(1, [client(1, 0, 3_000, 20), occasional]);
    assert!(busy.share > 0.97, "{busy:?}");
}

#[test]
fn sequential_client_keeps_half_of_its_throughput_beside_a_loop() {
    let honest = client(0, 0, 50, 1);
    let [alone] = simulate(1, [honest]);
    let own_bug = Client { is_runaway: true, ..client(0, 1, 50_000, 8) };
    for hostile in [client(1, 1, 1_000, 100), client(1, 1, 50_000, 100), own_bug] {
        let [beside, hostile] = simulate(1, [honest, hostile]);
        assert!(beside.share > 0.45 * alone.share, "{beside:?} {alone:?}");
        assert!(hostile.share > 0.45, "{hostile:?}");
    }
}

#[test]
fn throttled_principal_progresses_on_every_shard() {
    let costs = Costs::default();
    let mut queues = Queues::new(2);
    let on =
        |shard| demand(&costs, Executor::Log(ShardId::new(shard)), client(1, 0, 0, 0).function);
    let mut now = Instant::now();
    queues.start(now, &Demand::plain(Owner::new(2), Executor::Log(ShardId::new(9))));
    (0..5).for_each(|shard| _ = queues.enqueue(on(shard)));
    let mut served = [0; 5];
    for shard in (0..5).cycle().take(20_000) {
        for (_, started) in queues.dispatch(now, &costs, on(shard).executor).0 {
            queues.finish(now, &started);
            queues.enqueue(started);
            served[usize::from(shard)] += 1;
        }
        now += 5 * STEP * u32::from(shard == 4);
    }
    assert!(served.iter().all(|calls| (18..24).contains(calls)), "{served:?}");
}

#[test]
fn overrun_is_repaid_while_another_principal_is_active() {
    let call = demand(&Costs::default(), LOG, client(1, 0, 0, 0).function);
    let mut queues = Queues::new(2);
    let now = Instant::now();
    queues.start(now, &Demand::plain(Owner::new(2), LOG));
    queues.start(now, &call);
    (0..20).for_each(|_| queues.charge_overrun(now, &call));
    queues.finish(now, &call);
    assert_eq!([30, 50].map(|it| queues.try_start(now + it * LOG_WORK, &call)), [false, true]);
}

#[test]
fn one_principal_cannot_fill_the_queue_and_idle_state_expires() {
    let mut queues = Queues::new(2);
    let demand = |owner| demand(&Costs::default(), LOG, client(owner, 0, 0, 0).function);
    let tickets: Vec<_> = std::iter::from_fn(|| queues.enqueue(demand(1))).collect();
    let other = queues.enqueue(demand(2)).unwrap();
    tickets.into_iter().for_each(|ticket| queues.remove(ticket, &demand(1)));
    queues.remove(other, &demand(2));
    queues.sweep(Instant::now(), STEP);
    assert!(queues.lanes.is_empty() && queues.node.0.is_empty());
}

#[test]
fn log_holds_more_calls_while_they_run_in_parallel() {
    let Client { function, cost, .. } = client(1, 1, 1_000, 1);
    let mut costs = Costs::default();
    costs.record(function, cost, Some(&report(cost, false)));
    let demand = demand(&costs, LOG, function);
    let mut queues = Queues::new(8);
    let now = Instant::now();
    let mut started = 0;
    for (speedup, wanted) in [(1.0, 15..=15), (3.0, 42..=43)] {
        queues.set_speedup(LOG, speedup);
        while queues.try_start(now, &demand) {
            started += 1;
        }
        assert!(wanted.contains(&started), "{started} calls at a speedup of {speedup}");
    }
}

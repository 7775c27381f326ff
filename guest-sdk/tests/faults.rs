//! Checks that the fault harness detects bugs and passes correct clients and functions.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use aspen_guest::store;
use aspen_guest::testing::faults::{CallError, Client, Sim, check, find};

fn read(key: &str) -> u64 {
    store::get_u64(key).unwrap_or(0)
}

fn deposit() -> Result<u64, String> {
    let balance = read("balance") + 1;
    store::put_u64("balance", balance);
    Ok(balance)
}

/// An idempotent deposit, keyed by a client-generated request ID.
fn deposit_once(id: u64) -> Result<(), String> {
    let done = format!("done/{id}");
    if !store::exists(&done) {
        store::put(done, "");
        deposit()?;
    }
    Ok(())
}

/// Two clients make three deposits each; `work` performs one deposit.
fn six_deposits<F>(sim: &mut Sim, work: fn(Client, u64) -> F)
where
    F: Future<Output = ()> + 'static,
{
    sim.cross_shard();
    sim.invariant(|| assert!(read("balance") <= 6, "money from nowhere"));
    for client_id in 0..2 {
        sim.client(move |client| async move {
            for n in 0..3 {
                work(client.clone(), client_id * 3 + n).await;
            }
        });
    }
    sim.run();
}

#[test]
fn call_retried_by_the_shard_is_applied_once() {
    check(0..300, |sim| {
        let known = Rc::new(Cell::new(0));
        let count = known.clone();
        let seen = Rc::new(RefCell::new(BTreeSet::new()));
        let balances = seen.clone();
        sim.invariant(move || assert!(count.get() <= read("balance")));
        for _ in 0..3 {
            let (known, seen) = (known.clone(), seen.clone());
            sim.client(|client| async move {
                if let Ok(balance) = client.call(deposit).await {
                    known.set(known.get() + 1);
                    assert!(seen.borrow_mut().insert(balance), "two calls had one outcome");
                }
            });
        }
        sim.run();
        assert!(balances.borrow().iter().all(|balance| (1..=3).contains(balance)));
    });
}

/// Blindly retries a deposit whose outcome is unknown.
async fn careless(client: Client, _: u64) {
    while client.call(deposit).await == Err(CallError::Unknown) {}
}

async fn careful(client: Client, id: u64) {
    while client.call(move || deposit_once(id)).await == Err(CallError::Unknown) {}
}

#[test]
fn retry_after_an_unknown_outcome_is_detected() {
    let failure = find(0..300, |sim| six_deposits(sim, careless));
    let failure = failure.expect("a deposit is made twice");
    assert_eq!(*failure.panic.downcast::<&str>().unwrap(), "money from nowhere");
    assert!(failure.steps.iter().any(|step| step.ends_with("gave up; outcome unknown")));

    check(0..300, |sim| {
        six_deposits(sim, careful);
        assert_eq!(sim.call(|| Ok::<_, ()>(read("balance"))), Ok(6));
    });
}

#[test]
fn read_modify_write_across_two_calls_is_detected() {
    let racy = async |client: Client| {
        let Ok(seen) = client.call(|| Ok::<_, ()>(read("counter"))).await else { return };
        let write = move || {
            store::put_u64("counter", seen + 1);
            store::put_u64("writes", read("writes") + 1);
            Ok::<_, ()>(())
        };
        let _ = client.call(write).await;
    };
    let lost = find(0..300, |sim| {
        sim.cross_shard();
        sim.invariant(|| assert_eq!(read("counter"), read("writes")));
        (0..2).for_each(|_| sim.client(racy));
        sim.run();
    });
    assert!(lost.is_some());
}

#[test]
fn state_kept_outside_the_store_is_detected() {
    thread_local!(static CALLS: Cell<u64> = const { Cell::new(0) });
    let remembers = || {
        CALLS.set(CALLS.get() + 1);
        Ok::<_, ()>(CALLS.get())
    };
    let differs = find(0..1, |sim| {
        sim.client(move |client| async move { while client.call(remembers).await.is_err() {} });
        sim.run();
    });
    assert!(differs.is_some());
}

#[test]
fn same_seed_takes_the_same_steps() {
    let steps = |seed| {
        let failure = find([seed], |sim| {
            sim.client(|client| async move {
                for _ in 0..5 {
                    let _ = client.call(deposit).await;
                }
            });
            sim.run();
            panic!("to see the steps");
        });
        failure.unwrap().steps
    };
    assert_eq!(steps(1), steps(1));
    assert_ne!(steps(1), steps(2));
}

//! Tests that pooled workers do not starve each other and that panics are isolated.

use std::sync::mpsc as blocking;

use futures::executor::block_on;
use tokio::sync::mpsc;

use crate::runtime::Pool;

/// A worker count that exceeds the pool's thread count on any test machine.
const MANY: usize = 1_000;

#[test]
fn storage_waiting_workers_release_their_threads() {
    let (responses, responded) = blocking::channel();
    let mut workers = vec![];
    for number in 0..MANY {
        let (sender, mut jobs) = mpsc::channel(1);
        let responses = responses.clone();
        let work = async move {
            while let Some(()) = jobs.recv().await {
                responses.send(number).unwrap();
            }
        };
        workers.push((sender, Pool::Apply.spawn(work).unwrap()));
    }
    // Send in reverse order, so that the earlier workers are still waiting.
    for (number, (sender, _)) in workers.iter().enumerate().rev() {
        sender.try_send(()).unwrap();
        assert_eq!(responded.recv().unwrap(), number);
    }
    drop(workers);
}

#[test]
fn storage_worker_panic_is_isolated() {
    for _ in 0..100 {
        let worker = Pool::Flush.spawn(async { panic!("on purpose") }).unwrap();
        assert!(!block_on(worker.join()));
    }
    let (sender, response) = blocking::channel();
    drop(Pool::Flush.spawn(async move { sender.send(7).unwrap() }).unwrap());
    assert_eq!(response.try_recv(), Ok(7), "dropping a worker joins it");
}

#[test]
fn storage_a_worker_may_drop_itself() {
    let (sender, mut own) = mpsc::channel(1);
    let (ended, end) = blocking::channel();
    let worker = Pool::Apply.spawn(async move {
        drop(own.recv().await);
        ended.send(()).unwrap();
    });
    sender.try_send(worker.unwrap()).unwrap();
    end.recv().unwrap();
}

#[test]
fn storage_apply_may_wait_for_a_flush() {
    let (ended, end) = blocking::channel();
    let apply = Pool::Apply.spawn(async move {
        drop(Pool::Flush.spawn(async move { ended.send(()).unwrap() }).unwrap());
    });
    block_on(apply.unwrap().join());
    end.try_recv().unwrap();
}

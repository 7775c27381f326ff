//! Clients subscribe to pairs of counters while other clients increment them.
//!
//! The model of a pair is the sequence of states that its only writer produces. Checks that every
//! result is in that sequence, that results never go backwards, that a first result includes all
//! acknowledged writes, and that the last state of every burst of writes is delivered.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use aspen_client::{Client, Invocation, Subscription, TransactionBuilder, Val};
use madsim::time::timeout;

use crate::sim::site::{RunningWorkload, Site, Worker, is_outage};

/// The key prefixes. A pair with a tag is on one shard.
const PAIRS: [&str; 4] = ["live/a/", "live/b/", "live/c/", "{live}/"];

/// How long a subscription that is behind may deliver neither a result nor an error.
const SILENCE_MAX: Duration = Duration::from_secs(40);

struct Model {
    /// Every state that has been proposed, in order.
    states: Vec<[u64; 2]>,
    /// The latest state that has been acknowledged or delivered.
    known: usize,
}

#[derive(Clone)]
struct Pair {
    prefix: &'static str,
    model: Arc<Mutex<Model>>,
}

/// A subscription that is checked against the model.
struct Checked {
    pair: Pair,
    subscription: Subscription,
    /// The oldest state that the next result may show.
    floor: usize,
    delivered: Option<usize>,
}

pub fn start(site: &Site<'_>) -> RunningWorkload {
    let model = || Arc::new(Mutex::new(Model { states: vec![[0, 0]], known: 0 }));
    let (pairs, mut clients) = (PAIRS.map(|prefix| Pair { prefix, model: model() }), vec![]);
    for pair in &pairs {
        let (written, read_pair) = (pair.clone(), pair.clone());
        clients.push(site.client(move |worker| write(worker, written)));
        clients.push(site.client(move |worker| read(worker, read_pair)));
    }
    let check = move |client: Client| -> aspen_net::BoxFuture<()> {
        Box::pin(async move {
            for pair in pairs {
                let has_result = pair.subscribe(&client).catch_up().await;
                assert!(has_result, "subscriptions: no result from a healthy cluster");
            }
        })
    };
    RunningWorkload { clients, check: Box::new(check) }
}

/// Writes until an outcome is unknown, because that write could overwrite a later one.
async fn write(worker: Worker, pair: Pair) {
    let (mut own, mut state) = (pair.subscribe(&worker.client), [0u64; 2]);
    while worker.continues().await {
        for _ in 0..rand::random_range(1..4) {
            let mut transaction = TransactionBuilder::new();
            for at in [0..1, 1..2, 0..2][rand::random_range(0..3)].clone() {
                state[at] += 1;
                let key = format!("{}{at}", pair.prefix);
                transaction = transaction.write(key, state[at].to_le_bytes());
            }
            pair.model.lock().unwrap().states.push(state);
            if let Err(error) = worker.client.commit(transaction.build().unwrap()).await {
                return assert!(is_outage(&error), "subscriptions: {error}");
            }
            let mut model = pair.model.lock().unwrap();
            model.known = model.states.len() - 1;
        }
        own.catch_up().await;
        worker.log(format_args!("{} wrote {state:?}, received {:?}", pair.prefix, own.delivered));
    }
}

/// Holds one subscription throughout, and opens others.
async fn read(worker: Worker, pair: Pair) {
    let mut lasting = pair.subscribe(&worker.client);
    while worker.continues().await {
        if rand::random_bool(0.3) {
            pair.subscribe(&worker.client).catch_up().await;
        }
        lasting.catch_up().await;
    }
}

impl Pair {
    fn subscribe(&self, client: &Client) -> Checked {
        let invocation = Invocation {
            component: "probe".into(),
            function: "counters".into(),
            args: vec![self.prefix.into(), Val::U32(2), rand::random_bool(0.5).into()],
            key: Some(self.prefix.into()),
            cross_shard: !self.prefix.starts_with('{'),
        };
        let (subscription, floor) =
            (invocation.subscribe(client), self.model.lock().unwrap().known);
        Checked { pair: self.clone(), subscription, floor, delivered: None }
    }
}

impl Checked {
    /// Receives results up to the latest known state. Returns false after an outage.
    async fn catch_up(&mut self) -> bool {
        let Pair { prefix, model } = &self.pair;
        let wanted = model.lock().unwrap().known;
        while self.delivered < Some(wanted) {
            let value = match timeout(SILENCE_MAX, self.subscription.recv()).await {
                Ok(Ok(reply)) => reply.value,
                Ok(Err(error)) if is_outage(&error) => return false,
                Ok(Err(error)) => panic!("subscriptions: {error}"),
                Err(_) => panic!("subscriptions: state {wanted} of {prefix} was never delivered"),
            };
            let mut model = model.lock().unwrap();
            let shows = |state: &[u64; 2]| value == Some(Val::List(state.map(Val::U64).into()));
            let Some(at) = model.states.iter().position(shows) else {
                panic!("subscriptions: {prefix} was never {value:?}")
            };
            assert!(at >= self.floor, "subscriptions: state {at} of {prefix} after {}", self.floor);
            (self.floor, self.delivered, model.known) = (at, Some(at), model.known.max(at));
        }
        true
    }
}

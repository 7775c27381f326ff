//! An alias is repointed and a marker key on another shard is then updated, while cross-shard calls
//! use both.
//!
//! ```text
//! name    bank ............... | purchases ................ | bank ...
//! mark    0    | 1 ....... | 0 |      0     | 2 ....... | 0 |  0  | 1
//! ```
//!
//! Only the bank component can read the marker. The marker is 2 only while the alias points
//! elsewhere, so no call may observe that value.

use aspen_client::{Client, Error, Val};
use aspen_core::ids::ComponentHash;
use aspen_core::placement::ShardRouter;
use aspen_core::refusal::Refusal;
use futures::future::join_all;

use crate::sim::catalog::any_signatures;
use crate::sim::site::{RunningWorkload, Site, Worker, is_outage, retry_until_ok};

const NAME: &str = "acting";
/// An account whose balance is the marker, and an empty account.
const MARK: &str = "mark";
const OTHER: &str = "other";
const NONE: u64 = 0;
const BANK: u64 = 1;
const PURCHASES: u64 = 2;

/// Number of concurrent calls per client.
const CALLS: usize = 8;

fn account_key(account: &str) -> String {
    format!("account/{account}")
}

/// Returns a key on the last shard, which learns of an alias change after shard 0.
fn key(shards: u16) -> String {
    let router = ShardRouter::new(shards).expect("a plan has shards");
    let last = router.all().last().expect("there are shards");
    let mut keys = (0..).map(|n| format!("acting-{n}"));
    keys.find(|key| router.shard(key.as_bytes()) == last).expect("every shard has keys")
}

pub async fn prepare(client: &Client, site: &Site<'_>) {
    for (name, component) in
        [("spare-bank", "bank"), ("spare-purchases", "purchases"), (NAME, "bank")]
    {
        retry_until_ok(|| client.functions().upload(name, site.components[component].clone()))
            .await;
    }
    for account in [MARK, OTHER] {
        retry_until_ok(|| client.put(account_key(account), NONE.to_le_bytes())).await;
    }
}

pub fn start(site: &Site<'_>) -> RunningWorkload {
    let hash = |name: &str| ComponentHash::of(&site.components[name]);
    let (bank, purchases) = (hash("bank"), hash("purchases"));
    let changes = site.client(move |worker| async move {
        // A change with an unknown outcome may still be applied, so later calls cannot be checked.
        if let Err(error) = change(&worker, bank, purchases).await {
            worker.log(format_args!("change: {error}"));
        }
    });
    let shards = site.plan.shards;
    let calls = || site.client(move |worker| work(worker, key(shards)));
    let clients = vec![changes, calls(), calls()];
    let check = move |client: Client| -> aspen_net::BoxFuture<()> {
        Box::pin(async move {
            let functions = client.functions().allowing(any_signatures());
            retry_until_ok(|| functions.set_alias(NAME, bank)).await;
            let args = [Val::String(MARK.into())];
            retry_until_ok(|| client.call_cross_shard(NAME, "balance", key(shards), &args)).await;
        })
    };
    RunningWorkload { clients, check: Box::new(check) }
}

async fn change(
    worker: &Worker,
    bank: ComponentHash,
    purchases: ComponentHash,
) -> Result<(), Error> {
    let client = &worker.client;
    let mark = |mark: u64| client.put(account_key(MARK), mark.to_le_bytes());
    while worker.continues().await {
        for (component, says) in [(purchases, PURCHASES), (bank, BANK)] {
            mark(NONE).await?;
            client.functions().allowing(any_signatures()).set_alias(NAME, component).await?;
            mark(says).await?;
            worker.log(format_args!("marked {says}"));
        }
    }
    Ok(())
}

async fn work(worker: Worker, key: String) {
    while worker.continues().await {
        join_all((0..CALLS).map(|_| call(&worker, &key))).await;
    }
}

/// Reads the marker, either directly or after reading another account, which takes longer.
async fn call(worker: &Worker, key: &str) {
    let client = &worker.client;
    let called = match rand::random_bool(0.5) {
        true => client.call_cross_shard(NAME, "balance", key, &[MARK.into()]).await,
        false => {
            let nothing = [OTHER.into(), MARK.into(), 0u64.into()];
            client.call_cross_shard(NAME, "transfer", key, &nothing).await
        }
    };
    let found = match called {
        Ok(reply) => match reply.value {
            Some(Val::U64(mark)) => mark,
            Some(Val::Record(balances)) => match balances[..] {
                [_, (_, Val::U64(mark))] => mark,
                ref other => panic!("versions: {other:?}"),
            },
            other => panic!("versions: {other:?}"),
        },
        // The purchases component has no such functions.
        Err(error) if matches!(error.refusal(), Some(Refusal::FunctionUnknown)) => return,
        Err(error) if is_outage(&error) => {
            return worker.log(format_args!("call: {error}"));
        }
        Err(error) => panic!("versions: a call had an unexpected result: {error}"),
    };
    worker.log(format_args!("found {found}"));
    assert_ne!(
        found, PURCHASES,
        "versions: a call ran a component that its alias no longer pointed to"
    );
}

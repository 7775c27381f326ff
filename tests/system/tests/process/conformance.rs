//! Runs `tests/clients/cases.json` through the Rust, Python and JavaScript clients while nodes are
//! killed.
//!
//! Each step is an operation with its arguments and expected result in JSON; `*` matches any
//! result. `fails` returns the error kind. `checkpoint` saves the revision and time of a key's last
//! change, which later steps use for historical reads, range expectations and new consumers.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aspen_client::{
    ChangeSet, Client, ClientTransaction, Consumer, ConsumerOptions, Error, ErrorKind, FirstRun,
    Item, KeyRange, Lease, Options, ReadAt, Record, Revision, ScanOptions, ScanToken, Ticket,
    TimerFilter, Timestamp, Val, Watch, WatchFrom, WatchOptions,
};
use aspen_tests::guests;
use futures::TryStreamExt;
use serde_json::{Value as Json, json};
use tokio_real as tokio;

use crate::process::javascript::{TOOLS, require_node};
use crate::process::python::{PACKAGE, assemble, require_python};
use crate::process::server::{Server, path, reported, run};

const CASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/clients/cases.json");

/// Key prefixes used by the cases. Each language starts from the same state.
const PREFIXES: [&str; 3] = ["c", "{c", "account/c"];

#[test]
fn process_clients_of_all_languages_agree_while_nodes_are_killed() {
    let directory = tempfile::tempdir().unwrap();
    let dirs = [1, 2, 3].map(|n| directory.path().join(format!("n{n}")));
    let [first, others @ ..] = &dirs;
    let mut servers =
        vec![Server::start(&["node", "--data", path(first), "--init", "--shards", "3"])];
    servers.extend(
        others
            .iter()
            .map(|dir| Server::start(&["node", "--data", path(dir), "--join", path(first)])),
    );
    assert_eq!(run(first, &["cluster", "rebalance"]).0, 0, "every replica has arrived");
    let bank = directory.path().join("bank.wasm");
    std::fs::write(&bank, guests::component("bank")).unwrap();
    assert_eq!(run(first, &["upload", path(&bank), "--name", "bank"]).0, 0);
    // The ticket of the last node to join lists all nodes.
    let ticket = dirs[2].join("ticket");
    let stop = Arc::new(AtomicBool::new(false));
    let kills = std::thread::spawn({
        let (dirs, stop) = (dirs.clone(), stop.clone());
        move || kill_in_turn(&dirs, servers, &stop)
    });
    let check = |run_cases: &dyn Fn()| {
        run_cases();
        for prefix in PREFIXES {
            assert_eq!(run(&dirs[2], &["delete", "--prefix", prefix]).0, 0);
        }
    };
    check(&|| rust(&ticket));
    std::fs::create_dir_all(TOOLS).unwrap();
    let packages = tempfile::tempdir_in(TOOLS).unwrap();
    assemble(packages.path());
    let other = |program: &str, args: &[&str]| {
        let mut command = Command::new(program);
        command.args(args).env("PYTHONPATH", packages.path()).env("ASPEN_CASES", CASES);
        let (code, output, errors) =
            reported(command.env("ASPEN_CONNECT", &ticket).output().unwrap());
        assert_eq!(code, 0, "{program}: {output}{errors}");
    };
    require_python();
    check(&|| other("python3", &["-B", &format!("{PACKAGE}/tests/conformance.py")]));
    require_node();
    let script = packages.path().join("node_modules/aspen/tests/conformance.mjs");
    check(&|| other("node", &[path(&script)]));
    stop.store(true, Ordering::Relaxed);
    let kills = kills.join().unwrap();
    println!("{kills} nodes killed");
    assert!(kills > 0);
}

/// Kills and restarts each node in turn. Returns the number of kills.
fn kill_in_turn(dirs: &[PathBuf; 3], mut servers: Vec<Server>, stop: &AtomicBool) -> usize {
    let mut kills = 0;
    while !stop.load(Ordering::Relaxed) {
        // A shard elects its next leader within this time.
        std::thread::sleep(Duration::from_secs(2));
        let node = kills % dirs.len();
        servers.remove(0).kill();
        servers.push(Server::start(&["node", "--data", path(&dirs[node])]));
        kills += 1;
    }
    kills
}

#[tokio::main]
async fn rust(ticket: &Path) {
    let ticket: Ticket = std::fs::read_to_string(ticket).unwrap().trim().parse().unwrap();
    let options = Options::default().timeout(Duration::from_secs(60));
    let client = Client::connect_with(&ticket, options).await.unwrap();
    run_cases(&client).await;
    client.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn process_embedded_store_client_passes_conformance() {
    let directory = tempfile::tempdir().unwrap();
    let store = aspen_node::open_sharded(directory.path(), 3).await.unwrap();
    store.client().functions().upload("bank", guests::component("bank")).await.unwrap();
    run_cases(&store.client()).await;
    store.close().await;
}

async fn run_cases(client: &Client) {
    let cases: Vec<Json> = serde_json::from_slice(&std::fs::read(CASES).unwrap()).unwrap();
    assert!(!cases.is_empty());
    for case in &cases {
        let mut steps = Steps {
            client: client.clone(),
            lease: None,
            watch: None,
            consumer: None,
            token: None,
            checkpoint: None,
        };
        for step in case["steps"].as_array().unwrap() {
            let found = steps.run(&step[0], &step[1]).await;
            let found = found.unwrap_or_else(|error| panic!("{}: {step}: {error:?}", case["name"]));
            assert!(step[2] == "*" || found == step[2], "{}: {step}: got {found}", case["name"]);
        }
    }
}

struct Steps {
    client: Client,
    lease: Option<Lease>,
    watch: Option<Watch>,
    consumer: Option<Consumer>,
    token: Option<ScanToken>,
    checkpoint: Option<(Revision, Timestamp)>,
}

fn text(json: &Json) -> &str {
    json.as_str().unwrap()
}

fn json_of(bytes: &[u8]) -> Json {
    String::from_utf8(bytes.to_vec()).unwrap().into()
}

/// Converts a value to the notation used by the test cases: strings and integers.
fn val_json(val: Option<Val>) -> Json {
    match val {
        None => Json::Null,
        Some(Val::U64(number)) => number.into(),
        Some(Val::String(text)) => text.into(),
        Some(other) => format!("{other:?}").into(),
    }
}

fn value_json(record: Option<Record>) -> Json {
    record.map(|record| json_of(record.value.as_bytes())).into()
}

fn items_json(items: Vec<Item>) -> Json {
    let pair = |item: Item| json!([json_of(item.key.as_bytes()), value_json(Some(item.record))]);
    items.into_iter().map(pair).collect()
}

fn changes_json(set: &ChangeSet) -> Json {
    let changes = set.changes.iter().map(|change| {
        let after = change.after.as_ref().and_then(|after| after.value.as_ref());
        json!([json_of(change.key.as_bytes()), after.map(|it| json_of(it.as_bytes()))])
    });
    changes.collect()
}

/// Converts a prefix or a `[start, end]` pair.
fn range(keys: &Json) -> KeyRange {
    match (keys.as_str(), keys[1].as_str()) {
        (Some(prefix), _) => KeyRange::prefix(prefix.to_owned()),
        (None, Some(end)) => (text(&keys[0])..end).into(),
        (None, None) => (text(&keys[0])..).into(),
    }
}

impl Steps {
    async fn run(&mut self, operation: &Json, args: &Json) -> Result<Json, Error> {
        let (client, operation) = (&self.client, text(operation));
        Ok(match operation {
            // A read view is lost if its node is killed. An application must restart the read.
            "get" | "getMany" | "scan" | "scanAndWatch" => match self.read(operation, args).await {
                Err(error) if error.kind() == ErrorKind::FailedPrecondition => {
                    self.read(operation, args).await?
                }
                other => other?,
            },
            "scanPage" | "resumeScan" | "resumeScanPage" => self.read(operation, args).await?,
            "put" => client.put(text(&args[0]), text(&args[1])).await?.version.get().into(),
            "delete" => (client.delete(text(&args[0])).await?.version.get() > 0).into(),
            "deleteRange" => client.delete_range(range(&args[0]), |_| {}).await?.into(),
            "commit" => self.build(&args[0]).commit().await.map(|_| Json::Null)?,
            "transact" => self.transact(&args[0]).await?,
            "grant" => {
                let ttl = Duration::from_millis(args[1].as_u64().unwrap());
                self.lease = Some(client.leases().grant(text(&args[0]), ttl).await?);
                Json::Null
            }
            "putLeased" => {
                let expiry = self.lease.unwrap().into();
                let written = client.put_expiring(text(&args[0]), text(&args[1]), expiry).await?;
                written.version.get().into()
            }
            "keepAlive" => {
                client.leases().keep_alive(self.lease.unwrap()).await.map(|_| Json::Null)?
            }
            "revoke" => client.leases().revoke(self.lease.unwrap()).await?.into(),
            "call" | "callIf" | "query" | "setTimer" => self.call(operation, args).await?,
            "cancelTimer" => client.timers().cancel(text(&args[0]), text(&args[1])).await?.into(),
            "retryTimer" => client.timers().retry(text(&args[0]), text(&args[1])).await?.into(),
            "timers" => {
                let filter =
                    TimerFilter { component: text(&args[0]).parse().ok(), failed: args[1] == true };
                let rows = client.timers().list(filter, 9).await?.into_iter().map(|it| {
                    let name = json_of(it.name().as_bytes());
                    json!([name, it.call.function, it.state.as_str(), it.every_ms, it.runs])
                });
                rows.collect()
            }
            "errorKinds" => {
                let mut names: Vec<_> = ErrorKind::ALL.iter().map(|kind| kind.name()).collect();
                names.sort_unstable();
                names.into()
            }
            "fails" => {
                let failed = Box::pin(self.run(&args[0][0], &args[0][1])).await.err();
                failed.map(|error| error.kind().name()).into()
            }
            _ => self.changes(operation, args).await?,
        })
    }

    fn at(&self, name: &Json) -> ReadAt {
        match name.as_str() {
            None => ReadAt::Latest,
            Some("snapshot") => ReadAt::Snapshot,
            Some("stale") => ReadAt::Stale(Duration::from_secs(60)),
            Some("future") => ReadAt::Revision(Revision::new(1 << 40)),
            Some("revision") => ReadAt::Revision(self.checkpoint.unwrap().0),
            Some("time") => ReadAt::Time(self.checkpoint.unwrap().1),
            Some(other) => panic!("unknown read mode {other}"),
        }
    }

    async fn read(&mut self, operation: &str, args: &Json) -> Result<Json, Error> {
        let client = &self.client;
        let options = ScanOptions::default()
            .limit(args[1]["limit"].as_u64().map(|limit| limit as usize))
            .reverse(args[1]["reverse"] == true)
            .at(self.at(&args[1]["at"]));
        let token = || args[0].as_str().map_or_else(|| Ok(self.token.clone().unwrap()), str::parse);
        Ok(match operation {
            "get" => value_json(client.get_at(text(&args[0]), self.at(&args[1])).await?),
            "getMany" => {
                let keys = args[0].as_array().unwrap().iter().map(text);
                let found = client.get_many(keys, self.at(&args[1])).await?;
                found.records.into_iter().map(value_json).collect()
            }
            "scan" => items_json(client.scan(range(&args[0]), options).await?.try_collect().await?),
            "resumeScan" => {
                items_json(client.resume_scan(&token()?, options).await?.try_collect().await?)
            }
            "scanPage" => {
                let page = client.scan_page(range(&args[0]), options).await?;
                self.token = page.next;
                json!([items_json(page.items), self.token.is_some()])
            }
            "resumeScanPage" => {
                let page = client.resume_scan_page(&token()?, options).await?;
                json!([items_json(page.items), page.next.is_some()])
            }
            _ => {
                let (items, watch) = client.scan_and_watch(range(&args[0])).await?;
                self.watch = Some(watch);
                items_json(items)
            }
        })
    }

    async fn changes(&mut self, operation: &str, args: &Json) -> Result<Json, Error> {
        let client = &self.client;
        match operation {
            "next" => return Ok(changes_json(&self.watch.as_mut().unwrap().recv().await?)),
            "consume" => return Ok(changes_json(&self.consumer.as_mut().unwrap().recv().await?)),
            "versions" | "checkpoint" => {
                let (mut versions, mut all) = (client.versions(text(&args[0]))?, vec![]);
                while let Some(page) = versions.next_page().await? {
                    all.extend(page);
                }
                if let Some(count) = args[1].as_u64() {
                    return Ok(all[all.len() - count as usize..]
                        .iter()
                        .map(changes_json)
                        .collect());
                }
                self.checkpoint = all.last().map(|set| (set.revision, set.time));
            }
            "watch" => {
                let token = args[1].as_str().map(str::parse).transpose()?;
                let options =
                    WatchOptions::default().from(token.map_or(WatchFrom::Now, WatchFrom::Token));
                self.watch = Some(client.watch(range(&args[0]), options).await?);
            }
            "consumer" => {
                let options = ConsumerOptions::default()
                    .from(WatchFrom::Revision(self.checkpoint.unwrap().0));
                self.consumer = Some(client.consumer(text(&args[0]), range(&args[1]), options)?);
            }
            "acknowledge" => {
                let effects = self.build(&args[0]);
                self.consumer.as_mut().unwrap().commit(effects).await?;
            }
            "closeConsumer" => self.consumer.take().unwrap().close().await,
            other => panic!("unknown operation {other}"),
        }
        Ok(Json::Null)
    }

    fn build(&self, operations: &Json) -> ClientTransaction {
        let add = |txn: ClientTransaction, step: &Json| match text(&step[0]) {
            "expect" => txn.expect(text(&step[1]), step[2].as_u64().unwrap()),
            "expectAbsent" => txn.expect_absent(text(&step[1])),
            "expectUnchanged" => txn.expect_unchanged(range(&step[1]), self.checkpoint.unwrap().0),
            _ => txn.put(text(&step[1]), text(&step[2])),
        };
        operations.as_array().unwrap().iter().fold(self.client.transaction(), add)
    }

    async fn transact(&self, operations: &Json) -> Result<Json, Error> {
        let runs = Arc::new(Mutex::new(0));
        let work = |transaction: aspen_client::Transaction| {
            let (runs, client, operations) =
                (runs.clone(), self.client.clone(), operations.clone());
            async move {
                *runs.lock().unwrap() += 1;
                let is_first = *runs.lock().unwrap() == 1;
                let mut read = vec![];
                for operation in operations.as_array().unwrap() {
                    let key = text(&operation[1]);
                    match text(&operation[0]) {
                        "get" => {
                            let found = transaction.get(key).await?;
                            read.push(found.map_or(Json::Null, |value| json_of(value.as_bytes())));
                        }
                        "put" => transaction.put(key, text(&operation[2])),
                        "delete" => transaction.delete(key),
                        _ if is_first => drop(client.put(key, text(&operation[2])).await.unwrap()),
                        _ => {}
                    }
                }
                Ok(read)
            }
        };
        let read = self.client.transact(work).await?.value;
        Ok(json!({ "runs": *runs.lock().unwrap(), "read": read }))
    }

    async fn call(&self, operation: &str, args: &Json) -> Result<Json, Error> {
        let val = |arg: &Json| match arg {
            Json::Number(number) => Val::U64(number.as_u64().unwrap()),
            other => Val::String(text(other).into()),
        };
        let vals: Vec<Val> = args[2].as_array().unwrap().iter().map(val).collect();
        let (component, function, key) = (text(&args[0]), text(&args[1]), text(&args[3]));
        let (client, option) = (&self.client, &args[4]);
        Ok(val_json(match operation {
            "query" => client.query(component, function, key, &vals, self.at(option)).await?.value,
            "callIf" => {
                let expected = aspen_bindings::expectation(option.as_u64(), None);
                let reads = vec![aspen_bindings::precondition(key.into(), expected)?];
                client.call_if(component, function, key, &vals, reads).await?.value
            }
            "setTimer" => {
                let every = option.as_u64().map(Duration::from_millis);
                client
                    .timers()
                    .set(component, key, function, &vals, FirstRun::After(0), every)
                    .await?;
                None
            }
            _ if option == true => {
                client.call_cross_shard(component, function, key, &vals).await?.value
            }
            _ => client.call(component, function, key, &vals).await?.value,
        }))
    }
}

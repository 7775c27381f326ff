//! Runs `tests/clients/cases.json` through the Rust, Python and JavaScript clients while nodes are
//! killed.
//!
//! Each step is an operation with its arguments and expected result in JSON; `*` matches any
//! result. `fails` gives the error name, which is the same in all languages.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aspen_bindings::{CallKind, Failure};
use aspen_client::{
    Client, KeyRange, Lease, Options, ScanOptions, Ticket, Val, Watch, WatchOptions,
};
use aspen_tests::guests;
use serde_json::{Value as Json, json};
use tokio_real as tokio;

use crate::javascript::{TOOLS, has_node};
use crate::python::{PACKAGE, has_python, put_together};
use crate::server::{Server, path, reported, run};

const CASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/clients/cases.json");

/// Key prefixes used by the cases. Each language starts from the same state.
const PREFIXES: [&str; 2] = ["c", "account/c"];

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
    let ends = Arc::new(AtomicBool::new(false));
    let kills = std::thread::spawn({
        let (dirs, ends) = (dirs.clone(), ends.clone());
        move || kill_in_turn(&dirs, servers, &ends)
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
    put_together(packages.path());
    let other = |program: &str, args: &[&str]| {
        let mut command = Command::new(program);
        command.args(args).env("PYTHONPATH", packages.path()).env("ASPEN_CASES", CASES);
        let (code, output, errors) =
            reported(command.env("ASPEN_CONNECT", &ticket).output().unwrap());
        assert_eq!(code, 0, "{program}: {output}{errors}");
    };
    if has_python() {
        check(&|| other("python3", &["-B", &format!("{PACKAGE}/tests/conformance.py")]));
    }
    if has_node() {
        let script = packages.path().join("node_modules/aspen/tests/conformance.mjs");
        check(&|| other("node", &[path(&script)]));
    }
    ends.store(true, Ordering::Relaxed);
    let kills = kills.join().unwrap();
    println!("{kills} nodes killed");
    assert!(kills > 0);
}

/// Kills and restarts each node in turn. Returns the number of kills.
fn kill_in_turn(dirs: &[PathBuf; 3], mut servers: Vec<Server>, ends: &AtomicBool) -> usize {
    let mut kills = 0;
    while !ends.load(Ordering::Relaxed) {
        // A shard elects its next leader within this time.
        std::thread::sleep(Duration::from_secs(2));
        let node = kills % dirs.len();
        // Its place is taken by the new process.
        servers.remove(0).kill();
        servers.push(Server::start(&["node", "--data", path(&dirs[node])]));
        kills += 1;
    }
    kills
}

#[tokio::main]
async fn rust(ticket: &Path) {
    let ticket: Ticket = std::fs::read_to_string(ticket).unwrap().trim().parse().unwrap();
    let options = Options { limit: Duration::from_secs(60), ..Options::default() };
    let client = Client::connect_with(&ticket, options).await.unwrap();
    run_cases(&client).await;
    client.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn process_client_of_an_embedded_store_agrees_too() {
    let directory = tempfile::tempdir().unwrap();
    let store = aspen_node::open_sharded(directory.path(), 3).await.unwrap();
    store.client().upload("bank", guests::component("bank")).await.unwrap();
    run_cases(&store.client()).await;
    store.close().await;
}

async fn run_cases(client: &Client) {
    let cases: Vec<Json> = serde_json::from_slice(&std::fs::read(CASES).unwrap()).unwrap();
    assert!(!cases.is_empty());
    for case in &cases {
        let mut steps = Steps { client: client.clone(), lease: None, watch: None };
        for step in case["steps"].as_array().unwrap() {
            let found = steps.run(&step[0], &step[1]).await;
            let found = found.unwrap_or_else(|error| panic!("{}: {step}: {error:?}", case["name"]));
            assert!(step[2] == "*" || found == step[2], "{}: {step} gave {found}", case["name"]);
        }
    }
}

struct Steps {
    client: Client,
    lease: Option<Lease>,
    watch: Option<Watch>,
}

fn text(json: &Json) -> &str {
    json.as_str().unwrap()
}

fn json_of(bytes: &[u8]) -> Json {
    String::from_utf8(bytes.to_vec()).unwrap().into()
}

/// Converts a value to the notation of the cases: strings and integers.
fn val_json(val: Option<Val>) -> Json {
    match val {
        None => Json::Null,
        Some(Val::U64(number)) => number.into(),
        Some(Val::String(text)) => text.into(),
        Some(other) => format!("{other:?}").into(),
    }
}

impl Steps {
    async fn run(&mut self, operation: &Json, args: &Json) -> Result<Json, Failure> {
        let client = &self.client;
        Ok(match text(operation) {
            "get" => client
                .get(text(&args[0]))
                .await?
                .map_or(Json::Null, |it| json_of(it.value.as_bytes())),
            "put" => client.put(text(&args[0]), text(&args[1])).await?.version.get().into(),
            "delete" => (client.delete(text(&args[0])).await?.version.get() > 0).into(),
            "deletePrefix" => client
                .delete_range(KeyRange::prefix(text(&args[0]).to_owned()), |_| {})
                .await?
                .into(),
            "scan" => self.scan(args).await?,
            "transact" => self.transact(&args[0]).await?,
            "grant" => {
                let ttl = Duration::from_millis(args[1].as_u64().unwrap());
                self.lease = Some(client.grant_lease(text(&args[0]), ttl).await?);
                Json::Null
            }
            "putLeased" => {
                let lease = self.lease.unwrap();
                client
                    .put_expiring(text(&args[0]), text(&args[1]), lease.into())
                    .await?
                    .version
                    .get()
                    .into()
            }
            "keepAlive" => client.keep_alive(self.lease.unwrap()).await.map(|_| Json::Null)?,
            "revoke" => client.revoke_lease(self.lease.unwrap()).await?.into(),
            "call" if args[4] == true => self.call(CallKind::CrossShardCall, args).await?,
            "call" => self.call(CallKind::Call, args).await?,
            "query" => self.call(CallKind::Query(None), args).await?,
            "watch" => {
                let options = WatchOptions::default();
                self.watch =
                    Some(client.watch(KeyRange::prefix(text(&args[0]).to_owned()), options).await?);
                Json::Null
            }
            "next" => {
                let set = self.watch.as_mut().unwrap().next().await?;
                let changes = set.changes.iter().map(|change| {
                    let after = change.after.as_ref().and_then(|after| after.value.as_ref());
                    json!([json_of(change.key.as_bytes()), after.map(|it| json_of(it.as_bytes()))])
                });
                changes.collect()
            }
            "fails" => {
                let failed = Box::pin(self.run(&args[0][0], &args[0][1])).await.err();
                failed.map(|failure| failure.name).into()
            }
            other => panic!("there is no operation {other}"),
        })
    }

    async fn scan(&self, args: &Json) -> Result<Json, Failure> {
        let (limit, reverse) = (args[1].as_u64().unwrap() as usize, args[2] == true);
        let options = ScanOptions { limit, reverse, ..ScanOptions::default() };
        let mut scan =
            self.client.scan_stream(KeyRange::prefix(text(&args[0]).to_owned()), options).await?;
        let mut found = vec![];
        while let Some(page) = scan.next_page().await? {
            found.extend(page.iter().map(|item| {
                json!([json_of(item.key.as_bytes()), json_of(item.record.value.as_bytes())])
            }));
        }
        Ok(found.into())
    }

    async fn transact(&self, operations: &Json) -> Result<Json, Failure> {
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
                        "set" => transaction.set(key, text(&operation[2])),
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

    async fn call(&self, kind: CallKind, args: &Json) -> Result<Json, Failure> {
        let val = |arg: &Json| match arg {
            Json::Number(number) => Val::U64(number.as_u64().unwrap()),
            other => Val::String(text(other).into()),
        };
        let vals: Vec<Val> = args[2].as_array().unwrap().iter().map(val).collect();
        let (component, function, key) = (text(&args[0]), text(&args[1]), text(&args[3]));
        let called =
            aspen_bindings::call(&self.client, kind, component, function, key.as_bytes(), &vals)
                .await?;
        // The packages raise this as an exception.
        called
            .value
            .map(val_json)
            .map_err(|error| Failure::new("FunctionError", format!("{error:?}")))
    }
}

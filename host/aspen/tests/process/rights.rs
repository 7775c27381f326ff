//! Quotas, prefix budgets, signed components, invitations, the audit log, and principals in
//! functions.

use std::num::NonZeroU32;
use std::path::Path;
use std::time::{Duration, Instant};

use aspen_client::{AUDIT_PREFIX, ConsumerOptions, KeyRange, ScanOptions, WatchFrom};
use aspen_tests::guests;
use serde_json::{Value as Json, json};

use crate::server::{Server, run};
use crate::txn::Node;

/// A component that returns the caller information from its context.
const WHO: &str = r#"(component
    (import "aspen:function/context@0.1.0" (instance $context
        (export "principal" (func (result (option string)))) (export "roles" (func (result (list string))))))
    (core module $memory (memory (export "m") 1) (global $at (mut i32) (i32.const 0))
        (func (export "r") (param i32 i32 i32 i32) (result i32)
            (global.set $at (i32.add (global.get $at) (i32.const 256))) (global.get $at)))
    (core instance $mem (instantiate $memory))
    (alias core export $mem "m" (core memory $m))
    (alias core export $mem "r" (core func $r))
    (core func $principal (canon lower (func $context "principal") (memory $m) (realloc $r)))
    (core func $roles (canon lower (func $context "roles") (memory $m) (realloc $r)))
    (core module $who
        (import "c" "principal" (func $principal (param i32))) (import "c" "roles" (func $roles (param i32)))
        (func (export "run") (result i32) (call $principal (i32.const 0)) (call $roles (i32.const 12)) (i32.const 0)))
    (core instance $i (instantiate $who (with "c" (instance
        (export "principal" (func $principal)) (export "roles" (func $roles))))))
    (func (export "run") (result (tuple (option string) (list string))) (canon lift (core func $i "run") (memory $m))))"#;

fn write(node: &Node, name: &str, bytes: impl AsRef<[u8]>) -> String {
    std::fs::write(node.file(name), bytes).unwrap();
    node.file(name)
}

/// Runs a command with another ticket.
fn with(ticket: &str, line: &str) -> (i32, String, String) {
    run(Path::new(ticket), &line.split(' ').collect::<Vec<_>>())
}

#[test]
fn process_function_knows_the_principal_of_its_caller() {
    let node = Node::start(2);
    let who = write(&node, "who.wasm", wat::parse_str(WHO).unwrap());
    node.does(&format!("upload {who} --name who"));
    assert_eq!(node.does("call who run --key k"), "(none, [])");
    node.does("access role till call:who query:who");
    node.does("access role clerk call:who query:who");
    let ada = node.does("access add ada --role till");
    for line in ["call who run --key k", "call who run --key k --across", "query who run --key k"] {
        assert_eq!(with(&ada, line).1, r#"(some("ada"), ["till"])"#, "{line}");
    }
    // Other roles with the same permissions.
    node.does("access change ada --role till --role clerk");
    assert_eq!(with(&ada, "call who run --key k").1, r#"(some("ada"), ["clerk", "till"])"#);
}

#[test]
fn process_quota_counts_old_keys_and_refuses_every_way_to_write() {
    let node = Node::start(3);
    let lines = (0..5000)
        .map(|n| format!("{}\n", json!({ "key": format!("account/{{t}}{n:04}"), "value": "" })));
    node.does(&format!("import {}", write(&node, "keys.json", lines.collect::<String>())));
    node.does(&format!(
        "upload {} --name bank",
        write(&node, "bank.wasm", guests::component("bank"))
    ));
    let set = node.does("quota account/{t}* --keys 5000");
    assert_eq!(set, "account/{t}*  5000 of 5000 keys, 75 kB; fullest shard 100%");
    let (over, open) = (
        "over quota: account/{t}* may hold 5000 keys: delete",
        "call bank open --key {t} {t}ada 1",
    );
    for line in ["put account/{t}x 1", open, &format!("{open} --across")] {
        node.fails(line, 1, over);
    }
    let across =
        node.run(&["txn", "set a 1", "set b 1", "set c 1", "set d 1", "set account/{t}x 1"]);
    assert!(across.2.contains(over) && node.run(&["get", "a"]).0 == 4, "{across:?}");
    node.does("delete account/{t}0000");
    node.does(open);
    node.does("quota log/* --size 30");
    let node = node.crash();
    node.fails("put log/1 123456", 1, "log/* may hold 30 bytes, 10 of them on this shard");
    assert_eq!(node.run(&["verify"]).0, 0);

    node.does("access role logger write:log/*");
    let logger = node.does("access add logger --role logger");
    assert_eq!(with(&logger, "quota").1, "log/*  0 keys, 0 B of 30 B; fullest shard 0%");
    assert!(with(&logger, "quota log/* --remove").2.contains("permission admin"));
    assert!(node.does("access usage").contains("5000 of 5000 keys"));
    node.does("quota log/* --remove");
    node.does("put log/1 123456");
    node.fails("quota log/* --remove", 4, "not found: quota log/*");
    node.fails("quota log/* --keys 2", 2, "some would get no key");
    node.fails("quota log/ --keys 1", 2, "write 'log/*'");
}

#[test]
fn process_name_that_demands_a_signature_takes_no_other_component() {
    let node = Node::start(2);
    let bank = write(&node, "bank.wasm", guests::component("bank"));
    let who = write(&node, "who.wasm", wat::parse_str(WHO).unwrap());
    let [good, other] = ["good.key", "other.key"].map(|name| node.file(name));
    let [key, _] = [&good, &other].map(|file| node.does(&format!("access new-key {file}")));
    node.does("access role release sign:shop*");
    node.does(&format!("access add ci --role release --key {key}"));
    assert_eq!(node.does("access who sign:shop"), "ci", "no administrator");
    let unsigned = "shop takes only components that ci has signed";
    let sign = |file, name, key| node.does(&format!("sign {file} --name {name} --key-file {key}"));
    let upload = format!("upload {bank} --name shop --signature {bank}.sig");
    node.fails(&format!("upload {bank} --name shop"), 1, unsigned);
    sign(&bank, "shop", &other);
    node.fails(&upload, 1, unsigned);
    sign(&bank, "shop-test", &good);
    node.fails(&upload, 1, "signed for the name shop-test");
    let renamed =
        std::fs::read_to_string(format!("{bank}.sig")).unwrap().replace("shop-test", "shop");
    write(&node, "bank.wasm.sig", renamed);
    node.fails(&upload, 1, "the signature is not one of this component");
    sign(&bank, "shop", &good);
    node.does(&upload);

    node.does(&format!("upload {who} --name free"));
    let alias = "alias shop free --allow-breaking";
    node.fails(alias, 1, unsigned);
    node.fails("canary shop --to free --percent 5 --allow-breaking", 1, unsigned);
    node.fails(&format!("{alias} --signature {bank}.sig"), 1, "signed for another component");
    node.fails(&format!("{alias} --signature {bank}"), 1, "no file of `aspen sign`");
    node.fails(
        &format!("sign {who} --name a --key-file {good} --output {good}"),
        1,
        "is not a signature",
    );
    sign(&who, "shop", &good);
    node.does(&format!("{alias} --signature {who}.sig"));
    let node = node.crash();
    node.does("rollback shop");
    node.does("access remove ci");
    node.fails("rollback shop", 1, "no principal has the permission sign:shop");
    node.does("call shop open --key account/ada ada 1");
    node.does("access remove-role release");
    node.does("rollback shop");
}

#[test]
fn process_invitation_lets_one_node_in_once() {
    let node = Node::start(1);
    let join =
        |name, ticket| Server::try_start(&["node", "--data", &node.file(name), "--join", ticket]);
    let refused = |name, ticket, words| {
        let errors = join(name, ticket).err().unwrap();
        assert!(errors.contains(words), "{name}: {errors}");
    };
    let late = node.does("access invite late --expires 1ms");
    refused("late", &late, "no permission any more");
    let once = node.does("access invite n2");
    let second = join("n2", &once).unwrap();
    refused("other", &once, "has let a node in already");
    assert_eq!(with(&once, "get a").0, 1);

    let key = node.does(&format!("access new-key {}", node.file("n3/node.key")));
    let named = node.does(&format!("access invite n3 --node-key {key}"));
    refused("other", &named, "takes the permission join:");
    let _third = join("n3", &named).unwrap();

    // The disk of a removed node has its key and its ticket.
    assert_eq!(node.run(&["cluster", "remove-node", "2", "--force"]).0, 0);
    second.kill();
    std::fs::create_dir(node.file("again")).unwrap();
    std::fs::copy(node.file("n2/node.key"), node.file("again/node.key")).unwrap();
    refused("again", &once, "has let a node in already");
    let changes = node.does("audit --kind change");
    assert!(
        changes.contains(&format!("node {key}@")) && changes.ends_with("node n2 removed"),
        "{changes}"
    );
}

#[test]
fn process_audit_log_has_each_change_once_and_counts_refusals() {
    let node = Node::start(3);
    node.does("access role reader read");
    let added: Json = node.does("access add ada --role reader --json").parse().unwrap();
    let ada = added["ticket"].as_str().unwrap();
    node.does(&format!(
        "upload {} --name who",
        write(&node, "who.wasm", wat::parse_str(WHO).unwrap())
    ));
    node.does("retention --time 2s");
    node.does("put a secret");
    let node = node.crash();
    node.fails("access remove-role reader", 1, "is held by ada");
    (0..3).for_each(|_| assert_eq!(with(ada, "put a 1").0, 1));
    assert!(with(ada, "audit").2.contains("permission admin"));
    node.does("access remove ada");
    assert_eq!(with(ada, "get a").0, 1);

    let events = |kind: &str| -> Vec<Json> {
        let lines = node.does(&format!("audit --json --kind {kind}"));
        lines.lines().map(|line| line.parse().unwrap()).collect()
    };
    let wanted = [
        "role reader may read",
        "principal ada, roles reader",
        "retention 2000 ms",
        "role reader removed",
        "not done: role reader removed: role reader is held",
        "principal ada removed",
    ];
    let changes = events("change");
    assert_eq!(changes.len(), wanted.len(), "{changes:#?}");
    for (event, wanted) in changes.iter().zip(wanted) {
        assert!(event["what"].as_str().unwrap().starts_with(wanted), "{event}");
    }
    assert_eq!((&changes[5]["by"], &changes[5]["from"]), (&json!("founder"), &json!("127.0.0.1")));
    assert_eq!(node.run(&["audit", "--follow", "--timeout", "5s"]).0, 0);
    let deploys = events("deploy");
    assert!(deploys.len() == 1 && deploys[0].to_string().contains("name who points to sha256:"));
    // These changes differ only after the point where their text is truncated.
    let long = format!("access role long read:{}", "k".repeat(600));
    node.does(&long);
    node.does(&format!("{long} admin"));
    assert_eq!(events("change").len(), wanted.len() + 2);
    let begun = Instant::now();
    while events("unauthenticated").is_empty() {
        assert!(begun.elapsed() < Duration::from_secs(90), "no stranger is recorded");
    }
    let denials = events("denial").into_iter();
    let denials = denials.filter(|it| it["by"] == "ada" && it["what"] == "lacks write:a");
    assert_eq!(denials.map(|it| it["count"].as_u64().unwrap()).sum::<u64>(), 3);
}

#[test]
fn process_audit_log_is_a_range_that_administrators_scan_and_watch() {
    let node = Node::start(2);
    node.does("access role all read write backup observe");
    let ada = node.does("access add ada --role all");
    for line in ["scan _aspen/audit/", "watch _aspen/audit/"] {
        assert!(with(&ada, line).2.contains("permission admin"), "{line}");
    }
    for line in ["delete --prefix KEY", "put KEY forged", "get KEY", "versions KEY", "export KEY"] {
        node.fails(&line.replace("KEY", "_aspen/audit/change/0"), 1, "only a plain scan or watch");
    }
    let scanned = node.does("scan _aspen/audit/change/");
    assert!(
        scanned.lines().count() == 2 && scanned.contains("principal ada, roles all"),
        "{scanned}"
    );
    node.with_client(async |client| {
        let all = || KeyRange::prefix(AUDIT_PREFIX);
        let one = ScanOptions { limit: 1, ..ScanOptions::default() };
        let first = client.scan_page(all(), one).await.unwrap();
        let second = client.scan_on(&first.next.unwrap(), one).await.unwrap();
        let keys = first.items.iter().chain(&second.items).map(|item| item.key.to_string());
        assert!(keys.eq([1, 2].map(|number| format!("_aspen/audit/change/{number:020}"))));

        let options = ConsumerOptions { from: WatchFrom::Start, ..Default::default() };
        let mut keeper = client.consumer("keeper", all(), options).unwrap();
        assert_eq!(keeper.next().await.unwrap().changes[0].key, first.items[0].key);
        keeper.commit(client.transaction()).await.unwrap();

        let mut watch = client.watch(all(), Default::default()).await.unwrap();
        assert_eq!(with(&ada, "unschedule x --key k").0, 1);
        let (key, event) = loop {
            let change = watch.next().await.unwrap().changes.pop().unwrap();
            let event: Json =
                serde_json::from_slice(change.after.unwrap().value.unwrap().as_bytes()).unwrap();
            if event["what"] == "lacks deploy:x" {
                break (change.key.to_string(), event);
            }
        };
        assert!(key.starts_with("_aspen/audit/denial/0") && event["by"] == "ada", "{key} {event}");
    });
}

#[test]
fn process_budget_of_a_prefix_holds_back_all_its_clients_and_no_other_key() {
    let node = Node::start(2);
    node.does("access role all read write");
    node.does("access role none read:other");
    let (ada, eve) =
        (node.does("access add ada --role all"), node.does("access add eve --role none"));
    assert!(with(&ada, "access budget slow/* 1").2.contains("permission admin"));
    node.fails("access budget slow/* 0", 2, "a number from 1");
    node.does("access budget slow/* 1");
    let node = node.crash();
    assert!(with(&eve, "get slow/a").2.contains("access denied"));
    // 256 units: the bucket is empty for minutes.
    node.with_client(async |client| client.put("slow/a", vec![7; 1 << 20]).await.unwrap());
    for line in ["get slow/b", "put slow/b 1", "scan slow/x", "watch slow/"] {
        let (code, _, errors) = with(&ada, line);
        assert!(code != 0 && errors.contains("ask again in"), "{line}: {errors}");
    }
    node.does(&format!(
        "upload {} --name who",
        write(&node, "who.wasm", wat::parse_str(WHO).unwrap())
    ));
    // The function's key scope decides, regardless of the key that the caller passes.
    for (key_scope, key, counts) in [
        ("slow/x*", "k", true),
        ("other*", "slow/a", false),
        ("s*", "slow/a", true),
        ("s*", "s", false),
        ("--everything", "slow/a", true),
    ] {
        node.does(&format!("access scope who {key_scope}"));
        for verb in ["call", "query"] {
            let (_, _, errors) = node.run(&[verb, "who", "run", "--key", key]);
            assert_eq!(errors.contains("ask again in"), counts, "{key_scope} {key}: {errors}");
        }
    }
    assert_eq!(with(&ada, "put slowly 1").0, 0);
    node.does(&format!("backup {}", node.file("backup")));
    assert!(node.does("access usage").contains("slow/*  budget 1: 1 requests, 257 units"));
    assert!(node.does("audit").contains("budget slow/*: 1 units a second"));

    // Each page costs over a second of this budget, so a snapshot scan waits between pages.
    node.does("access budget slow/* any");
    node.with_client(async |client| {
        for key in ["slow/b", "slow/c"] {
            client.put(key, vec![7; 1 << 20]).await.unwrap();
        }
        node.does("access budget slow/* 200");
        let options = ScanOptions { snapshot: true, ..ScanOptions::default() };
        assert_eq!(client.scan(KeyRange::prefix("slow/"), options).await.unwrap().len(), 3);
        for number in 1..=256 {
            let set = client
                .set_budget(&format!("{number}/*").parse().unwrap(), Some(NonZeroU32::MIN))
                .await;
            assert_eq!(
                set.is_err_and(|error| error.to_string().contains("limit is 256")),
                number == 256
            );
        }
    });
}

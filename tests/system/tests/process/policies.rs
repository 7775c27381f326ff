//! Quotas, prefix budgets, signed components, invitations, the audit log, and principals in
//! functions.

use std::num::NonZeroU32;
use std::path::Path;
use std::time::{Duration, Instant};

use aspen_client::{AUDIT_PREFIX, ConsumerOptions, KeyRange, ReadAt, ScanOptions, WatchFrom};
use aspen_tests::guests;
use serde_json::{Value as Json, json};

use crate::process::server::{Server, run};
use crate::process::txn::Node;

/// A component that returns the caller information from its context.
const WHO: &str = r#"(component
    (import "aspen:function/context@0.1.0" (instance $context
        (export "principal" (func (result (option string))))
        (export "roles" (func (result (list string))))))
    (core module $memory (memory (export "m") 1) (global $at (mut i32) (i32.const 0))
        (func (export "r") (param i32 i32 i32 i32) (result i32)
            (global.set $at (i32.add (global.get $at) (i32.const 256))) (global.get $at)))
    (core instance $mem (instantiate $memory))
    (alias core export $mem "m" (core memory $m))
    (alias core export $mem "r" (core func $r))
    (core func $principal (canon lower (func $context "principal") (memory $m) (realloc $r)))
    (core func $roles (canon lower (func $context "roles") (memory $m) (realloc $r)))
    (core module $who
        (import "c" "principal" (func $principal (param i32)))
        (import "c" "roles" (func $roles (param i32)))
        (func (export "run") (result i32)
            (call $principal (i32.const 0))
            (call $roles (i32.const 12)) (i32.const 0)))
    (core instance $i (instantiate $who (with "c" (instance
        (export "principal" (func $principal)) (export "roles" (func $roles))))))
    (func (export "run") (result (tuple (option string) (list string)))
        (canon lift (core func $i "run") (memory $m))))"#;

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
    node.does("auth role till call:who query:who");
    node.does("auth role clerk call:who query:who");
    let ada = node.does("auth add ada --role till");
    for line in
        ["call who run --key k", "call who run --key k --cross-shard", "query who run --key k"]
    {
        assert_eq!(with(&ada, line).1, r#"(some("ada"), ["till"])"#, "{line}");
    }
    // Switch to a different set of roles that grants the same permissions.
    node.does("auth change ada --role till --role clerk");
    assert_eq!(with(&ada, "call who run --key k").1, r#"(some("ada"), ["clerk", "till"])"#);
}

#[test]
fn process_quota_counts_existing_keys_and_covers_every_write_path() {
    let node = Node::start(3);
    let lines = (0..5000)
        .map(|n| format!("{}\n", json!({ "key": format!("account/{{t}}{n:04}"), "value": "" })));
    node.does(&format!("data import {}", write(&node, "keys.json", lines.collect::<String>())));
    node.does(&format!(
        "upload {} --name bank",
        write(&node, "bank.wasm", guests::component("bank"))
    ));
    let set = node.does("auth quota account/{t}* --keys 5000");
    assert_eq!(set, "account/{t}*  5000 of 5000 keys, 73.2 KiB; fullest shard 100%");
    let (over, open) = (
        "quota exceeded: account/{t}* is limited to 5000 keys: delete",
        "call bank open --key {t} {t}ada 1",
    );
    for line in ["put account/{t}x 1", open, &format!("{open} --cross-shard")] {
        node.fails(line, 10, over);
    }
    let across =
        node.run(&["txn", "set a 1", "set b 1", "set c 1", "set d 1", "set account/{t}x 1"]);
    assert!(across.2.contains(over) && node.run(&["get", "a"]).0 == 4, "{across:?}");
    node.does("delete account/{t}0000");
    node.does(open);
    node.does("auth quota log/* --size 30");
    let node = node.crash();
    node.fails("put log/1 123456", 10, "log/* is limited to 30 bytes (10 on this shard)");
    assert_eq!(node.run(&["cluster", "verify"]).0, 0);

    node.does("auth role logger write:log/*");
    let logger = node.does("auth add logger --role logger");
    assert_eq!(with(&logger, "auth quota").1, "log/*  0 keys, 0 B of 30 B; fullest shard 0%");
    assert!(with(&logger, "auth quota log/* --remove").2.contains("permission admin"));
    assert!(node.does("auth usage").contains("5000 of 5000 keys"));
    node.does("auth quota log/* --remove");
    node.does("put log/1 123456");
    node.fails("auth quota log/* --remove", 4, "quota log/* does not exist");
    node.fails("auth quota log/* --keys 2", 2, "at least one key per shard");
    node.fails("auth quota log/ --keys 1", 2, "use 'log/*'");
}

#[test]
fn process_alias_that_requires_a_signature_rejects_other_components() {
    let node = Node::start(2);
    let bank = write(&node, "bank.wasm", guests::component("bank"));
    let who = write(&node, "who.wasm", wat::parse_str(WHO).unwrap());
    let [good, other] = ["good.key", "other.key"].map(|name| node.file(name));
    let [key, _] = [&good, &other].map(|file| node.does(&format!("auth new-key {file}")));
    node.does("auth role release sign:shop*");
    node.does(&format!("auth add ci --role release --key {key}"));
    assert_eq!(node.does("auth who sign:shop"), "ci", "no administrator");
    let unsigned = "shop accepts only components signed by ci";
    let sign = |file, name, key| {
        node.does(&format!("function sign {file} --name {name} --key-file {key}"))
    };
    let upload = format!("upload {bank} --name shop --signature {bank}.sig");
    node.fails(&format!("upload {bank} --name shop"), 9, unsigned);
    sign(&bank, "shop", &other);
    node.fails(&upload, 9, unsigned);
    sign(&bank, "shop-test", &good);
    node.fails(&upload, 1, "signature is for alias shop-test");
    let renamed =
        std::fs::read_to_string(format!("{bank}.sig")).unwrap().replace("shop-test", "shop");
    write(&node, "bank.wasm.sig", renamed);
    node.fails(&upload, 2, "the signature is not valid for this component");
    sign(&bank, "shop", &good);
    node.does(&upload);

    node.does(&format!("upload {who} --name free"));
    let alias = "function alias shop free --allow-breaking";
    node.fails(alias, 9, unsigned);
    node.fails("function canary shop --to free --percent 5 --allow-breaking", 9, unsigned);
    node.fails(&format!("{alias} --signature {bank}.sig"), 1, "for a different component");
    node.fails(&format!("{alias} --signature {bank}"), 1, "not a valid signature file");
    node.fails(
        &format!("function sign {who} --name a --key-file {good} --output {good}"),
        1,
        "is not a signature",
    );
    sign(&who, "shop", &good);
    node.does(&format!("{alias} --signature {who}.sig"));
    let node = node.crash();
    node.does("function rollback shop");
    node.does("auth remove ci");
    node.fails("function rollback shop", 9, "no principal has the permission sign:shop");
    node.does("call shop open --key account/ada ada 1");
    node.does("auth remove-role release");
    node.does("function rollback shop");
}

#[test]
fn process_invitation_admits_one_node_once() {
    let node = Node::start(1);
    let join =
        |name, ticket| Server::try_start(&["node", "--data", &node.file(name), "--join", ticket]);
    let refused = |name, ticket, words| {
        let errors = join(name, ticket).err().unwrap();
        assert!(errors.contains(words), "{name}: {errors}");
    };
    let late = node.does("auth invite late --expires 1ms");
    refused("late", &late, "has expired or been revoked");
    let once = node.does("auth invite n2");
    // A replacement that cannot succeed must not use up the invitation.
    let replace = ["node", "--data", &node.file("n2"), "--join", &once, "--replace", "1"];
    let errors = Server::try_start(&replace).err().unwrap();
    assert!(errors.contains("requires the permission admin"), "{errors}");
    let second = join("n2", &once).unwrap();
    refused("other", &once, "has already been used");
    assert_eq!(with(&once, "get a").0, 9);

    let key = node.does(&format!("auth new-key {}", node.file("n3/node.key")));
    let named = node.does(&format!("auth invite n3 --node-key {key}"));
    refused("other", &named, "requires the permission join:");
    let _third = join("n3", &named).unwrap();

    // A removed node's disk still contains its key and ticket.
    assert_eq!(node.run(&["cluster", "remove-node", "2", "--force"]).0, 0);
    second.kill();
    std::fs::create_dir(node.file("again")).unwrap();
    std::fs::copy(node.file("n2/node.key"), node.file("again/node.key")).unwrap();
    refused("again", &once, "has already been used");
    let changes = node.does("auth audit --kind change");
    assert!(
        changes.contains(&format!("node {key}@")) && changes.ends_with("node n2 removed"),
        "{changes}"
    );
}

#[test]
fn process_audit_log_records_each_change_once_and_counts_denials() {
    let node = Node::start(3);
    node.does("auth role reader read");
    let added: Json = node.does("auth add ada --role reader --json").parse().unwrap();
    let ada = added["ticket"].as_str().unwrap();
    node.does(&format!(
        "upload {} --name who",
        write(&node, "who.wasm", wat::parse_str(WHO).unwrap())
    ));
    node.does("cluster retention --time 2s");
    node.does("put a secret");
    let node = node.crash();
    node.fails("auth remove-role reader", 1, "is still assigned to ada");
    (0..3).for_each(|_| assert_eq!(with(ada, "put a 1").0, 9));
    assert!(with(ada, "auth audit").2.contains("permission admin"));
    node.does("auth remove ada");
    assert_eq!(with(ada, "get a").0, 9);

    let events = |kind: &str| -> Vec<Json> {
        let lines = node.does(&format!("auth audit --json --kind {kind}"));
        lines.lines().map(|line| line.parse().unwrap()).collect()
    };
    let wanted = [
        "role reader grants read",
        "principal ada, roles reader",
        "retention 2000 ms",
        "role reader removed",
        "rejected: role reader removed: role reader is still assigned",
        "principal ada removed",
    ];
    let changes = events("change");
    assert_eq!(changes.len(), wanted.len(), "{changes:#?}");
    for (event, wanted) in changes.iter().zip(wanted) {
        assert!(event["what"].as_str().unwrap().starts_with(wanted), "{event}");
    }
    assert_eq!((&changes[5]["by"], &changes[5]["from"]), (&json!("root"), &json!("127.0.0.1")));
    assert_eq!(node.run(&["auth", "audit", "--follow", "--timeout", "5s"]).0, 0);
    let deploys = events("deploy");
    assert!(deploys.len() == 1 && deploys[0].to_string().contains("alias who points to sha256:"));
    // These changes differ only after the point where their text is truncated.
    let long = format!("auth role long read:{}", "k".repeat(600));
    node.does(&long);
    node.does(&format!("{long} admin"));
    assert_eq!(events("change").len(), wanted.len() + 2);
    let started = Instant::now();
    while events("unauthenticated").is_empty() {
        assert!(started.elapsed() < Duration::from_secs(90), "no unknown key is recorded");
    }
    let denials = events("denial").into_iter();
    let denials =
        denials.filter(|it| it["by"] == "ada" && it["what"] == "missing permission write:a");
    assert_eq!(denials.map(|it| it["count"].as_u64().unwrap()).sum::<u64>(), 3);
}

#[test]
fn process_audit_log_is_a_range_that_administrators_scan_and_watch() {
    let node = Node::start(2);
    node.does("auth role all read write backup observe");
    let ada = node.does("auth add ada --role all");
    for line in ["scan _aspen/audit/", "watch _aspen/audit/"] {
        assert!(with(&ada, line).2.contains("permission admin"), "{line}");
    }
    for line in
        ["delete --prefix KEY", "put KEY forged", "get KEY", "data versions KEY", "data export KEY"]
    {
        node.fails(
            &line.replace("KEY", "_aspen/audit/change/0"),
            2,
            "only plain scans and watches",
        );
    }
    let scanned = node.does("scan _aspen/audit/change/");
    assert!(
        scanned.lines().count() == 2 && scanned.contains("principal ada, roles all"),
        "{scanned}"
    );
    node.with_client(async |client| {
        let all = || KeyRange::prefix(AUDIT_PREFIX);
        let one = ScanOptions::default().limit(1);
        let first = client.scan_page(all(), one).await.unwrap();
        let second = client.resume_scan_page(&first.next.unwrap(), one).await.unwrap();
        let keys = first.items.iter().chain(&second.items).map(|item| item.key.to_string());
        assert!(keys.eq([1, 2].map(|number| format!("_aspen/audit/change/{number:020}"))));

        let options = ConsumerOptions::default().from(WatchFrom::Start);
        let mut keeper = client.consumer("keeper", all(), options).unwrap();
        assert_eq!(keeper.recv().await.unwrap().changes[0].key, first.items[0].key);
        keeper.commit(client.transaction()).await.unwrap();

        let mut watch = client.watch(all(), Default::default()).await.unwrap();
        assert_eq!(with(&ada, "function timer cancel x k").0, 9);
        let (key, event) = loop {
            let change = watch.recv().await.unwrap().changes.pop().unwrap();
            let event: Json =
                serde_json::from_slice(change.after.unwrap().value.unwrap().as_bytes()).unwrap();
            if event["what"] == "missing permission deploy:x" {
                break (change.key.to_string(), event);
            }
        };
        assert!(key.starts_with("_aspen/audit/denial/0") && event["by"] == "ada", "{key} {event}");
    });
}

#[test]
fn process_prefix_budget_throttles_all_clients_on_that_prefix_only() {
    let node = Node::start(2);
    node.does("auth role all read write");
    node.does("auth role none read:other");
    let (ada, eve) = (node.does("auth add ada --role all"), node.does("auth add eve --role none"));
    assert!(with(&ada, "auth budget slow/* 1").2.contains("permission admin"));
    node.fails("auth budget slow/* 0", 2, "a number from 1");
    node.does("auth budget slow/* 1");
    let node = node.crash();
    assert!(with(&eve, "get slow/a").2.contains("access denied"));
    // This write costs 256 budget units, which leaves the token bucket empty for minutes.
    node.with_client(async |client| client.put("slow/a", vec![7; 1 << 20]).await.unwrap());
    for line in ["get slow/b", "put slow/b 1", "scan slow/x", "watch slow/"] {
        let (code, _, errors) = with(&ada, line);
        assert!(code != 0 && errors.contains("retry in"), "{line}: {errors}");
    }
    node.does(&format!(
        "upload {} --name who",
        write(&node, "who.wasm", wat::parse_str(WHO).unwrap())
    ));
    // The function's key scope determines whether the budget applies, regardless of the key that
    // the caller passes.
    for (key_scope, key, counts) in [
        ("slow/x*", "k", true),
        ("other*", "slow/a", false),
        ("s*", "slow/a", true),
        ("s*", "s", false),
        ("--everything", "slow/a", true),
    ] {
        node.does(&format!("auth scope who {key_scope}"));
        for verb in ["call", "query"] {
            let (_, _, errors) = node.run(&[verb, "who", "run", "--key", key]);
            assert_eq!(errors.contains("retry in"), counts, "{key_scope} {key}: {errors}");
        }
    }
    assert_eq!(with(&ada, "put slowly 1").0, 0);
    node.does(&format!("backup {}", node.file("backup")));
    assert!(node.does("auth usage").contains("slow/*  budget 1: 1 requests, 257 units"));
    assert!(node.does("auth audit").contains("budget slow/*: 1 units per second"));

    // Each page uses more than one second's budget, so a snapshot scan waits between pages.
    node.does("auth budget slow/* any");
    node.with_client(async |client| {
        for key in ["slow/b", "slow/c"] {
            client.put(key, vec![7; 1 << 20]).await.unwrap();
        }
        node.does("auth budget slow/* 200");
        let options = ScanOptions::default().at(ReadAt::Snapshot);
        assert_eq!(client.scan_all(KeyRange::prefix("slow/"), options).await.unwrap().len(), 3);
        for number in 1..=256 {
            let set = client
                .admin()
                .set_budget(&format!("{number}/*").parse().unwrap(), Some(NonZeroU32::MIN))
                .await;
            assert_eq!(
                set.is_err_and(|error| error.to_string().contains("limit is 256")),
                number == 256
            );
        }
    });
}

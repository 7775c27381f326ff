//! Tests tenant isolation on the command line: node tickets, rotation, indirect access paths, and
//! restore.

use std::path::Path;
use std::time::{Duration, Instant};

use aspen_client::Ticket;
use aspen_tests::guests;
use serde_json::Value as Json;

use crate::process::server::{Server, run};
use crate::process::txn::Node;

/// Runs a command with another ticket.
fn with(ticket: &str, line: &str) -> (i32, String, String) {
    run(Path::new(ticket), &line.split(' ').collect::<Vec<_>>())
}

fn bank(node: &Node) -> String {
    std::fs::write(node.file("bank.wasm"), guests::component("bank")).unwrap();
    node.file("bank.wasm")
}

#[test]
fn process_ticket_of_a_joined_node_is_revoked_with_the_node() {
    let node = Node::start(1);
    let (first, second, third) = (node.dir.to_str().unwrap(), node.file("n2"), node.file("n3"));
    let joined = Server::start(&["node", "--data", &second, "--join", first]);
    let _third = Server::start(&["node", "--data", &third, "--join", &second]);
    let secret = |dir: &str| {
        let text = std::fs::read_to_string(Path::new(dir).join("ticket")).unwrap();
        text.parse::<Ticket>().unwrap().secret().unwrap().public()
    };
    assert!(secret(first) != secret(&second) && secret(&second) != secret(&third));
    let identity = std::fs::read_to_string(node.file("n3/node.json")).unwrap();
    let identity: Json = identity.parse().unwrap();
    let own: Json = std::fs::read_to_string(node.dir.join("node.json")).unwrap().parse().unwrap();
    assert_eq!(identity["clients"], own["clients"], "the first ticket works on every node");
    assert_eq!(with(&second, "put a 1").0, 0);
    let removed = with(&second, "cluster remove-node 2 --force");
    assert_eq!(removed.0, 0, "{removed:?}");
    joined.kill();
    let (code, _, errors) = with(&second, "get a");
    assert!(code == 9 && errors.contains("node n2, which was removed"), "{code} {errors}");
    assert_eq!(with(&third, "get a").1, "1");
}

#[test]
fn process_rotation_and_release_keep_the_name_of_a_principal() {
    let node = Node::start(2);
    node.does("auth role app read write");
    let old = node.does("auth add ada --role app");
    assert_eq!(with(&old, "put code 1 --ttl 1h").0, 0);
    let new = node.does("auth rotate ada");
    assert!(node.does("auth").contains("(old key until "));
    node.fails("auth rotate ada", 1, "already has two valid public keys");
    assert!([&old, &new].iter().all(|ticket| with(ticket, "get code").0 == 0));
    node.does("auth rotate ada --finish");
    assert_eq!((with(&old, "get code").0, with(&new, "get code").0), (9, 0));
    node.fails("auth rotate root --overlap 0s", 1, "cannot revoke your own permissions");
    let initial_admin = node.does("auth rotate root");
    assert_eq!(with(&initial_admin, "auth rotate root --finish").0, 0);
    assert_eq!(node.run(&["get", "code"]).0, 9, "the first ticket is revoked");

    assert!(with(&new, "auth holdings").2.contains("permission admin"));
    let held: Json = with(&initial_admin, "auth holdings --json").1.parse().unwrap();
    let ada = held.as_array().unwrap().iter().find(|row| row["principal"] == "ada").unwrap();
    assert_eq!((&ada["leases"], &ada["sessions"]), (&1.into(), &1.into()));
    assert_eq!(with(&initial_admin, "auth release nobody").0, 4);
    assert_eq!(with(&initial_admin, "auth remove ada").0, 0);
    assert!(with(&initial_admin, "auth release ada").2.contains("1 leases remain"));
    assert_eq!(with(&initial_admin, "get code").0, 0);
    assert!(with(&initial_admin, "auth release ada --leases").1.ends_with("1 leases"));
    let started = Instant::now();
    while with(&initial_admin, "get code").0 != 4 {
        assert!(started.elapsed() < Duration::from_secs(60), "the key stays");
    }
}

#[test]
fn process_call_permission_does_not_allow_dry_runs() {
    let node = Node::start(1);
    node.does(&format!("upload {} --name bank", bank(&node)));
    node.does("auth role till call:bank");
    let till = node.does("auth add till --role till");
    let open = "bank open --key account/ada ada 1";
    for (line, needs) in [
        (format!("query {open}"), "query:bank:open"),
        (format!("query {open} --at 0s"), "dry-run:bank:open"),
        (format!("call {open} --dry-run"), "dry-run:bank:open"),
    ] {
        let errors = with(&till, &line).2;
        assert!(errors.contains(&format!("permission {needs}")), "{line}: {errors}");
    }
    node.does("auth role till query:bank");
    let errors = with(&till, &format!("query {open}")).2;
    assert!(errors.contains("writes <hidden>") && !errors.contains("account/"), "{errors}");
}

#[test]
fn process_restore_keeps_the_owners_of_leases_and_the_scope_of_deployers() {
    let node = Node::start(2);
    node.does("auth role app deploy:own read:account/own* write:account/own*");
    let ada = node.does("auth add ada --role app");
    assert_eq!(with(&ada, &format!("upload {} --name own", bank(&node))).0, 0);
    let lease = with(&ada, "lease grant 1h --key account/own").1;
    node.does(&format!("backup {}", node.file("backup")));
    let data = node.file("restored");
    assert_eq!(node.run(&["backup", "restore", &node.file("backup"), "--data", &data]).0, 0);
    let _server = Server::start(&["node", "--data", &data]);
    assert_eq!(with(&data, "call own open --key account/own own 1").0, 0);
    assert!(with(&data, "call own open --key account/x x 1").2.contains("outside its key scope"));
    let [ada, eve] =
        ["ada", "eve"].map(|name| with(&data, &format!("auth add {name} --role app")).1);
    let revoke = format!("lease revoke {}", lease.trim_start_matches("lease "));
    assert!(with(&eve, &revoke).2.contains("another principal"));
    assert_eq!(with(&ada, &revoke).0, 0);
}

/// Waits until the named timer has failed, and returns its run count.
fn wait_until_failed(ticket: &str, name: &str) -> Json {
    let started = Instant::now();
    loop {
        let found = timer(ticket, name);
        if found["state"] == "failed" {
            return found["runs"].clone();
        }
        assert!(started.elapsed() < Duration::from_secs(60), "it still runs: {found}");
    }
}

fn timer(ticket: &str, name: &str) -> Json {
    let listed = with(ticket, "function timer list --json").1;
    listed.lines().map(|line| line.parse::<Json>().unwrap()).find(|it| it["name"] == name).unwrap()
}

#[test]
fn process_timer_of_a_removed_node_fails_and_stays_failed_in_a_restore() {
    let node = Node::start(1);
    let (first, second) = (node.dir.to_str().unwrap(), node.file("n2"));
    node.does(&format!("upload {} --name bank", bank(&node)));
    let _joined = Server::start(&["node", "--data", &second, "--join", first]);
    assert_eq!(with(&second, "function timer set bank orphan touch --every 1s").0, 0);
    node.does("function timer set bank kept touch --every 1s");
    node.fails("cluster remove-node 2 --force", 0, "ticket will fail");
    wait_until_failed(first, "orphan");
    node.does(&format!("backup {}", node.file("backup")));
    let restored = Node::restore(&node.file("backup"));
    let has_failed = |name| timer(restored.dir.to_str().unwrap(), name)["state"] == "failed";
    assert_eq!(["orphan", "kept"].map(has_failed), [true, false]);
}

#[test]
fn process_timer_from_before_the_access_list_fails_with_its_author() {
    let node = Node::start(1);
    node.does(&format!("upload {} --name bank", bank(&node)));
    node.does("function timer set bank early touch --every 1s");
    node.does("function timer set bank late touch --in 5h");
    let ada = node.does("auth add ada --role admin");
    assert_eq!(with(&ada, "auth remove root").0, 0);
    let runs = wait_until_failed(&ada, "early");
    assert_eq!(with(&ada, "function timer retry bank").1, "retrying timer early");
    assert_eq!(wait_until_failed(&ada, "early"), runs);
    // The restored cluster has a new principal that is also named `root`.
    assert_eq!(with(&ada, &format!("backup {}", node.file("backup"))).0, 0);
    let restored = Node::restore(&node.file("backup"));
    assert_eq!(timer(restored.dir.to_str().unwrap(), "late")["state"], "paused");
}

#[test]
fn process_invitation_cannot_be_rotated() {
    let node = Node::start(1);
    node.does("auth invite n2");
    node.fails("auth rotate n2", 1, "n2 is an invitation");
}

#[test]
fn process_restore_keeps_tenant_timers_and_reports_limits() {
    let node = Node::start(2);
    node.does(&format!("upload {} --name bank", bank(&node)));
    node.does("auth role app deploy:bank call:bank");
    let eve = node.does("auth add eve --role app --budget 700 --expires 30d");
    // These keys span both shards.
    for key in 'a'..='l' {
        assert_eq!(with(&eve, &format!("function timer set bank {key} touch --in 5h")).0, 0);
    }
    let (backup, data) = (node.file("backup"), node.file("restored"));
    node.does(&format!("backup {backup}"));
    let (code, _, report) =
        node.run(&["backup", "restore", &backup, "--shards", "1", "--data", &data]);
    assert_eq!(code, 0, "{report}");
    assert!(report.contains("auth add eve --role app --budget 700 --expires 259"), "{report}");
    assert!(!report.contains("warning"), "{report}");
    let _server = Server::start(&["node", "--data", &data]);
    assert_eq!(with(&data, "function timer list").1.matches("touch() by eve,").count(), 12);
    assert_eq!(timer(&data, "a")["author"], "eve");
}

#[test]
fn process_restore_warns_if_the_first_administrator_regains_access() {
    let node = Node::start(1);
    node.does("auth role reader read");
    let ada = node.does("auth add ada --role admin");
    let changes =
        ["change root --role reader", "change root --role admin --expires 1h", "remove root"];
    for (number, change) in changes.iter().enumerate() {
        let [backup, data] = ["backup", "data"].map(|it| node.file(&format!("{it}{number}")));
        assert_eq!(with(&ada, &format!("auth {change}")).0, 0);
        assert_eq!(with(&ada, &format!("backup {backup}")).0, 0);
        let (code, _, report) =
            node.run(&["backup", "restore", &backup, "--data", &data, "--json"]);
        assert!(code == 0 && report.contains("`root` was removed or restricted"), "{report}");
    }
}

#[test]
fn process_restore_keeps_the_signature_requirement_of_the_built_in_role() {
    let node = Node::start(1);
    node.does("auth role admin admin sign:shop");
    node.does(&format!("backup {}", node.file("backup")));
    let restored = Node::restore(&node.file("backup"));
    let upload = format!("upload {} --name shop", bank(&node));
    restored.fails(&upload, 9, "accepts only components signed by");
}

#[test]
fn process_resharding_reports_a_quota_with_fewer_keys_than_shards() {
    let node = Node::start(1);
    for quota in ["small/* --keys 2", "large/* --keys 3", "{tagged}/* --keys 1"] {
        node.does(&format!("auth quota {quota}"));
    }
    let (backup, data) = (node.file("backup"), node.file("restored"));
    node.does(&format!("backup {backup}"));
    let (code, _, report) =
        node.run(&["backup", "restore", &backup, "--shards", "3", "--data", &data]);
    assert_eq!((code, report.matches("warning: quota").count()), (0, 1), "{report}");
    assert!(report.contains("small/* spans 3 shards"), "{report}");
}

#[test]
fn process_administrators_alias_and_canary_keep_the_key_scope_of_their_source() {
    let node = Node::start(1);
    node.does(&format!("upload {} --name core", bank(&node)));
    for it in ["a", "b"] {
        node.does(&format!("auth role {it} deploy:{it} read:account/{it}* write:account/{it}*"));
        let tenant = node.does(&format!("auth add {it} --role {it}"));
        assert_eq!(with(&tenant, &format!("upload {} --name {it}", bank(&node))).0, 0);
    }
    std::fs::write(node.file("old.wasm"), guests::padded(&guests::component("bank"), 10)).unwrap();
    node.does(&format!("upload {} --name trial", node.file("old.wasm")));
    node.does("function canary trial --to b --percent 100");
    node.does("function alias copy b");
    for name in ["trial", "copy"] {
        node.does(&format!("call {name} open --key account/b{name} b{name} 1"));
        node.fails(&format!("call {name} open --key account/a a 1"), 7, "outside its key scope");
    }
    node.does("function alias tool core");
    node.does("call tool open --key account/c c 1");
}

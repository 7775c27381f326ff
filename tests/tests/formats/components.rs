//! The host interface only grows, and components built for a release keep running.
//!
//! `probe.wasm` calls every host import. `leaderboard.wasm` declares its routing in a custom
//! section. `accounts.wasm` is the component in the data directories and backups.

use std::fmt::Write;
use std::fs;
use std::path::Path;

use aspen_client::Val;
use aspen_tests::guests;
use serde_json::json;

use crate::formats::{assert_kept, assert_same, read, sets};

const WIT: &str = include_str!("../../../wit/aspen.wit");

pub async fn create(set: &Path) {
    fs::write(set.join("aspen.wit"), WIT).unwrap();
    let accounts = include_bytes!("../../../host/functions/tests/golden/bank.wasm");
    fs::write(set.join("accounts.wasm"), accounts).unwrap();
    for name in ["probe", "leaderboard"] {
        let component = without_registry(guests::component(name));
        fs::write(set.join(name).with_extension("wasm"), component).unwrap();
    }
    fs::write(set.join("calls.txt"), calls(set).await).unwrap();
}

/// Blanks the registry's name in panic locations, because it depends on the build machine.
fn without_registry(mut component: Vec<u8>) -> Vec<u8> {
    for at in 0..component.len() {
        if component[..at].ends_with(b"registry/src/") {
            component[at..].iter_mut().take_while(|it| **it != b'/').for_each(|it| *it = b'_');
        }
    }
    component
}

/// Uploads a set's components to a new store, and lists their exports and each import's result.
async fn calls(set: &Path) -> String {
    let dir = tempfile::tempdir().unwrap();
    let store = aspen_node::open(dir.path()).await.unwrap();
    let (client, mut text) = (store.client(), String::new());
    for name in ["probe", "leaderboard"] {
        let component = fs::read(set.join(name).with_extension("wasm")).unwrap();
        client.functions().upload(name, component).await.unwrap();
        for it in client.functions().describe(name).await.unwrap().functions {
            writeln!(text, "{name} {}: {}", it.name, json!(it.routing)).unwrap();
        }
    }
    client.put("{p}/a", "1").await.unwrap();
    client.put("{p}/b", "2").await.unwrap();
    for item in items(&read(set, "aspen.wit")).lines() {
        let Some((head, _)) = item.split_once(": func") else { continue };
        let import = head.rsplit(' ').next().unwrap();
        let reply = client.call("probe", "run", "{p}", &[import.into(), "{p}/".into()]).await;
        let Some(Val::String(seen)) = reply.expect(import).value else { panic!("{import}") };
        assert!(!seen.starts_with("no case"), "{seen}");
        // Each store has a different key.
        let seen = if import == "caller" { seen.split(',').count().to_string() } else { seen };
        writeln!(text, "{import}: {seen}").unwrap();
    }
    store.close().await;
    text
}

/// Returns one line for each function, type or import, prefixed with its interface or world.
fn items(wit: &str) -> String {
    let code = wit.lines().map(|line| line.split("//").next().unwrap());
    let code = code.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ");
    let (mut open, mut text) = (vec![], String::new());
    for piece in code.split_inclusive(['{', '}', ';']).map(str::trim) {
        if piece.ends_with('{') {
            open.push(piece);
        } else if !open.is_empty() {
            writeln!(text, "{} {piece}", open.join(" ")).unwrap();
        }
        if piece.ends_with('}') {
            open.pop();
        }
    }
    text
}

#[tokio::test(flavor = "multi_thread")]
async fn released_components_keep_running() {
    for set in sets() {
        assert_same("calls.txt", &read(&set, "calls.txt"), &calls(&set).await);
    }
}

#[test]
fn released_wit_items_are_unchanged() {
    sets().iter().for_each(|set| assert_kept(&items(&read(set, "aspen.wit")), &items(WIT)));
}

#[test]
fn wit_may_gain_functions_but_not_fields_or_cases() {
    let is_compatible = |old: &str, new: &str| {
        assert!(WIT.contains(old), "{old}");
        let changed = items(&WIT.replace(old, new));
        std::panic::catch_unwind(|| assert_kept(&items(WIT), &changed)).is_ok()
    };
    assert!(is_compatible("seed: func", "extra: func(); seed: func"));
    assert!(!is_compatible("more: bool,", "more: bool, extra: u8,"));
    assert!(!is_compatible("next-id,", "next-id, extra,"));
    assert!(!is_compatible("limit: u32", "limit: u64"));
}

//! Checks that the Rust examples in the README and `docs/` run as written, on a cluster with eight
//! shards.

#![allow(clippy::unwrap_used, reason = "a test fails by a panic, also in its helper functions")]

use std::path::Path;

use aspen_client::Client;
use aspen_node::Timing;
use aspen_server::dev::DevCluster;
use aspen_tests::guests::component;
use aspen_tests::typed::bank::Bank;
use aspen_toolchain::build::{BuildOptions, build};
use aspen_toolchain::language::Language;

/// The code blocks, by page. Some bindings exist only for illustration and are unused.
#[allow(unused, clippy::all, reason = "the code is written for the reader of a page")]
mod pages {
    include!(concat!(env!("OUT_DIR"), "/pages.rs"));
}

/// This is a single test because the pages use `.aspen` in the process-wide working directory.
#[tokio::test(flavor = "multi_thread")]
async fn documents_rust_blocks_run_as_printed() {
    let directory = tempfile::tempdir().unwrap();
    std::env::set_current_dir(directory.path()).unwrap();
    let dir = Path::new(".aspen");
    let cluster =
        DevCluster::start(dir, Some(3), Some(8), Some(3), Timing::default()).await.unwrap();
    let ticket = std::fs::read_to_string(".aspen/ticket").unwrap();
    let client = Client::connect(&ticket).await.unwrap();

    let readme = include_str!("../../../README.md");
    let shown = readme.split("\n```rust\n").nth(1).unwrap().split("\n```").next().unwrap();
    let example = include_str!("../../../examples/stock/src/lib.rs");
    assert!(example.replace("\n    ", "\n").contains(shown));

    aspen_toolchain::scaffold::create("counter", Language::Rust).unwrap();
    let guests = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/new-guests");
    let options = BuildOptions { target_dir: Some(guests), ..BuildOptions::default() };
    let counter = build(Path::new("counter"), &options).unwrap();
    client.functions().upload("counter", counter.component).await.unwrap();

    client.functions().upload("bank", component("bank")).await.unwrap();
    let bank = Bank::new(client.clone());
    for account in ["{berlin}/ada", "{berlin}/ben", "{rome}/eve"] {
        bank.open(account, 100).key(account).await.unwrap();
    }
    pages::run(client).await.unwrap();

    for server in cluster.into_servers() {
        server.stop().await;
    }
}

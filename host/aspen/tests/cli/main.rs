//! The `aspen` binary's main job on real processes, and the pages generated from it.
//!
//! Out of scope: the other commands, and faults that need root (`tests/system`).

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test fails by a panic, also in its helper functions"
)]

mod reference;
mod smoke;

use std::path::{Path, PathBuf};

use aspen_testbed::Cluster;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Starts three nodes with default settings.
fn start(shards: usize) -> Cluster {
    let mut cluster = Cluster::new(env!("CARGO_BIN_EXE_aspen"), 3).unwrap();
    cluster.configure = Box::new(|_, node| _ = node.env_remove("RUST_LOG").env_remove("ASPEN_LOG"));
    cluster.bootstrap(shards).unwrap();
    cluster
}

/// Builds an example and uploads it under its own name.
fn deploy(cluster: &Cluster, example: &str) {
    let source = root().join("examples").join(example).display().to_string();
    let component = cluster.path("component.wasm").display().to_string();
    cluster.run(&["build", &source, "-o", &component]).unwrap();
    cluster.run(&["upload", &component, "--name", example]).unwrap();
}

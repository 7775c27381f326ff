#!/bin/sh
# openraft-rt-tokio 0.10.2: `TokioRuntime::spawn_blocking` does not use tokio's blocking pool.
#
# Observed with Rust 1.95.0 and tokio 1.48.0. The adapter inherits the trait's default method, which
# starts a detached thread per call. That thread has no runtime context, and dropping the runtime
# does not wait for it, so a process can exit in the middle of the work.
# Expected: the behavior of `tokio::task::spawn_blocking` (the control case).
#
# Exits with 0 if the problem reproduces. Requires cargo.
set -eu

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
mkdir src
cat > Cargo.toml <<'EOF'
[package]
name = "blocking"
version = "0.1.0"
edition = "2024"

[dependencies]
openraft-macros = "=0.10.2"
openraft-rt = "=0.10.2"
openraft-rt-tokio = "=0.10.2"
tokio = { version = "=1.48.0", features = ["rt-multi-thread"] }
EOF
cat > src/main.rs <<'EOF'
use std::sync::mpsc::channel;
use std::time::Duration;

use openraft_rt::AsyncRuntime;
use openraft_rt_tokio::TokioRuntime;

fn main() {
    for name in ["tokio", "openraft"] {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let (sender, events) = channel();
        let work = move || {
            sender.send(tokio::runtime::Handle::try_current().is_ok()).unwrap();
            std::thread::sleep(Duration::from_secs(3));
            let _ = sender.send(true);
        };
        runtime.spawn(async move {
            match name {
                "tokio" => tokio::task::spawn_blocking(work).await.is_ok(),
                _ => TokioRuntime::spawn_blocking(work).await.is_ok(),
            }
        });
        let has_context = events.recv().unwrap();
        drop(runtime);
        println!("{name}: context {has_context}, awaited {}", events.try_recv().is_ok());
    }
}
EOF
cargo run --quiet > seen
cat seen
cat > described <<'EOF'
tokio: context true, awaited true
openraft: context false, awaited false
EOF
diff described seen

#!/bin/sh
# madsim 0.2.34: after `restart`, the new node may open a file before the killed node has closed it.
#
# Observed with Rust 1.95.0: `Handle::kill` and `Handle::restart` return before the old node's tasks
# are dropped. The executor drops them later, in a seed-dependent order. A real database can
# therefore be open twice, or still be open while a test modifies its files.
# Expected: files are closed before the next process starts, as with a real process.
# Workaround: sleep briefly in simulated time after `kill`.
#
# Tries 20 seeds and exits with 0 if the problem reproduces. Requires cargo.
set -eu

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
mkdir src
cat > Cargo.toml <<'EOF'
[package]
name = "kill-drops-later"
version = "0.1.0"
edition = "2024"

[dependencies]
madsim = "=0.2.34"
EOF
cat > src/main.rs <<'EOF'
use std::sync::{Arc, Mutex};
use std::time::Duration;

use madsim::runtime::{Handle, Runtime};
use madsim::time::sleep;

type Events = Arc<Mutex<Vec<&'static str>>>;

/// Represents an open file.
struct File(Events);

impl Drop for File {
    fn drop(&mut self) {
        self.0.lock().unwrap().push("closed");
    }
}

/// Restarts a node, with a pause after the kill or without one; returns the events after the kill.
async fn restarted(pause: Option<Duration>) -> Vec<&'static str> {
    let events = Events::default();
    let of_node = events.clone();
    let handle = Handle::current();
    let node = handle.create_node().init(move || {
        let events = of_node.clone();
        async move {
            events.lock().unwrap().push("opened");
            let _file = File(events);
            std::future::pending::<()>().await
        }
    });
    let node = node.build();
    sleep(Duration::from_secs(1)).await;
    events.lock().unwrap().clear();
    handle.kill(node.id());
    if let Some(pause) = pause {
        sleep(pause).await;
    }
    handle.restart(node.id());
    sleep(Duration::from_secs(1)).await;
    events.lock().unwrap().clone()
}

fn main() {
    for pause in [None, Some(Duration::from_millis(1))] {
        let run = |seed| Runtime::with_seed_and_config(seed, Default::default()).block_on(restarted(pause));
        let open_twice = (1..=20).filter(|seed| run(*seed) == ["opened", "closed"]).count();
        println!("pause {pause:?}: open twice with {}", if open_twice > 0 { "some seeds" } else { "no seed" });
    }
}
EOF
RUSTFLAGS="--cfg madsim" cargo run --quiet > seen
cat seen
cat > described <<'EOF'
pause None: open twice with some seeds
pause Some(1ms): open twice with no seed
EOF
diff described seen

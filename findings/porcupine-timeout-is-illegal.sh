#!/bin/sh
# porcupine-rs 0.3.0: `check_operations_info_timeout` calls a linearizable history illegal if the
# time limit expires.
#
# A canceled search returns `false`. The variant that collects diagnostics receives that result
# after the timeout, and counts it as a violation. The model below accepts every history.
# Expected: `Unknown`, as documented, and as `check_operations_timeout` returns.
# Workaround: take the verdict from `check_operations_timeout`.
#
# Exits with 0 if the problem reproduces. Requires rustup.
set -eu

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
mkdir src
cat > Cargo.toml <<'END'
package = { name = "finding", edition = "2024" }
dependencies = { porcupine-rs = "=0.3.0" }
profile.dev.debug = false
END
cat > src/main.rs <<'END'
use porcupine_rs::*;
use std::time::Duration;

#[derive(Clone)]
struct Anything;

impl Model for Anything {
    type State = ();
    type Op = ();
    type Metadata = ();
    fn init() {}
    fn step(_: &(), _: &()) -> (bool, ()) {
        std::thread::sleep(Duration::from_millis(100));
        (true, ())
    }
}

fn main() {
    let history = [0, 2, 4, 6, 8].map(|at| Operation::<Anything> {
        client_id: None, call_time: at, return_time: at + 1, op: (), metadata: None,
    });
    let limit = Duration::from_millis(50);
    println!("{:?}", check_operations_info(&history).0);
    println!("{:?}", check_operations_timeout(&history, limit));
    println!("{:?}", check_operations_info_timeout(&history, limit).0);
}
END
cargo +1.95.0 run --quiet | tee seen
printf 'Ok\nUnknown\nIllegal\n' | diff - seen

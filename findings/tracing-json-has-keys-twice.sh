#!/bin/sh
# tracing-subscriber 0.3.23: a JSON log line can contain duplicate keys and report the wrong level.
#
# With `flatten_event(true)`, an event field named `timestamp`, `level` or `target` duplicates the
# built-in key. RFC 8259 does not define which one wins; most parsers use the last, so filtering by
# level can drop the event.
# Expected: keys are unique.
# Workaround: do not use `flatten_event`.
#
# Exits with 0 if the problem reproduces. Requires rustup and python3.
set -eu

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
mkdir src
cat > Cargo.toml <<'END'
[package]
name = "finding"
version = "0.1.0"
edition = "2024"
[dependencies]
tracing = "=0.1.44"
tracing-subscriber = { version = "=0.3.23", features = ["json"] }
END
cat > src/main.rs <<'END'
fn main() {
    tracing_subscriber::fmt().json().flatten_event(true).without_time().init();
    tracing::error!(level = "gold", "a customer is gone");
}
END
cargo +1.95.0 run --quiet | tee line
python3 -c 'import json, sys; print(json.load(sys.stdin)["level"])' < line | tee seen
cat > described <<'END'
{"level":"ERROR","message":"a customer is gone","level":"gold","target":"finding"}
gold
END
cat line seen | diff described -

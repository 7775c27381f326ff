#!/bin/sh
# tracing-subscriber 0.3.23: a line of the JSON log can have a key twice, and then says another level than the event has.
#
# With `flatten_event(true)` the fields of an event stand beside `timestamp`, `level` and `target`. A field with one of these
# names is written as well, so the object has the key twice. RFC 8259 leaves open which one counts; most readers take the
# last. A log that is filtered by its level then loses the event.
# Expected: the key once, or the field under another name. Without `flatten_event` the fields have an object of their own.
#
# Builds a small program in a temporary folder. Exits with 0 if that ends as described here. Needs rustup and python3.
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

#!/bin/sh
# noq 1.5.0, iroh's QUIC library: it accepts versions of noq-proto with which it does not compile.
#
# Its manifest asks for noq-proto 1.3.0 or later, but it uses items that 1.4.0 lacks. A project that
# pins noq-proto 1.4.0 resolves to noq 1.5.0 without a conflict, and then fails to build.
# Output: "error[E0432]: unresolved import `proto::StreamAffinity`".
# Expected: a crate compiles with every version that its manifest accepts.
# Workaround (the control case): pin both crates to the same version.
#
# Exits with 0 if the problem reproduces. Requires cargo.
set -eu

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
mkdir src
touch src/lib.rs
check() {
  cat > Cargo.toml <<END
[package]
name = "versions"
edition = "2024"

[dependencies]
noq = { version = "=$1", default-features = false }
noq-proto = { version = "=1.4.0", default-features = false }
END
  rm -f Cargo.lock
  cargo check --quiet --color never --target-dir target
}

check 1.4.0
echo "noq 1.4.0 compiles"
if check 1.5.0 2> errors; then
  echo "noq 1.5.0 compiles"
  exit 1
fi
grep -m 1 -F 'error[E0432]: unresolved import `proto::StreamAffinity`' errors

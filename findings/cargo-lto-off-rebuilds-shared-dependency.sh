#!/bin/sh
# Cargo 1.95.0: with `lto = "off"`, building one binary recompiles what a full build just compiled.
#
# In the workspace below, itoa 1.0.15 is a build dependency of one member and a normal dependency of
# the other. In an unoptimized profile, both uses share one compilation. After `cargo build`,
# `cargo build --bin first` compiles itoa again, although its features and profile are unchanged.
# Everything that depends on such a crate is recompiled too.
# Expected: a subset of a finished build is up to date.
# Workaround (the control case): leave `lto` at its default, `false`.
#
# Exits with 0 if the problem reproduces. Requires Cargo 1.95.
set -eu
cargo --version | grep '^cargo 1\.95\.'

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
member() {
  mkdir -p "$1/src"
  printf '[package]\nname = "%s"\nedition = "2024"\n[%s]\nitoa = "=1.0.15"\n' "$1" "$2" > "$1/Cargo.toml"
  echo 'fn main() {}' | tee "$1/build.rs" > "$1/src/main.rs"
}
member first build-dependencies
member second dependencies
for lto in false '"off"'; do
  printf '[workspace]\nresolver = "3"\nmembers = ["first", "second"]\n' > Cargo.toml
  printf '[profile.dev]\ndebug = false\nlto = %s\n' "$lto" >> Cargo.toml
  rm -rf target
  cargo build --quiet --target-dir target
  cargo build --color never --target-dir target --bin first 2> log
  echo "lto = $lto: $(grep -c Compiling log) crates compiled again"
done > seen
cat seen
cat > described <<'EOF'
lto = false: 0 crates compiled again
lto = "off": 2 crates compiled again
EOF
diff described seen

#!/bin/sh
# cargo 1.95.0 and dash 0.5.12: with a shell script as the compiler wrapper, tests for a binary with
# `-` in its name do not compile.
#
# Cargo passes the binary's path in CARGO_BIN_EXE_my-tool, which is not a valid shell variable name.
# dash (/bin/sh on Debian and Ubuntu) drops such variables; bash preserves them. Even a
# RUSTC_WRAPPER that only runs `exec "$@"` therefore fails:
#   error: environment variable `CARGO_BIN_EXE_my-tool` not defined at compile time
# Expected: a pass-through wrapper has no effect.
# Workaround: use `#!/usr/bin/env bash`, or `_` in the name.
#
# Exits with 0 if the problem reproduces. Requires rustup, bash and apt-get (to fetch dash).
set -eu

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
apt-get download -qq dash=0.5.12-2
dpkg -x dash_*.deb package
dash=$(find "$folder/package" -type f -name dash -path '*bin*')

mkdir -p src/bin tests
printf '[package]\nname = "tool"\nversion = "0.1.0"\nedition = "2024"\n' > Cargo.toml
echo 'fn main() {}' > src/bin/my-tool.rs
cat > tests/run.rs <<'END'
#[test]
fn is_there() {
    assert!(std::path::Path::new(env!("CARGO_BIN_EXE_my-tool")).exists());
}
END
for shell in "$(command -v bash)" "$dash"; do
    printf '#!%s\nexec "$@"\n' "$shell" > wrapper
    chmod +x wrapper
    if RUSTC_WRAPPER="$folder/wrapper" cargo +1.95.0 test --quiet --target-dir "target-${shell##*/}" > log 2>&1; then
        echo "${shell##*/}: the test passes"
    else
        echo "${shell##*/}: $(grep -m 1 '^error' log)"
    fi
done | tee seen
cat > described <<'END'
bash: the test passes
dash: error: environment variable `CARGO_BIN_EXE_my-tool` not defined at compile time
END
diff described seen

#!/bin/sh
# cargo 1.95.0 and dash 0.5.12: with a compiler wrapper that is a shell script, tests of a program whose name has a `-`
# do not compile.
#
# Cargo tells an integration test the path of each program in a variable with the program's name: CARGO_BIN_EXE_my-tool.
# That is no name of a shell variable. dash, which is Debian's and Ubuntu's /bin/sh, drops such variables from the
# environment of the programs that it starts; bash passes them on. So a wrapper (RUSTC_WRAPPER, build.rustc-wrapper) of
# one line, `exec "$@"`, takes the variable from rustc:
#   error: environment variable `CARGO_BIN_EXE_my-tool` not defined at compile time
# Expected: a wrapper that does nothing changes nothing. The remedy is `#!/usr/bin/env bash`, or a name with `_`.
#
# Makes a crate with a program and a test in a temporary folder, and compiles the test with both shells. Exits with 0 if
# that ends as described here. Needs rustup, bash and Debian's apt-get, for its package of dash.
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

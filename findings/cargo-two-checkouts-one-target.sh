#!/bin/sh
# cargo 1.95.0: two checkouts of one workspace that share a target folder run each other's code.
#
# Cargo names what it compiles of a workspace by the place of a crate inside the workspace, and takes it for up to date
# if no source file is newer. So after a build in one checkout, a build in another one whose files are older (a worktree
# that was made before, an earlier release) compiles nothing and gives the program of the first one. If only some crates
# have newer files, the others are taken from the first checkout: then the errors are those of code that nobody wrote.
# Expected: another source folder is another program. The remedy is a target folder for each checkout.
#
# Makes two checkouts of a workspace with one crate each in a temporary folder and runs the program of both. Exits with 0
# if that ends as described here. Needs rustup.
set -eu

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
for version in second first; do
    mkdir -p "$version/tool/src"
    printf '[workspace]\nmembers = ["tool"]\nresolver = "3"\n' > "$version/Cargo.toml"
    printf '[package]\nname = "tool"\nversion = "0.1.0"\nedition = "2024"\n' > "$version/tool/Cargo.toml"
    echo "fn main() { println!(\"the $version checkout\"); }" > "$version/tool/src/main.rs"
    sleep 1
done
for version in first second; do
    (cd "$version" && CARGO_TARGET_DIR="$folder/target" cargo +1.95.0 run --quiet)
done | tee seen
cat > described <<'END'
the first checkout
the first checkout
END
diff described seen

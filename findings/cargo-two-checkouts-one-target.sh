#!/bin/sh
# cargo 1.95.0: two checkouts that share a target directory run each other's code.
#
# Cargo identifies an artifact by the crate's path within the workspace and considers it fresh if no
# source file is newer. After a build in one checkout, building another with older files compiles
# nothing and yields the first checkout's binary. If only some crates are newer, the build mixes
# both.
# Expected: each source directory gets its own artifacts.
# Workaround: use one target directory per checkout.
#
# Exits with 0 if the problem reproduces. Requires rustup.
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

#!/usr/bin/env bash
# Prints the CPU time of `make demo` in a fresh clone of each revision. Downloads are not counted.
# Usage: benches/first_build.sh 183d746 HEAD
set -euo pipefail
repository=$(git rev-parse --show-toplevel)
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
for revision in "${@:-HEAD}"; do
  clone=$(mktemp -d -p "$scratch")
  git -C "$repository" archive "$revision" | tar -x -C "$clone"
  cd "$clone"
  cargo fetch --quiet --locked
  TIMEFORMAT="$revision: %0U s user, %0S s system, %0R s elapsed"
  time make demo > "$scratch/log" 2>&1 || { tail -n 30 "$scratch/log"; exit 1; }
done

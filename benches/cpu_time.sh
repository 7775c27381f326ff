#!/usr/bin/env bash
# Prints the CPU time of `make demo` and then `make test` in a source archive of each revision.
# Usage: benches/cpu_time.sh 03b91e92 HEAD
set -euo pipefail
repository=$(git rev-parse --show-toplevel)
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
# Every revision runs the same subset of its seeds.
export ASPEN_SHARE=1/12
for revision in "${@:-HEAD}"; do
  clone=$(mktemp -d -p "$scratch")
  git -C "$repository" archive "$revision" | tar -x -C "$clone"
  cd "$clone"
  cargo fetch --quiet --locked
  for target in demo test; do
    TIMEFORMAT="$revision, make $target: %0U s user, %0S s system, %0R s elapsed"
    time make $target > "$scratch/log" 2>&1 || { tail -n 30 "$scratch/log"; exit 1; }
  done
done

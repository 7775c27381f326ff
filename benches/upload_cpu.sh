#!/usr/bin/env bash
# Prints the CPU time that three local nodes spend on an upload: first with an empty code cache,
# then in a second new cluster on the same machine. Requires Linux.
# Usage: examples/bank-py/build.sh /tmp/bank.wasm
#        benches/upload_cpu.sh target/dist/aspen /tmp/bank.wasm
set -euo pipefail
aspen=$1 component=$2
scratch=$(mktemp -d)
trap 'kill $(jobs -p) 2> /dev/null || true; wait; rm -rf "$scratch"' EXIT
export ASPEN_CACHE_DIR=$scratch/cache
for cluster in first second; do
  coproc NODES { exec "$aspen" dev "$scratch/$cluster" --nodes 3; }
  nodes=$NODES_PID
  read -r _ ticket _ <&"${NODES[0]}"
  SECONDS=0
  ASPEN_CONNECT=$ticket "$aspen" upload "$component" --name measured > /dev/null
  # Fields 14 to 17 are the user and system time of the process and of its children: proc(5).
  awk -v cluster=$cluster -v tick="$(getconf CLK_TCK)" -v elapsed=$SECONDS '{
    printf "%s cluster: %.1f CPU-seconds in compilers, %.1f in nodes, %d s elapsed\n",
      cluster, ($16 + $17) / tick, ($14 + $15) / tick, elapsed
  }' "/proc/$nodes/stat"
  kill "$nodes"
  wait "$nodes"
done

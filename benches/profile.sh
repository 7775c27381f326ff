#!/usr/bin/env bash
# Runs a benchmark under perf and prints CPU time by crate for the last two seconds of each
# workload, including both nodes and client.
# Usage: benches/profile.sh target/release/aspen-bench --seconds 4 cluster embedded
# Requires perf (Debian: linux-perf) and permission to sample all cores.
set -euo pipefail
data=target/perf.data
perf record --quiet -a -F 2000 -k CLOCK_BOOTTIME -o "$data" -- "$@" | while read -r line; do
  [[ $line != *" in flight "*/s* ]] || echo "$(cut -d' ' -f1 /proc/uptime) $line"
done > target/loads
while read -r end line; do
  echo "$line"
  perf report -i "$data" --time "$(awk "BEGIN { printf \"%.2f\", $end - 2 }"),$end" \
    --sort comm,dso,sym -n -q -t ';' --stdio 2>/dev/null \
    | awk -F';' 'NF < 5 || $3 ~ /swapper/ { next }
      { name = $5; sub(/^ *\[.\] [<&]*/, "", name); sub(/[:_ ].*/, "", name) }
      name ~ /^(core|alloc|std|hashbrown|bytes|futures)$/ { name = "std" }
      $5 !~ /::/ { name = $5 ~ /mi_/ ? "allocator" : "other" }
      $4 ~ /libc/ { name = "libc" }
      $4 ~ /kernel/ { name = "kernel" }
      { samples[name] += $2; all += $2 }
      END { for (name in samples) if (samples[name] > all / 67)
        printf "%.0f%% %s\n", 100 * samples[name] / all, name }' \
    | sort -rn | paste -sd ' '
done < target/loads

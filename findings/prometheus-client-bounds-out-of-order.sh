#!/bin/sh
# prometheus-client 0.26.0: a histogram accepts unsorted bounds and then reports wrong counts.
#
# Buckets are searched and accumulated in the order given. With bounds 5, 1, 2, an observation of
# 1.5 is reported as at most 1, so quantiles are silently wrong.
# Expected: the bounds are sorted or rejected.
# Workaround: sort the bounds first.
#
# Exits with 0 if the problem reproduces. Requires rustup.
set -eu

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
mkdir src
cat > Cargo.toml <<'END'
[package]
name = "finding"
version = "0.1.0"
edition = "2024"
[dependencies]
prometheus-client = "=0.26.0"
END
cat > src/main.rs <<'END'
use prometheus_client::{encoding::text::encode, metrics::histogram::Histogram, registry::Registry};

fn main() {
    let (mut registry, seconds) = (Registry::default(), Histogram::new([5.0, 1.0, 2.0]));
    registry.register("seconds", "Time", seconds.clone());
    seconds.observe(1.5);
    let mut text = String::new();
    encode(&mut text, &registry).unwrap();
    text.lines().filter(|line| line.contains("bucket")).for_each(|line| println!("{line}"));
}
END
cargo +1.95.0 run --quiet | tee seen
cat > described <<'END'
seconds_bucket{le="5.0"} 1
seconds_bucket{le="1.0"} 1
seconds_bucket{le="2.0"} 1
seconds_bucket{le="+Inf"} 1
END
diff described seen

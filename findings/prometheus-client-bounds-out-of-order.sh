#!/bin/sh
# prometheus-client 0.26.0: a histogram takes its bounds in any order, and then counts an observation where it is not.
#
# The bounds are searched for the first one that is not below the observation, in the order in which they were given. The
# buckets are summed up in the same order when they are written. So with the bounds 5, 1, 2 an observation of 1.5 is said to
# be at most 1. Nothing is refused, and no quantile that is made of the buckets is right.
# Expected: sorted bounds, or an error. Bounds that are computed, or merged from two lists, must be sorted before.
#
# Builds a small program in a temporary folder. Exits with 0 if that ends as described here. Needs rustup.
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

//! Prints results as `NAME = VALUE UNIT`, which `benches/suite` compares between revisions.

use crate::workload::Load;

/// Prints one result. The name and the unit must identify it within its scenario.
pub fn report(name: &str, value: f64, unit: &str) {
    println!("{name:<64} = {value:>10.2} {unit}");
}

pub fn report_load(name: &str, load: &Load) {
    report(name, load.rate(), "per second");
    report(name, load.latencies.percentile_ms(50).into(), "ms p50");
    report(name, load.latencies.percentile_ms(99).into(), "ms p99");
}

pub fn median(mut results: Vec<f64>) -> f64 {
    results.sort_by(f64::total_cmp);
    results.get(results.len() / 2).copied().unwrap_or(f64::NAN)
}

//! The probes of `probes.wit`. `process/testing.rs` puts them into a new project and runs `aspen
//! test`.

use std::hint::black_box;
use std::sync::atomic::{AtomicU32, Ordering};

use aspen_guest::{context, store};
use rust_decimal::Decimal;

use self::value::Value;

#[cfg(test)]
mod tests;
mod value;

aspen_guest::function!({ world: "probes", path: "wit" }, derive_serde);

struct Probes;

impl Guest for Probes {
    fn echo(row: Row) -> Row {
        store::put_as("row", &row);
        store::get_as("row").unwrap()
    }

    fn withdraw(amount: u64) -> Result<u64, String> {
        store::put_u64("balance", store::get_u64("balance").unwrap_or(5) - amount);
        if amount == 3 { Err("not three".into()) } else { Ok(amount) }
    }

    fn overflow_in_dependency(amount: u64) -> u64 {
        dependency::double(amount)
    }

    fn convert(source: Format, target: Format) -> String {
        let value: Option<Value> = match source {
            Format::Binary => store::get_as("{v}in"),
            Format::Json => store::get_json("{v}in"),
        };
        let value = value.unwrap();
        match target {
            Format::Binary => store::put_as("{v}out", &value),
            Format::Json => store::put_json("{v}out", &value),
        }
        format!("{value:?}")
    }

    fn add_decimal(amount: String) -> String {
        let before: Decimal = store::get_as("sum").unwrap_or_default();
        let sum = before + amount.parse::<Decimal>().unwrap();
        store::put_as("sum", &sum);
        sum.to_string()
    }

    fn bucket(ms: u64) -> u64 {
        (ms as usize % 1000) as u64
    }

    fn powers(bases: Vec<f64>) -> Vec<f64> {
        bases.into_iter().map(|base| base.powf(1.37)).collect()
    }

    fn divide(x: f64, y: f64) -> u64 {
        (x / y).to_bits()
    }

    fn count_calls() -> u32 {
        static CALLS: AtomicU32 = AtomicU32::new(0);
        CALLS.fetch_add(1, Ordering::Relaxed)
    }

    fn churn(rounds: u32) -> u32 {
        for _ in 0..rounds {
            let large = black_box(Vec::<u8>::with_capacity(1024));
            let small = black_box(Vec::<u8>::with_capacity(16));
            drop(large);
            drop(small);
        }
        rounds
    }

    /// Grows, shrinks and frees blocks at random. Returns true if none overwrote another.
    fn shuffle_blocks(rounds: u32) -> bool {
        let _ballast = black_box(Vec::<u8>::with_capacity(250 << 10));
        let mut blocks = vec![vec![]; 32];
        let mut random = 1u32;
        (0..rounds).all(|_| {
            random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            let (at, size) = (random >> 27, (random >> 8) % (4 << (random >> 24 & 7)));
            let block: &mut Vec<u8> = &mut blocks[at as usize];
            let is_intact = block.iter().all(|byte| *byte == at as u8);
            if size % 3 == 0 {
                *block = vec![];
            }
            block.resize(size as usize, at as u8);
            block.shrink_to_fit();
            is_intact
        })
    }

    fn allocate(bytes: u32) -> u32 {
        black_box(Vec::<u8>::with_capacity(bytes as usize)).capacity() as u32
    }

    /// Takes 1 KiB of the stack for each level.
    fn recurse(depth: u32) -> u32 {
        let frame = black_box([1u8; 1024]);
        println!("level {depth}");
        depth.checked_sub(1).map_or(0, Self::recurse) + u32::from(black_box(&frame)[0])
    }

    fn matches(pattern: String, text: String) -> bool {
        regex::Regex::new(&pattern).unwrap().is_match(&text)
    }

    fn rewrite(count: u32) {
        for key in (0..count).map(|number| format!("row/{number}")) {
            store::put(&key, store::get(&key).unwrap_or_default());
        }
    }

    fn touch(key: String, prefix: String) {
        store::prefix_iter(prefix).for_each(|item| assert!(store::delete(item.key)));
        store::put(key, "touched");
    }

    fn context() -> String {
        context::log("a line");
        let numbers = (context::revision(), context::time_ms(), context::seed());
        let who = (context::caller()[31], context::principal(), context::roles());
        format!("{numbers:?} {who:?}")
    }
}

aspen_guest::export!(Probes);

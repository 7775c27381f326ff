//! Measures the CPU time that hostile guests can consume, per million units of fuel and per call.
//!
//! Entries are applied sequentially, so a slow call that uses little fuel would let one user stall
//! all others. Each attack repeats until it runs out of fuel or hits another limit. The state is in
//! memory, like a shard's cached working set. Attacks that finish early target a per-call cost and
//! are judged by total call time.

use std::fs;

use aspen_core::function::{CallInput, Functions};
use aspen_core::ids::{Caller, ComponentHash, LeaseId, Revision, ShardId, Timestamp, Version};
use aspen_core::key::{Key, Value};
use aspen_core::placement::ShardRouter;
use aspen_core::state::{Model, State};
use aspen_core::val::{Val, encode_vals};
use aspen_core::view::Record;
use aspen_functions::{Level, Options, STACK_BYTES, WasmFunctions};
use bytes::Bytes;

use crate::scenarios::attack_guests::{Attack, attacks};
use crate::scenarios::results::report;
use crate::workload::Failure;

/// Target for the maximum CPU time per million units of fuel, in microseconds.
const GOAL_US: f64 = 5_000.0;

/// Target for the maximum duration of a call, in microseconds, for attacks that exploit a per-call
/// cost.
const ONCE_GOAL_US: f64 = 10_000.0;

/// Number of times to run each attack. The fastest run is reported because it has the least noise.
const ROUNDS: usize = 5;

const KEYS: u32 = 20_000;

/// The result of one attack.
struct AttackResult {
    name: String,
    us: f64,
    fuel: u64,
    end: String,
}

impl AttackResult {
    fn per_million(&self) -> f64 {
        self.us / (self.fuel as f64 / 1e6)
    }

    fn exceeds_goal(&self) -> bool {
        let is_over = self.per_million() > GOAL_US;
        is_over && (!self.name.starts_with("once: ") || self.us > ONCE_GOAL_US)
    }
}

/// Runs every attack at both optimization levels.
pub fn measure() -> Result<(), Failure> {
    println!("\nhostile calls: CPU time per million fuel and per call");
    for level in [Level::None, Level::Speed] {
        let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
        let run = move || run(level).map_err(|error| error.to_string());
        let got = thread.spawn(run)?.join().map_err(|_| "the measuring thread failed")??;
        print(level, got);
    }
    Ok(())
}

fn print(level: Level, mut got: Vec<AttackResult>) {
    got.sort_by(|a, b| b.per_million().total_cmp(&a.per_million()));
    println!("  optimization {level:?}");
    for one in &got {
        let mark = if one.exceeds_goal() { '!' } else { ' ' };
        println!(
            "  {mark} {:<44} {:>9.0} us/M {:>8.2} ms  {}",
            one.name,
            one.per_million(),
            one.us / 1e3,
            one.end
        );
    }
    if let Some(longest) = got.iter().max_by(|a, b| a.us.total_cmp(&b.us)) {
        println!("    longest call: {}", longest.name);
        report(&format!("longest call, optimization {level:?}"), longest.us / 1e3, "ms");
    }
    let spent = |one: &&AttackResult| one.fuel >= aspen_core::limits::CALL_FUEL_MAX / 2;
    if let Some(worst) = got.iter().find(spent) {
        println!("    slowest call that exhausts its fuel: {}", worst.name);
    }
}

fn run(level: Level) -> Result<Vec<AttackResult>, Failure> {
    let functions = WasmFunctions::new(Options { level, ..Options::default() })?;
    let mut model = state()?;
    let mut got = vec![];
    for attack in attacks() {
        got.push(one(&functions, &mut model, attack)?);
    }
    Ok(got)
}

/// Builds a state with many small keys and a few maximum-size values.
fn state() -> Result<Model, Failure> {
    let mut model = Model::new();
    let one = Revision::new(1);
    let mut set = |key: String, value: Vec<u8>| -> Result<(), Failure> {
        let value = Value::new(value)?;
        let version = Version::new(1);
        let lease = LeaseId::NONE;
        let record = Record { value, version, create_revision: one, mod_revision: one, lease };
        model.set(&Key::try_from(key.as_str())?, record);
        Ok(())
    };
    for at in 0..KEYS {
        set(format!("n/{at:06}"), vec![b'x'; 16])?;
    }
    for at in 0..4 {
        set(format!("v/{at}"), vec![b'x'; 1 << 20])?;
    }
    Ok(model)
}

fn one(
    functions: &WasmFunctions,
    model: &mut Model,
    attack: Attack,
) -> Result<AttackResult, Failure> {
    let name = attack.name;
    let component = wat::parse_str(&attack.text).map_err(|error| format!("{name}: {error}"))?;
    let component = Bytes::from(component);
    let hash = ComponentHash::of(&component);
    model.set_component(&hash, &component);
    let args = encode_vals(&attack.args.map_or(vec![], |arg| vec![arg]) as &[Val])?;
    let input = CallInput {
        cross_shard: false,
        component: hash,
        function: "run",
        args: &args,
        key: b"",
        shard: Some(ShardId::new(0)),
        router: ShardRouter::new(1)?,
        revision: Some(Revision::new(2)),
        time: Timestamp::new(0),
        seed: 0,
        caller: Caller::LOCAL,
        principal: None,
        profile: aspen_core::ids::ProfileId::FIRST,
        fuel_limit: None,
        quantum: None,
    };
    // The first call compiles the component.
    let mut result = functions.call(model, &input)?;
    let mut us = f64::INFINITY;
    for _ in 0..ROUNDS {
        let start = thread_us()?;
        result = functions.call(model, &input)?;
        us = us.min(thread_us()? - start);
    }
    let mut end = format!("{:?}", result.end);
    end.truncate(end.floor_char_boundary(24));
    Ok(AttackResult { name, us, fuel: result.fuel.get().max(1), end })
}

/// Returns this thread's CPU time in microseconds, including system calls and page faults.
fn thread_us() -> Result<f64, Failure> {
    // Yield so that the kernel updates the counter, which can otherwise be up to 4 ms out of date.
    std::thread::yield_now();
    let text = fs::read_to_string("/proc/thread-self/schedstat")?;
    let nanoseconds = text.split_whitespace().next().ok_or("schedstat is empty")?;
    Ok(nanoseconds.parse::<f64>()? / 1e3)
}

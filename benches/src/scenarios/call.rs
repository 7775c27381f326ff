//! Measures the cost of applying one function call, excluding its reads and writes.

use std::time::{Duration, Instant};

use aspen_core::function::{CallEnd, CallInput, CallResult, Functions};
use aspen_core::ids::{Caller, ComponentHash, LeaseId, Revision, ShardId, Timestamp, Version};
use aspen_core::key::{Key, Value};
use aspen_core::placement::ShardRouter;
use aspen_core::state::{Model, State};
use aspen_core::val::{Val, encode_vals};
use aspen_core::view::{Record, View};
use aspen_functions::{CodeCache, Options, STACK_BYTES, WasmFunctions};
use bytes::Bytes;

use crate::scenarios::results::{self, report};
use crate::site::{example, guest};
use crate::workload::Failure;

const ACCOUNTS: u64 = 10_000;
const CALLS: u64 = 20_000;
const ROUNDS: usize = 9;

/// Measures `bank` calls against in-memory state on one thread, as in the apply loop.
pub fn measure() -> Result<(), Failure> {
    println!("\none call in apply (state in memory, one thread)");
    let [bank, echo] = [example("bank")?, guest("tests/guests/echo")?].map(Bytes::from);
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    let measured = thread.spawn(move || run(&bank, &echo).map_err(|error| error.to_string()))?;
    Ok(measured.join().map_err(|_| "the measuring thread failed")??)
}

/// Guests that gain little or nothing from instance reuse: a name and a function body.
const WORST_CASES: [(&str, &str); 3] = [
    (
        "computes",
        "(local i32) (loop (i32.store (local.get 0) (local.get 0)) (br_if 0 (i32.lt_u \
         (local.tee 0 (i32.add (local.get 0) (i32.const 4))) (i32.const 131072))))",
    ),
    ("traps", "unreachable"),
    ("grows", "(drop (memory.grow (i32.const 1))) (i32.store (i32.const 262144) (i32.const 1))"),
];

/// Starts an engine. Engines share a code cache, so each component is compiled only once.
fn engine(fresh_instances: bool) -> Result<WasmFunctions, Failure> {
    let cache = Some(CodeCache::at("target/bench-modules"));
    Ok(WasmFunctions::new(Options { cache, fresh_instances, ..Options::default() })?)
}

/// Creates a shard preloaded with the accounts and the component.
fn shard(bank: &Bytes) -> Result<(Model, ComponentHash), Failure> {
    let mut model = Model::new();
    let component = ComponentHash::of(bank);
    model.set_component(&component, bank);
    let one = Revision::new(1);
    for n in 0..ACCOUNTS {
        let value = Value::new((1u64 << 40).to_le_bytes())?;
        let version = Version::new(1);
        let lease = LeaseId::NONE;
        let record = Record { value, version, create_revision: one, mod_revision: one, lease };
        model.set(&account(n)?, record);
    }
    Ok((model, component))
}

fn cost_of(bank: &Bytes, calls: u64) -> Result<(), Failure> {
    let ((model, component), touch) = (shard(bank)?, encode_vals(&[])?);
    compare("no-op function", calls, |functions, _| {
        call(functions, &model, component, "touch", &touch)
    })?;
    let name = |n: u64| Val::from(format!("{:08}", n % ACCOUNTS));
    let args = (0..calls).map(|n| encode_vals(&[name(n), name(n * 7 + 1), 1u64.into()]));
    let args = args.collect::<Result<Vec<_>, _>>()?;
    compare("two-key transfer", calls, |functions, n| {
        call(functions, &model, component, "transfer", &args[n as usize])
    })
}

/// Times `work` alternately with and without instance reuse. `work` returns the fuel that it used.
fn compare(
    name: &str,
    calls: u64,
    work: impl Fn(&WasmFunctions, u64) -> Result<u64, Failure>,
) -> Result<(), Failure> {
    let engines = [engine(false)?, engine(true)?];
    let mut rounds = [vec![], vec![]];
    let mut fuel = 0;
    for _ in 0..ROUNDS {
        for (functions, rounds) in engines.iter().zip(&mut rounds) {
            let start = Instant::now();
            for n in 0..calls {
                fuel = work(functions, n)?;
            }
            rounds.push(start.elapsed().as_secs_f64() * 1e6 / calls as f64);
        }
    }
    let [reused, fresh] = rounds.map(results::median);
    report(name, reused, "us");
    report(name, fresh, "us without reuse");
    report(name, fuel as f64, "fuel");
    Ok(())
}

fn worst_cases() -> Result<(), Failure> {
    for (name, body) in WORST_CASES {
        let guest = wat::parse_str(format!(
            r#"(component (core module $m (memory 4) (func (export "run") {body}))
                (core instance $i (instantiate $m))
                (func (export "run") (canon lift (core func $i "run"))))"#
        ))?;
        let ((model, component), args) = (shard(&guest.into())?, encode_vals(&[])?);
        compare(&format!("a function that {name}"), CALLS / 10, |functions, _| {
            Ok(try_call(functions, &model, component, "run", &args)?.fuel.get())
        })?;
    }
    Ok(())
}

/// Measures the cost of passing typed arguments and results: a `bool`, a small record, and a record
/// with a 1 KiB string.
fn typed(echo: &Bytes) -> Result<[Duration; 3], Failure> {
    let (functions, (model, component)) = (engine(false)?, shard(echo)?);
    let field = |name: &str, val| (name.to_string(), val);
    let record = |text_bytes| {
        encode_vals(&[Val::Record(vec![
            field("truth", true.into()),
            field("letter", Val::Char('a')),
            field("text", "t".repeat(text_bytes).into()),
            field("single", Val::F32(0)),
            field("double", Val::F64(0)),
            field("bytes", Val::Bytes(Bytes::new())),
        ])])
    };
    let time = |function: &str, args: Bytes| {
        median(CALLS, |_| call(&functions, &model, component, function, &args).map(drop))
    };
    let bare = time("bare", encode_vals(&[true.into()])?)?;
    Ok([bare, time("others", record(8)?)?, time("others", record(1_000)?)?])
}

fn run(bank: &Bytes, echo: &Bytes) -> Result<(), Failure> {
    cost_of(bank, CALLS)?;
    let (model, _) = shard(bank)?;
    let native = median(CALLS, |n| {
        for key in [account(n % ACCOUNTS)?, account((n * 7 + 1) % ACCOUNTS)?] {
            let record = model.get(&key)?.ok_or("the account exists")?;
            std::hint::black_box(Value::new(record.value.as_bytes())?);
        }
        Ok(())
    })?;
    let us = |time: Duration| time.as_secs_f64() * 1e6;
    report("same reads and writes, native", us(native), "us");
    let [bare, small, large] = typed(echo)?;
    report("echo a bool", us(bare), "us");
    report("echo a 6-field, 30-byte record", us(small), "us");
    report("same record with a 1 KiB string", us(large), "us");
    worst_cases()
}

fn account(n: u64) -> Result<Key, Failure> {
    Ok(Key::try_from(format!("account/{n:08}").as_str())?)
}

fn call(
    functions: &WasmFunctions,
    view: &Model,
    component: ComponentHash,
    function: &str,
    args: &Bytes,
) -> Result<u64, Failure> {
    let result = try_call(functions, view, component, function, args)?;
    match result.end {
        CallEnd::Returned(_) => Ok(result.fuel.get()),
        end => Err(format!("{function} failed: {end:?}").into()),
    }
}

fn try_call(
    functions: &WasmFunctions,
    view: &Model,
    component: ComponentHash,
    function: &str,
    args: &Bytes,
) -> Result<CallResult, Failure> {
    let input = CallInput {
        cross_shard: false,
        component,
        function,
        args,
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
    Ok(functions.call(view, &input)?)
}

/// Computes the mean time per call in each round, and returns the median across rounds.
fn median(
    calls: u64,
    mut work: impl FnMut(u64) -> Result<(), Failure>,
) -> Result<Duration, Failure> {
    let mut rounds = vec![];
    for _ in 0..ROUNDS {
        let start = Instant::now();
        for n in 0..calls {
            work(n)?;
        }
        rounds.push(start.elapsed() / calls as u32);
    }
    rounds.sort();
    Ok(rounds[ROUNDS / 2])
}

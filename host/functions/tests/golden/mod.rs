//! The golden corpus: guests and inputs with the exact outcome, writes and fuel recorded when the
//! profile was defined.
//!
//! A log outlives the binary that wrote it, and replicas are upgraded one at a time, so a call's
//! result must not change unless `PROFILE_VERSION` does. Every line of `expected.txt` is checked on
//! three engines: Cranelift at both optimization levels, and the portable Pulley interpreter, which
//! shows that nothing depends on the CPU or on code generation. Each call runs twice, so that the
//! second run can reuse the instance of the first.
//!
//! A mismatch means that an upgrade or a settings change would cause replicas to diverge. If the
//! change is intended, increment `PROFILE_VERSION` in `profile.rs` and regenerate the file:
//!
//! ```text
//! make golden
//! ```
//!
//! New cases may be added to a profile, but changing existing lines requires a new version.

mod boundaries;
mod faults;
mod host_calls;
mod instructions;
mod memory;
mod operators;
mod programs;
mod tables;
mod values;

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::PathBuf;
use std::{env, fs, thread};

use crate::guest::Shard;
use aspen_core::apply::apply;
use aspen_core::codec::encode;
use aspen_core::entry::{Command, Entry};
use aspen_core::function::{Call, CallEnd, CallResult};
use aspen_core::ids::{Caller, ComponentHash, ComponentRef, ShardId, Timestamp};
use aspen_core::placement::ShardRouter;
use aspen_core::state::{Model, State};
use aspen_core::val::{Val, encode_vals};
use aspen_functions::{Level, Options, PROFILE_VERSION, STACK_BYTES};
use bytes::Bytes;

/// The digest that replicas compare, after every call has been applied to an empty shard.
const DIGEST: &str = "362c5ec2497d0a77";

/// A single call or a series of calls.
pub struct Case {
    /// The case's name in the golden file.
    pub name: String,
    pub component: Bytes,
    /// The exported function.
    pub function: String,
    pub ask: Ask,
    /// Number of shards. With more than one, some keys belong to other shards.
    pub shards: u16,
}

/// The measurement that a case performs.
pub enum Ask {
    /// One call with these arguments.
    Call(Vec<Val>),
    /// Finds the smallest `u32` argument, up to this bound, for which the call fails.
    Boundary(u32),
}

impl Case {
    /// A call of `run` without arguments.
    pub fn new(name: impl Into<String>, component: Bytes) -> Case {
        let function = "run".to_string();
        Case { name: name.into(), component, function, ask: Ask::Call(vec![]), shards: 1 }
    }

    /// Sets the arguments.
    pub fn with(self, args: Vec<Val>) -> Case {
        Case { ask: Ask::Call(args), ..self }
    }
}

/// 64-bit FNV-1a. Long values are stored as hashes.
pub fn hash(bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, step)
}

fn cases() -> Vec<Case> {
    let mut cases = vec![];
    operators::add(&mut cases);
    instructions::add(&mut cases);
    host_calls::add(&mut cases);
    values::add(&mut cases);
    faults::add(&mut cases);
    memory::add(&mut cases);
    boundaries::add(&mut cases);
    programs::add(&mut cases);
    // These come last, so that the scans of other cases do not see the table.
    tables::add(&mut cases);
    cases
}

fn shard(options: Options) -> Shard {
    let mut shard = Shard::with(options);
    for (key, version) in [("a", 5), ("b", 1), ("c", 900), ("elsewhere", 2)] {
        shard.set(key, &format!("value of {key}"), version);
    }
    shard.set("account/ada", "\u{64}\0\0\0\0\0\0\0", 1);
    shard.set("account/ben", "\u{5}\0\0\0\0\0\0\0", 3);
    for at in 0..1200 {
        shard.set(&format!("n/{at:04}"), &"x".repeat(at % 40), at as u64 + 1);
    }
    for at in 0..3 {
        shard.set(&format!("v/{at}"), &"large".repeat(120_000), 1);
    }
    shard
}

fn short(bytes: &[u8]) -> String {
    match bytes.len() {
        0..=24 => bytes.iter().map(|byte| format!("{byte:02x}")).collect(),
        length => format!("{:016x}/{length}", hash(bytes)),
    }
}

/// Strips the codec's format byte, which is independent of the function.
fn body(encoded: &[u8]) -> &[u8] {
    &encoded[1..]
}

/// Formats a call result as a line of the golden file.
fn line(result: &CallResult) -> String {
    let mut line = match &result.end {
        CallEnd::Returned(bytes) => format!("returned {}", short(bytes)),
        CallEnd::Aborted(bytes) => format!("aborted {}", short(bytes)),
        CallEnd::Faulted(fault) => format!("faulted {fault:?}"),
        CallEnd::Refused(refusal) => format!("refused {refusal:?}"),
    };
    let text = "writing to a string cannot fail";
    write!(line, ", fuel {}", result.fuel.get()).expect(text);
    if !result.writes.is_empty() {
        let writes = encode(&result.writes);
        write!(line, ", {} writes {}", result.writes.len(), short(body(&writes))).expect(text);
    }
    if !result.log.is_empty() {
        let log = encode(&result.log);
        write!(line, ", {} lines {}", result.log.len(), short(body(&log))).expect(text);
    }
    line
}

fn respond(shard: &Shard, component: ComponentHash, case: &Case) -> String {
    let call = |args: &[Val]| shard.call(component, &case.function, args);
    match &case.ask {
        Ask::Call(args) => {
            let first = call(args);
            // A faulted instance is never reused.
            assert!(
                matches!(first.end, CallEnd::Faulted(_)) || call(args) == first,
                "{}",
                case.name
            );
            line(&first)
        }
        Ask::Boundary(most) => {
            let is_good = |number| {
                let result = call(&[Val::U32(number)]);
                matches!(result.end, CallEnd::Returned(_))
            };
            let (mut good, mut bad) = (0, *most);
            assert!(is_good(good) && !is_good(bad), "{} has no boundary", case.name);
            while bad - good > 1 {
                let middle = good + (bad - good) / 2;
                *(if is_good(middle) { &mut good } else { &mut bad }) = middle;
            }
            let [last, first] = [good, bad].map(|number| line(&call(&[Val::U32(number)])));
            format!("up to {good} {last}; then {first}")
        }
    }
}

/// Applies a case as a log entry. A boundary case runs with the argument that exceeds it.
fn apply_call(model: &mut Model, Shard { functions, fuel_limit, .. }: &Shard, case: &Case) {
    let component = ComponentHash::of(&case.component);
    model.set_component(&component, &case.component);
    let args = match &case.ask {
        Ask::Call(args) => encode_vals(args),
        Ask::Boundary(most) => encode_vals(&[Val::U32(*most)]),
    };
    let call = Call {
        key: "a".try_into().unwrap(),
        component: ComponentRef::Hash(component),
        function: case.function.clone(),
        args: args.unwrap(),
        reads: vec![],
        scope: aspen_core::function::CallScope { fuel_limit: *fuel_limit, ..Default::default() },
    };
    let entry = Entry {
        layout: Default::default(),
        quantum: None,
        stamp: Timestamp::new(1_000),
        seed: 42,
        caller: Caller::LOCAL,
        tenant: None,
        claim: None,
        request: None,
        command: Command::Call(call),
    };
    thread::scope(|scope| {
        let apply = || drop(apply(model, functions, ShardId::new(0), &entry).unwrap());
        thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, apply).unwrap();
    });
}

/// Runs every case on one engine and returns the results by name.
fn run(level: Level, fresh_instances: bool) -> BTreeMap<String, String> {
    let mut shard = shard(Options { level, fresh_instances, ..Options::default() });
    let (mut responses, mut has_table) = (BTreeMap::new(), false);
    let mut applied = Model::new();
    for case in cases() {
        let component = shard.upload(&case.component);
        shard.router = ShardRouter::new(case.shards).unwrap();
        shard.shard = shard.router.shard(b"a");
        if !has_table && case.name.starts_with(tables::PREFIX) {
            tables::populate(&mut shard);
            has_table = true;
        }
        if fresh_instances {
            apply_call(&mut applied, &shard, &case);
        }
        let response = respond(&shard, component, &case);
        assert!(
            responses.insert(case.name.clone(), response).is_none(),
            "{} is there twice",
            case.name
        );
    }
    if fresh_instances {
        assert_eq!(applied.header().digest.to_string(), DIGEST);
    }
    let reused = shard.reused.into_inner();
    assert!(if fresh_instances { reused == 0 } else { reused > 200 }, "{reused} reused instances");
    responses
}

fn path() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/golden/expected.txt")
}

/// Reads the profile version and the expected results from the golden file.
fn expected() -> (u32, BTreeMap<String, String>) {
    let text = fs::read_to_string(path()).unwrap_or_default();
    let mut lines = text.lines();
    let version = lines.next().and_then(|line| line.strip_prefix("profile ")?.parse().ok());
    let split = |line: &str| {
        let (name, response) = line.split_once(": ").expect("a line is `name: answer`");
        (name.to_string(), response.to_string())
    };
    (version.unwrap_or(0), lines.map(split).collect())
}

/// Returns up to ten lines of differences.
fn differences(old: &BTreeMap<String, String>, new: &BTreeMap<String, String>) -> String {
    let differs = |name: &&String| new.get(*name) != old.get(*name);
    let names: Vec<_> = old.keys().filter(differs).collect();
    let show = |name: &&String| {
        let gone = "is gone".to_string();
        format!("\n  {name}\n    was {}\n    now {}", old[*name], new.get(*name).unwrap_or(&gone))
    };
    let shown: String = names.iter().take(10).map(show).collect();
    if names.is_empty() { shown } else { format!("{} cases differ:{shown}", names.len()) }
}

fn check(level: Level, fresh_instances: bool) {
    let (version, old) = expected();
    let new = run(level, fresh_instances);
    let different = differences(&old, &new);
    let is_writing = env::var_os("UPDATE_GOLDEN").is_some();
    assert!(
        different.is_empty() || (is_writing && version != PROFILE_VERSION),
        "{level:?}: outcomes differ from profile {version}, so replicas of different versions \
         would diverge. If this is intended, increment PROFILE_VERSION and run `make golden`. \
         {different}"
    );
    if is_writing && fresh_instances {
        let mut text = format!("profile {PROFILE_VERSION}\n");
        text.extend(new.iter().map(|(name, response)| format!("{name}: {response}\n")));
        fs::write(path(), text).unwrap();
        return;
    }
    if !is_writing {
        assert_eq!(version, PROFILE_VERSION, "expected.txt is for a different profile");
        let unknown: Vec<_> = new.keys().filter(|name| !old.contains_key(*name)).collect();
        assert!(unknown.is_empty(), "not in expected.txt, write it again: {unknown:?}");
    }
}

#[test]
fn golden_calls_match_on_fresh_instances() {
    check(Level::None, true);
}

#[test]
fn golden_calls_match_unoptimised() {
    check(Level::None, false);
}

#[test]
fn golden_calls_match_optimised() {
    check(Level::Speed, false);
}

#[cfg(feature = "interpreter")]
#[test]
fn golden_calls_match_on_a_portable_interpreter() {
    check(Level::Portable, false);
}

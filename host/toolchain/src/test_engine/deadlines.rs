//! Timers and TTLs in `aspen test`.
//!
//! The engine is stateless, so a harness stores them as records under reserved keys, with JSON
//! values. `docs/design/aspen-test.md` has the format.

use aspen_core::function::Manifest;
use aspen_core::ids::Revision;
use aspen_core::key::{Key, KeyRange, Value};
use aspen_core::state::{Model, TimerChange};
use aspen_core::transaction::{Expiry, WriteOp};
use aspen_core::val::decode_vals;
use aspen_core::view::View;
use aspen_functions::timer_call;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::values::{Error, to_json, unhex};

const PREFIX: [u8; 12] = [0xff; 12];
const TTL: u8 = 0;
const TIMER: u8 = 1;

/// A timer, or the TTL of a key.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Deadline {
    due_ms: u64,
    every_ms: Option<u64>,
    function: Option<String>,
    args: Vec<Json>,
    /// The arguments in the record format, if native code set the timer.
    record: Option<String>,
    /// The revision that set a TTL. A later write to the key cancels the TTL.
    revision: u64,
}

/// The next thing that happens as time passes.
pub(super) struct Event {
    pub time_ms: u64,
    /// The key that expires, or the name of the timer.
    pub name: Key,
    /// A timer's function and arguments.
    pub call: Option<(String, Vec<Json>)>,
    /// The writes that remove or advance the deadline, and that delete an expired key.
    pub writes: Vec<WriteOp>,
}

/// Replaces the timers and TTLs in a call's writes with the harness's records.
pub(super) fn store(
    writes: Vec<WriteOp>,
    time_ms: u64,
    revision: Revision,
) -> Result<Vec<WriteOp>, Error> {
    let mut stored = vec![];
    for write in writes {
        if let WriteOp::Set { key, expiry: Expiry::After(ttl_ms), .. } = &write {
            let due_ms = time_ms.saturating_add(*ttl_ms);
            let revision = revision.get();
            stored.push(Deadline { due_ms, revision, ..Deadline::default() }.write(TTL, key)?);
        }
        stored.push(match TimerChange::of(&write) {
            Some(TimerChange::Set(timer)) => {
                let deadline = Deadline {
                    due_ms: timer.due.get(),
                    every_ms: timer.every_ms,
                    function: Some(timer.call.function.clone()),
                    args: decode_vals(&timer.call.args)?.iter().map(to_json).collect(),
                    ..Deadline::default()
                };
                deadline.write(TIMER, timer.name())?
            }
            Some(TimerChange::Cancel(id)) => WriteOp::Delete { key: key_of(TIMER, &id.name)? },
            None => write,
        });
    }
    Ok(stored)
}

/// Returns the first event up to `until_ms`, for a shard whose time is `now_ms`.
pub(super) fn next(
    model: &Model,
    manifest: &Manifest,
    now_ms: u64,
    until_ms: u64,
) -> Result<Option<Event>, Error> {
    let mut found = vec![];
    model.scan(&KeyRange::stored(), false, &mut |key, record| {
        if let Some([_, name @ ..]) = key.strip_prefix(&PREFIX) {
            let deadline = serde_json::from_slice::<Deadline>(record.value.as_bytes());
            found.push(deadline.map(|deadline| (Key::new(name), deadline)));
        }
        true
    })?;
    let found = found.into_iter().collect::<Result<Vec<_>, _>>()?.into_iter();
    let first = found.filter(|(_, it)| it.due_ms <= until_ms).min_by_key(|(_, it)| it.due_ms);
    let Some((name, mut deadline)) = first else { return Ok(None) };
    let name = name?;
    let time_ms = deadline.due_ms.max(now_ms);
    let Some(function) = deadline.function.clone() else {
        let mut writes = vec![WriteOp::Delete { key: key_of(TTL, &name)? }];
        let record = model.get(&name)?.filter(|it| it.mod_revision.get() == deadline.revision);
        writes.extend(record.map(|_| WriteOp::Delete { key: name.clone() }));
        return Ok(Some(Event { time_ms, name, call: None, writes }));
    };
    let call = match &deadline.record {
        Some(record) => {
            let call = timer_call(manifest, name.clone(), &function, &unhex(record)?)?;
            (call.function, decode_vals(&call.args)?.iter().map(to_json).collect())
        }
        None => (function, deadline.args.clone()),
    };
    let done = match deadline.every_ms.filter(|every_ms| *every_ms > 0) {
        Some(every_ms) => {
            let last = time_ms - (time_ms - deadline.due_ms) % every_ms;
            deadline.due_ms = last.saturating_add(every_ms);
            deadline.write(TIMER, &name)?
        }
        None => WriteOp::Delete { key: key_of(TIMER, &name)? },
    };
    Ok(Some(Event { time_ms, name, call: Some(call), writes: vec![done] }))
}

impl Deadline {
    fn write(&self, kind: u8, name: &Key) -> Result<WriteOp, Error> {
        Ok(WriteOp::set(key_of(kind, name)?, Value::new(serde_json::to_vec(self)?)?))
    }
}

fn key_of(kind: u8, name: &Key) -> Result<Key, Error> {
    Ok(Key::new([&PREFIX[..], &[kind], name.as_bytes()].concat())?)
}

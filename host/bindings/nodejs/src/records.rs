//! Converts records and changes to JavaScript objects. Versions and revisions are represented as
//! JavaScript numbers, which are exact up to 2^53.

use aspen_bindings::{CallResult, Datum};
use aspen_client::tables::RowChange;
use aspen_client::{ChangeSet, DryRun, Error, ErrorKind, Image, Item, LeaseId, Record, WriteOp};
use aspen_core::state::Timer;
use aspen_core::val::encode_vals;
use napi::bindgen_prelude::{BigInt, Buffer, Either8, Null};
use napi_derive::napi;

/// A value with its metadata.
#[napi(object, js_name = "Record")]
pub struct JsRecord {
    pub value: Option<Buffer>,
    pub version: i64,
    pub create_revision: i64,
    pub mod_revision: i64,
    pub lease: Option<String>,
}

/// A key and its record.
#[napi(object, js_name = "Item")]
pub struct JsItem {
    pub key: Buffer,
    pub record: JsRecord,
}

/// The result of a write that a quorum of replicas has made durable.
#[napi(object)]
pub struct Written {
    pub version: i64,
    pub revision: i64,
}

/// A change to one key.
#[napi(object, js_name = "Change")]
pub struct JsChange {
    pub key: Buffer,
    pub before: Option<JsRecord>,
    pub after: Option<JsRecord>,
}

/// The changes of one commit on one shard.
#[napi(object, js_name = "ChangeSet")]
pub struct JsChangeSet {
    pub shard: u32,
    pub revision: i64,
    pub time_ms: i64,
    pub changes: Vec<JsChange>,
    /// A token for resuming after this change set. Only watches provide a token.
    pub token: Option<String>,
}

/// Returns a record as an object.
pub fn record(record: &Record) -> JsRecord {
    image(&Image::from(record))
}

fn image(image: &Image) -> JsRecord {
    JsRecord {
        value: image.value.as_ref().map(|value| value.as_bytes().into()),
        version: image.version.get() as i64,
        create_revision: image.create_revision.get() as i64,
        mod_revision: image.mod_revision.get() as i64,
        lease: (image.lease != LeaseId::NONE).then(|| image.lease.to_string()),
    }
}

/// Returns a page of a scan as objects.
pub fn items(items: &[Item]) -> Vec<JsItem> {
    let item =
        |item: &Item| JsItem { key: item.key.as_bytes().into(), record: record(&item.record) };
    items.iter().map(item).collect()
}

/// Returns a change set as an object.
pub fn change_set(set: &ChangeSet, token: Option<String>) -> JsChangeSet {
    let changes = set.changes.iter().map(|change| JsChange {
        key: change.key.as_bytes().into(),
        before: change.before.as_ref().map(image),
        after: change.after.as_ref().map(image),
    });
    JsChangeSet {
        shard: u32::from(set.shard.get()),
        revision: set.revision.get() as i64,
        time_ms: set.time.get() as i64,
        changes: changes.collect(),
        token,
    }
}

/// A row or a field, which `lib/tables.js` finishes converting.
pub type JsDatum = Either8<Null, bool, f64, BigInt, String, Buffer, Vec<Element>, Entries>;

/// An element of a list or a tuple.
#[napi(object, object_from_js = false)]
pub struct Element {
    pub value: JsDatum,
}

/// A record or a map. Its names cannot be assigned as properties, because one may be `__proto__`.
#[napi(object, object_from_js = false)]
pub struct Entries {
    pub entries: Vec<(String, JsDatum)>,
}

/// A change to one row.
#[napi(object, object_from_js = false, js_name = "RowChange")]
pub struct JsRowChange {
    pub key: Buffer,
    pub shard: u32,
    pub revision: i64,
    pub before: JsDatum,
    pub after: JsDatum,
    pub token: Option<String>,
}

/// Converts a row or a field.
pub fn datum(value: Datum) -> JsDatum {
    match value {
        Datum::Null => JsDatum::A(Null),
        Datum::Bool(value) => JsDatum::B(value),
        Datum::Narrow(number) => JsDatum::C(number as f64),
        Datum::Float(number) => JsDatum::C(number),
        Datum::Wide(number) => JsDatum::D(number.into()),
        Datum::Decimal(number) => JsDatum::E(number.to_string()),
        Datum::Date(date) => JsDatum::E(date.to_string()),
        Datum::Timestamp(time) => datum(Datum::Wide(time.timestamp_micros().into())),
        Datum::Uuid(id) => JsDatum::E(id.to_string()),
        Datum::Result(is_ok, payload) => {
            datum(Datum::Case(if is_ok { "ok" } else { "err" }.into(), Some(payload)))
        }
        Datum::Text(text) => JsDatum::E(text),
        Datum::Bytes(bytes) => JsDatum::F(bytes.into()),
        Datum::List(items) | Datum::Tuple(items) => {
            JsDatum::G(items.into_iter().map(|item| Element { value: datum(item) }).collect())
        }
        Datum::Record(entries) => {
            let entries = entries.into_iter().map(|(name, value)| (name, datum(value))).collect();
            JsDatum::H(Entries { entries })
        }
        Datum::Flags(flags) => {
            let fields = flags.into_iter().map(|(name, is_set)| (name, Datum::Bool(is_set)));
            datum(Datum::Record(fields.collect()))
        }
        Datum::Case(case, payload) => {
            let mut entries = vec![("tag".into(), Datum::Text(case))];
            entries.extend(payload.map(|payload| ("val".into(), *payload)));
            datum(Datum::Record(entries))
        }
    }
}

/// Returns a change to a row as an object.
pub fn row_change(change: RowChange, token: Option<String>) -> JsRowChange {
    JsRowChange {
        key: change.key.as_bytes().into(),
        shard: u32::from(change.shard.get()),
        revision: change.revision.get() as i64,
        before: datum(Datum::row(change.before)),
        after: datum(Datum::row(change.after)),
        token,
    }
}

/// The effects that a call would have.
#[napi(object, js_name = "DryRun")]
pub struct JsDryRun {
    pub reads: Vec<JsRead>,
    pub writes: Vec<JsWrite>,
    pub timers: Vec<JsTimerChange>,
    pub log: Vec<String>,
}

/// A key that a function read.
#[napi(object, js_name = "Read")]
pub struct JsRead {
    pub key: Buffer,
    pub version: Option<i64>,
}

/// A key that a function wrote. The value is absent if the key was deleted or only its TTL changed.
#[napi(object, js_name = "Write")]
pub struct JsWrite {
    pub key: Buffer,
    pub value: Option<Buffer>,
}

/// Returns a function's effects as an object.
pub fn dry_run(effects: &DryRun) -> JsDryRun {
    let reads = effects.reads.iter();
    let reads = reads.map(|(key, version)| JsRead {
        key: key.as_bytes().into(),
        version: (version.get() > 0).then(|| version.get() as i64),
    });
    let writes = effects.key_writes().map(|write| JsWrite {
        key: write.key().as_bytes().into(),
        value: match write {
            WriteOp::Set { value, .. } => Some(value.as_bytes().into()),
            WriteOp::Delete { .. } | WriteOp::Expire { .. } => None,
        },
    });
    let timers = effects.timers().map(|it| JsTimerChange {
        name: it.name().as_bytes().into(),
        timer: it.timer().map(timer),
    });
    JsDryRun {
        timers: timers.collect(),
        reads: reads.collect(),
        writes: writes.collect(),
        log: effects.log.clone(),
    }
}

/// One page of a scan.
#[napi(object, js_name = "ScanPage")]
pub struct JsScanPage {
    pub items: Vec<JsItem>,
    pub revision: Option<i64>,
    pub next: Option<String>,
}

/// A timer that a function set or canceled.
#[napi(object, js_name = "TimerChange")]
pub struct JsTimerChange {
    pub name: Buffer,
    pub timer: Option<JsTimer>,
}

/// A call that the cluster makes later.
#[napi(object, js_name = "Timer")]
pub struct JsTimer {
    pub component: String,
    pub name: Buffer,
    pub function: String,
    pub state: String,
    pub due_ms: i64,
    pub every_ms: Option<i64>,
    pub runs: i64,
    pub error: Option<String>,
}

/// Returns a timer as an object.
pub fn timer(timer: &Timer) -> JsTimer {
    JsTimer {
        component: timer.call.component.to_string(),
        name: timer.name().as_bytes().into(),
        function: timer.call.function.clone(),
        state: timer.state.as_str().into(),
        due_ms: timer.due.get() as i64,
        every_ms: timer.every_ms.map(u64::cast_signed),
        runs: timer.runs as i64,
        error: timer.last.as_ref().and_then(|last| last.error()),
    }
}

/// The result of a function.
#[napi(object)]
pub struct ReturnValue {
    pub is_error: bool,
    pub value: Option<Buffer>,
    /// The function's effects, for a dry run.
    pub effects: Option<JsDryRun>,
}

pub fn return_value(CallResult { value, effects }: CallResult) -> Result<ReturnValue, Error> {
    let is_error = value.is_err();
    let (Ok(value) | Err(value)) = value;
    let value = value.map(|value| encode_vals(&[value])).transpose();
    // All other error kinds guarantee that the call was not applied.
    let value = value.map_err(|it| Error::new(ErrorKind::OutcomeUnknown, it.to_string()))?;
    let value = value.map(|value| value.to_vec().into());
    Ok(ReturnValue { is_error, value, effects: effects.as_ref().map(dry_run) })
}

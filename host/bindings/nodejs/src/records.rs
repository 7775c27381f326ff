//! Converts records and changes to JavaScript objects. Versions and revisions are represented as
//! JavaScript numbers, which are exact up to 2^53.

use aspen_client::{ChangeSet, DryRun, Image, Item, LeaseId, Record, WriteOp};
use aspen_core::ids::Name;
use aspen_core::state::Schedule;
use napi::bindgen_prelude::Buffer;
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

/// The effects that a call would have.
#[napi(object, js_name = "DryRun")]
pub struct JsDryRun {
    pub reads: Vec<JsRead>,
    pub writes: Vec<JsWrite>,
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
    let writes = effects.writes.iter().map(|write| JsWrite {
        key: write.key().as_bytes().into(),
        value: match write {
            WriteOp::Set { value, .. } => Some(value.as_bytes().into()),
            WriteOp::Delete { .. } | WriteOp::Expire { .. } => None,
        },
    });
    JsDryRun { reads: reads.collect(), writes: writes.collect(), log: effects.log.clone() }
}

/// One page of a scan.
#[napi(object, js_name = "ScanPage")]
pub struct JsScanPage {
    pub items: Vec<JsItem>,
    pub revision: Option<i64>,
    pub next: Option<String>,
}

/// A scheduled call.
#[napi(object, js_name = "Schedule")]
pub struct JsSchedule {
    pub name: String,
    pub component: String,
    pub function: String,
    pub key: Buffer,
    pub due_ms: Option<i64>,
    pub every_ms: Option<i64>,
    pub runs: i64,
}

/// Returns a schedule as an object.
pub fn schedule((name, schedule): &(Name, Schedule)) -> JsSchedule {
    JsSchedule {
        name: name.to_string(),
        component: schedule.call.component.to_string(),
        function: schedule.call.function.clone(),
        key: schedule.call.key.as_bytes().into(),
        due_ms: (!schedule.is_paused()).then(|| schedule.due.get() as i64),
        every_ms: schedule.every_ms.map(u64::cast_signed),
        runs: schedule.runs as i64,
    }
}

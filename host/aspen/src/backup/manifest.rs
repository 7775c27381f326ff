//! The manifest of a backup: what it holds, and the checksum of each file.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use aspen_core::function::{Call, CallScope};
use aspen_core::ids::{Caller, CallerPrincipal, ComponentHash, ComponentRef, Name, Timestamp};
use aspen_core::key::{Key, Pattern, escape, unescape};
use aspen_core::state::{QuotaLimit, Retention, Schedule};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use snafu::{OptionExt, ResultExt, ensure};

use super::error::*;
use super::files::Files;

/// The form of backups that this program writes and reads.
pub const FORM: u32 = 1;

/// The name of the manifest.
const COMPLETE: &str = "manifest.json";

/// The name of the manifest while the backup is made.
const BEGUN: &str = "begun.json";

/// The content of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub form: u32,
    /// The version of Aspen that made the backup.
    pub version: String,
    /// The cluster, 32 hex digits.
    pub cluster: String,
    /// The moment of the backup: commit time in milliseconds since 1970.
    pub time: u64,
    /// The number of shards of the cluster.
    pub shards: u16,
    /// The content of each shard, by its number.
    pub content: BTreeMap<u16, ShardContent>,
    #[serde(flatten)]
    pub functions: Functions,
}

/// The content of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardContent {
    /// The revision of the shard.
    pub revision: u64,
    /// The files with records, in order of keys.
    pub records: Vec<Part>,
    /// The records hash of the shard, 64 hex digits.
    pub hash: String,
    /// The file with leases.
    pub leases: Option<Part>,
}

/// A file of a backup, with its size and checksum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    pub file: String,
    /// The number of records or leases.
    pub entries: u64,
    /// Bytes of the content, when it is not compressed.
    pub bytes: u64,
    /// The SHA-256 of these bytes, 64 hex digits.
    pub sha256: String,
}

/// The components, names, schedules and settings of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Functions {
    /// The SHA-256 of each component, 64 hex digits. Its file is `component-SHA256.wasm`.
    pub components: Vec<String>,
    pub names: Vec<AliasContent>,
    pub schedules: Vec<ScheduleContent>,
    /// The bounds of the change log; `None` while they are in the encrypted file.
    pub retention: Option<Retention>,
    /// The limits of quotas, by prefix.
    pub quotas: BTreeMap<Pattern, QuotaLimit>,
    /// The encrypted file that has all this instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encrypted: Option<String>,
}

/// An alias, with its history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AliasContent {
    pub name: String,
    /// The components that the name pointed to, the present one last.
    pub history: Vec<String>,
    /// The commit time of each element of the history, in milliseconds since 1970.
    pub times: Vec<u64>,
    /// The component that gets a share of the calls, and the share of a hundred.
    pub canary: Option<(String, u8)>,
    /// The commit time of the canary.
    pub canary_time: u64,
}

/// A call that the cluster makes by itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleContent {
    pub name: String,
    /// The key of the call, as `aspen scan` prints it.
    pub key: String,
    /// A name, or `sha256:` and a hash.
    pub component: String,
    pub function: String,
    /// The arguments as Aspen encodes them, in hex.
    pub args: String,
    /// The public key of the client that made the schedule, in hex.
    pub caller: String,
    /// The name and the roles that the client had then.
    pub principal: Option<CallerPrincipal>,
    /// The keys that the function may touch; `null`: every key.
    pub reach: Option<Vec<Pattern>>,
    /// The next run, in milliseconds since 1970.
    pub due: u64,
    /// Milliseconds between two runs; `null`: one run.
    pub every_ms: Option<u64>,
    /// The number of runs so far.
    pub runs: u64,
}

/// The size of a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub keys: u64,
    /// Bytes of the content, when it is not compressed.
    pub bytes: u64,
}

impl Manifest {
    /// Reads the manifest of a complete backup; `None`: there is none.
    pub fn find(files: &Files) -> Result<Option<Manifest>, BackupError> {
        let manifest: Option<Manifest> = read(files, COMPLETE)?;
        if let Some(shard) = manifest.as_ref().and_then(|it| it.missing_shards().pop()) {
            let reason = format!("it lacks shard {shard}");
            return DamagedSnafu { path: files.folder().join(COMPLETE), reason }.fail();
        }
        Ok(manifest)
    }

    /// Reads the manifest of a complete backup.
    pub fn read(files: &Files) -> Result<Manifest, BackupError> {
        Self::find(files)?.context(IncompleteSnafu { path: files.folder() })
    }

    /// Reads the manifest of a backup that was begun in this folder, if one was.
    pub fn read_begun(files: &Files) -> Result<Option<Manifest>, BackupError> {
        read(files, BEGUN)
    }

    /// Writes what is done so far.
    pub fn save_begun(&self, files: &Files) -> Result<(), BackupError> {
        write(files, BEGUN, self)
    }

    /// Makes the backup a complete one.
    pub fn complete(&self, files: &Files) -> Result<(), BackupError> {
        self.save_begun(files)?;
        let (begun, path) = (files.folder().join(BEGUN), files.folder().join(COMPLETE));
        let rename = || {
            std::fs::rename(begun, &path)?;
            std::fs::File::open(files.folder())?.sync_all()
        };
        rename().context(IoSnafu { what: "write", path: files.folder().join(COMPLETE) })?;
        files.pass_on(COMPLETE)
    }

    /// Removes a complete backup.
    pub fn remove(files: &Files) -> Result<(), BackupError> {
        let path = files.folder();
        // The manifest first: what is left after a crash is not complete.
        let removed = std::fs::remove_file(path.join(COMPLETE));
        let removed = removed.and_then(|()| std::fs::remove_dir_all(path));
        removed.context(IoSnafu { what: "remove", path })
    }

    /// Returns the shards whose records are not copied. A shard without keys has one empty file.
    pub fn missing_shards(&self) -> Vec<u16> {
        (0..self.shards)
            .filter(|shard| self.content.get(shard).is_none_or(|it| it.records.is_empty()))
            .collect()
    }

    /// Returns the size of the records.
    pub fn totals(&self) -> Totals {
        let parts = self.content.values().flat_map(|shard| &shard.records);
        parts.fold(Totals::default(), |Totals { keys, bytes }, part| Totals {
            keys: keys + part.entries,
            bytes: bytes + part.bytes,
        })
    }
}

impl Functions {
    /// Takes those schedules of an earlier list that were due in a time whose changes are not restored: they must run again.
    pub fn undo_runs(&mut self, earlier: Vec<ScheduleContent>, lost: RangeInclusive<u64>) {
        for schedule in earlier.into_iter().filter(|schedule| lost.contains(&schedule.due)) {
            self.schedules.retain(|it| (&it.name, &it.key) != (&schedule.name, &schedule.key));
            self.schedules.push(schedule);
        }
    }

    /// Leaves out what names were pointed to later.
    pub fn up_to(mut self, time: Timestamp) -> Functions {
        let is_later = |of: &u64| *of > time.get();
        for name in &mut self.names {
            let later = name.times.iter().filter(|of| is_later(of)).count();
            name.history.truncate(name.history.len().saturating_sub(later));
            name.canary.take_if(|_| is_later(&name.canary_time));
        }
        self.names.retain(|name| !name.history.is_empty());
        self
    }
}

/// Reads a manifest of this program's form; `None`: there is none.
pub fn read<T: DeserializeOwned>(files: &Files, name: &str) -> Result<Option<T>, BackupError> {
    /// The one field that every form has.
    #[derive(Deserialize)]
    struct Form {
        form: u32,
    }
    let Some(text) = files.manifest(name)? else { return Ok(None) };
    let path = files.folder().join(name);
    let Form { form } = serde_json::from_slice(&text).context(ManifestSnafu { path: &path })?;
    ensure!(form == FORM, FormSnafu { path, form, expected: FORM });
    serde_json::from_slice(&text).map(Some).context(ManifestSnafu { path })
}

/// Writes a manifest.
pub fn write<T: Serialize>(files: &Files, name: &str, manifest: &T) -> Result<(), BackupError> {
    let text = serde_json::to_vec_pretty(manifest);
    files.replace(name, &text.context(ManifestSnafu { path: files.folder().join(name) })?)
}

impl ScheduleContent {
    /// Describes a schedule.
    pub fn new(name: &Name, schedule: &Schedule) -> ScheduleContent {
        let Schedule { call, caller, due, every_ms, runs, last: _ } = schedule;
        ScheduleContent {
            name: name.to_string(),
            key: escape(call.key.as_bytes()),
            component: call.component.to_string(),
            function: call.function.clone(),
            args: hex(&call.args),
            caller: hex(caller.as_bytes()),
            principal: call.scope.principal.as_deref().cloned(),
            reach: call.scope.keys.clone(),
            due: due.get(),
            every_ms: *every_ms,
            runs: *runs,
        }
    }

    /// Returns the schedule; `None` if the description makes no sense.
    pub fn schedule(&self) -> Option<(Name, Schedule)> {
        let component: ComponentRef = self.component.parse().ok()?;
        let call = Call {
            key: Key::new(unescape(&self.key).ok()?).ok()?,
            component,
            function: self.function.clone(),
            args: unhex(&self.args)?.into(),
            reads: vec![],
            scope: CallScope {
                keys: self.reach.clone(),
                principal: self.principal.clone().map(Box::new),
                single_tag: false,
            },
        };
        let caller = Caller::new(unhex(&self.caller)?.try_into().ok()?);
        let (due, every_ms, runs) = (Timestamp::new(self.due), self.every_ms, self.runs);
        let schedule = Schedule { call, caller, due, every_ms, runs, last: None };
        Some((Name::new(self.name.as_str()).ok()?, schedule))
    }
}

/// Returns the name of a component's file.
pub fn component_file(hash: &str) -> String {
    format!("component-{hash}.wasm")
}

/// Returns the hash that 64 hex digits stand for.
pub fn component_hash(text: &str) -> Option<ComponentHash> {
    Some(ComponentHash::new(unhex(text)?.try_into().ok()?))
}

/// Returns bytes as hex digits.
pub fn hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(bytes)
}

/// Returns the bytes that hex digits stand for.
pub fn unhex(text: &str) -> Option<Vec<u8>> {
    data_encoding::HEXLOWER.decode(text.as_bytes()).ok()
}

//! Recovery from one node whose logs end at chosen entries.

use std::collections::{BTreeMap, BTreeSet};

use aspen_core::entry::{Command, Entry, EntryBatch, Import, ReshardStep, RestoredPart};
use aspen_core::function::{CallInput, CallResult, Functions, NoFunctions};
use aspen_core::ids::{
    Caller, CatalogVersion, ComponentHash, LayoutId, LeaseId, NodeId, Owner, ProfileId, Revision,
    ShardId, Timestamp,
};
use aspen_core::key::{Key, Value};
use aspen_core::placement::{LayoutChange, ShardRouter, descriptor_key};
use aspen_core::state::{CatalogItem, CatalogUpdate, LeaseImage};
use aspen_core::transaction::{Transact, WriteOp};
use aspen_core::view::{HostError, Record, View};
use aspen_store::{Log, LogId, Proposal, RaftEntry, Replay, StateConfig};
use aspen_tables::descriptor::{Descriptor, TableState};
use aspen_tables::schema::Schema;
use bytes::Bytes;
use futures::executor::block_on;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft::{EntryPayload, Membership};
use tempfile::TempDir;

use super::leases::MergedLeases;
use super::{Recovered, RecoverySource, recover};
use crate::config::directory::{Identity, shard_directory};

const S0: ShardId = ShardId::new(0);
const S1: ShardId = ShardId::new(1);

/// The promise of a key of which nothing is lost.
const EVERYTHING: Option<Timestamp> = Some(Timestamp::new(u64::MAX));

/// The logs of node 1. Entry 0 of each is the membership.
#[derive(Clone, Default)]
struct Logs {
    /// The cluster's first number of shards.
    shards: u16,
    voters: BTreeSet<u64>,
    /// The payloads of each log from entry 1.
    payloads: BTreeMap<ShardId, Vec<Bytes>>,
    /// The number of entries at the end of each log that are not known to be committed.
    uncommitted: usize,
    /// A shard whose log is applied to its state, and purged.
    purged: Option<ShardId>,
    /// The timestamp and the layout of the last entry.
    clock: Timestamp,
    layout: LayoutId,
}

/// The result of a recovery, with its files.
struct Rescue {
    recovered: Recovered,
    /// The first byte of each key's value.
    values: BTreeMap<Key, u8>,
    _directory: TempDir,
}

impl Logs {
    /// Returns the empty logs of one of three voters.
    fn of_minority(shards: u16) -> Logs {
        Logs { shards, voters: BTreeSet::from([1, 2, 3]), ..Logs::default() }
    }

    /// Appends a batch a second after the previous one, and returns its timestamp.
    fn push(&mut self, shard: ShardId, commands: impl IntoIterator<Item = Command>) -> Timestamp {
        self.clock = self.clock.after(1_000);
        let mut batch = EntryBatch::default();
        for command in commands {
            batch.push(&Entry {
                stamp: self.clock,
                seed: 0,
                caller: Caller::LOCAL,
                tenant: None,
                claim: None,
                request: None,
                command,
                layout: self.layout,
                quantum: None,
            });
        }
        self.payloads.entry(shard).or_default().push(batch.finish());
        self.clock
    }

    /// Keeps only the first `count` payloads of a shard.
    fn cut(mut self, shard: ShardId, count: usize) -> Logs {
        self.payloads.get_mut(&shard).unwrap().truncate(count);
        self
    }

    fn entries(&self, shard: ShardId) -> Vec<RaftEntry> {
        let membership = Membership::new_with_defaults(vec![self.voters.clone()], []);
        let payload = EntryPayload::Membership(membership);
        let mut entries = vec![RaftEntry { log_id: log_id(0), payload }];
        for bytes in &self.payloads[&shard] {
            let payload = EntryPayload::Normal(Proposal(bytes.clone()));
            entries.push(RaftEntry { log_id: log_id(entries.len()), payload });
        }
        entries
    }

    fn recover(&self, functions: &dyn Functions) -> Rescue {
        let directory = tempfile::tempdir().unwrap();
        let states = directory.path().to_path_buf();
        let address = format!("{}@127.0.0.1:1", "07".repeat(32)).parse().unwrap();
        let identity = Identity::new(1, NodeId::new(1), self.shards, address);
        let log = Log::open(states.join("log"), identity.store()).unwrap();
        for (&shard, payloads) in &self.payloads {
            let mut shard_log = log.shard(shard);
            block_on(shard_log.blocking_append(self.entries(shard))).unwrap();
            let committed = log_id(payloads.len() - self.uncommitted);
            block_on(shard_log.save_committed(Some(committed))).unwrap();
            if self.purged == Some(shard) {
                self.apply_all(StateConfig {
                    generation: Default::default(),
                    dir: shard_directory(&states, shard),
                    shard,
                    router: ShardRouter::new(self.shards).unwrap(),
                    identity: identity.store(),
                    purged: None,
                    memory: Default::default(),
                    threads: Default::default(),
                });
                block_on(shard_log.purge(committed)).unwrap();
            }
        }

        let scratch = states.join("scratch");
        let sources = [RecoverySource::new(identity, log, states)];
        let mut recovered = block_on(recover(&sources, &scratch, functions, drop)).unwrap();
        assert!(recovered.unreadable.is_empty(), "{:?}", recovered.unreadable);
        let mut values: BTreeMap<Key, u8> = BTreeMap::new();
        let mut records = recovered.records().unwrap();
        while let Some(item) = records.next_item().unwrap() {
            assert!(values.keys().all(|key| *key < item.key), "{} is out of order", item.key);
            values.insert(item.key, item.record.value.as_bytes()[0]);
        }
        Rescue { recovered, values, _directory: directory }
    }

    fn apply_all(&self, config: StateConfig) {
        std::fs::create_dir_all(&config.dir).unwrap();
        let entries = self.entries(config.shard);
        let mut state = Replay::resume(config).unwrap();
        for entry in entries {
            state.apply(&NoFunctions, entry, |_, _| ()).unwrap();
        }
        state.flush().unwrap();
    }
}

fn log_id(index: usize) -> LogId {
    LogId { leader_id: LeaderId { term: 1, node_id: 1 }, index: index as u64 }
}

/// Returns a key that `shard` owns if there are two shards.
fn key_on(shard: ShardId, before: &str, after: &str) -> Key {
    let router = ShardRouter::new(2).unwrap();
    let mut keys = (0..100).map(|tag| Key::new(format!("{before}{{{tag}}}{after}")).unwrap());
    keys.find(|key| router.shard(key.as_bytes()) == shard).unwrap()
}

fn put(key: &Key, value: u8) -> Command {
    let write = WriteOp::set(key.clone(), Value::new([value]).unwrap());
    Command::Transact(Transact::writes([write]))
}

fn record(value: u8, revision: u64) -> Record {
    Record::written(None, Value::new([value]).unwrap(), Revision::new(revision), LeaseId::NONE)
}

fn install(version: u64, item: CatalogItem) -> Command {
    let version = CatalogVersion::new(version);
    let update = CatalogUpdate { version, items: vec![item], ..CatalogUpdate::default() };
    Command::InstallCatalog(update.into())
}

/// A reshard from one shard to two, with writes before, during and after it.
struct Growth {
    logs: Logs,
    /// A key that stays, and two that move.
    keys: [Key; 3],
    /// Each write's key, value and time. A later write has a higher value.
    writes: Vec<(Key, u8, Timestamp)>,
}

impl Growth {
    /// The numbers of payloads with which the source has begun, is sealed, and has swept.
    const SOURCE: [usize; 3] = [2, 5, 8];
    /// Those with which the target has begun, has one copy, is sealed, has all copies, and serves.
    const TARGET: [usize; 5] = [1, 2, 4, 5, 7];

    fn new() -> Growth {
        let keys = [key_on(S0, "a", ""), key_on(S1, "b", ""), key_on(S1, "c", "")];
        let [stays, early, late] = &keys;
        let to = ShardRouter::new(2).unwrap().with_layout(LayoutId::new(1));
        let change = LayoutChange { from: ShardRouter::default(), to };
        let step = |step: ReshardStep| [Command::Reshard(change, step.into())];
        let import = |key: &Key, value: u8, revision: u64| {
            let records = vec![(key.clone(), Some(record(value, revision)))];
            let as_of = Revision::new(revision);
            step(ReshardStep::Import(Import { source: S0, as_of, records, leases: vec![] }))
        };

        let mut logs = Logs::of_minority(1);
        let time = logs.push(S0, [put(stays, 1), put(early, 1), put(late, 1)]);
        let mut writes: Vec<_> = keys.iter().map(|key| (key.clone(), 1, time)).collect();
        logs.push(S0, step(ReshardStep::Begin { attempt: 1 }));
        logs.push(S1, step(ReshardStep::Begin { attempt: 1 }));
        logs.push(S1, import(early, 1, 2));
        logs.push(S1, import(late, 1, 3));
        writes.push((late.clone(), 2, logs.push(S0, [put(late, 2)])));
        logs.push(S0, step(ReshardStep::Seal { attempt: 1 }));
        logs.push(S1, step(ReshardStep::Seal { attempt: 1 }));
        let time = logs.push(S1, import(late, 2, 4)).after(1);

        let switch = ReshardStep::Switch { revision: Revision::new(5), time };
        logs.push(S1, step(switch.clone()));
        logs.layout = to.layout();
        writes.push((early.clone(), 2, logs.push(S1, [put(early, 2)])));
        // The clock of the sealed source passes that write.
        logs.push(S0, [Command::Noop]);
        for last in [switch, ReshardStep::Sweep, ReshardStep::Sweep] {
            logs.push(S0, step(last));
        }
        Growth { logs, keys, writes }
    }
}

#[test]
fn reshard_keeps_every_reported_write_wherever_the_logs_end() {
    let Growth { logs, writes, .. } = Growth::new();
    for source in Growth::SOURCE {
        for target in Growth::TARGET {
            let rescue = logs.clone().cut(S0, source).cut(S1, target).recover(&NoFunctions);
            let Rescue { recovered, values, .. } = &rescue;
            assert_eq!(values.len(), 3, "{source} {target}");
            for (key, value, time) in &writes {
                let promised = recovered.complete_before(key.as_bytes()).unwrap();
                assert!(*value > 1 || *time < promised, "{key}: {source} {target}");
                assert!(*time >= promised || values[key] >= *value, "{key}: {source} {target}");
            }
        }
    }
}

#[test]
fn keys_that_a_source_has_deleted_are_named_unless_a_quorum_has_their_copies() {
    let Growth { logs, keys: [stays, early, late], .. } = Growth::new();
    let logs = Logs { purged: Some(S0), ..logs };
    let rescue = logs.clone().cut(S1, 2).recover(&NoFunctions);
    assert_eq!(rescue.recovered.missing(), [S1]);
    assert_eq!(rescue.recovered.losses().len(), 1);
    assert_eq!(rescue.recovered.complete_before(late.as_bytes()), None);
    assert!(rescue.recovered.complete_before(stays.as_bytes()).is_some());
    assert_eq!(rescue.values, BTreeMap::from([(stays.clone(), 1), (early.clone(), 1)]));

    let rescue = Logs { voters: BTreeSet::from([1]), ..logs }.cut(S1, 5).recover(&NoFunctions);
    assert_eq!(rescue.recovered.complete_before(late.as_bytes()), EVERYTHING);
    assert_eq!(rescue.values, BTreeMap::from([(stays, 1), (early, 1), (late, 2)]));
}

#[test]
fn entry_that_may_come_from_a_deposed_leader_promises_nothing() {
    let key = key_on(S0, "", "");
    let mut logs = Logs { uncommitted: 1, ..Logs::of_minority(1) };
    let committed = logs.push(S0, [put(&key, 1)]);
    logs.push(S0, [put(&key, 2)]);
    let rescue = logs.recover(&NoFunctions);
    assert_eq!(rescue.recovered.complete_before(key.as_bytes()), Some(committed));
    assert_eq!(rescue.values[&key], 2);
}

#[test]
fn learner_that_has_not_replayed_the_restore_is_missing_keys() {
    let key = key_on(S0, "", "");
    let mut logs = Logs { voters: BTreeSet::from([2]), ..Logs::of_minority(1) };
    logs.push(S0, [Command::Noop]);
    let records = vec![(key, record(1, 1))];
    let part = RestoredPart { revision: Revision::new(1), records, ..RestoredPart::default() };
    logs.push(S0, [Command::Restore(part.into())]);
    let last = RestoredPart { is_last: true, ..RestoredPart::default() };
    logs.push(S0, [Command::Restore(last.into())]);
    let found = [1, 2, 3].map(|count| {
        let rescue = logs.clone().cut(S0, count).recover(&NoFunctions);
        (rescue.recovered.missing().len(), rescue.values.len())
    });
    assert_eq!(found, [(1, 0), (1, 1), (0, 1)]);
}

/// Returns version 1 of a table.
fn table() -> Descriptor {
    let schema = r#"{"name": "t", "version": 1, "key": ["id"], "indexes": [],
        "fields": [{"name": "id", "type": "string"}]}"#;
    Descriptor::new(&Schema::parse(schema.as_bytes()).unwrap(), 1)
}

fn install_table(table: &Descriptor) -> [Command; 1] {
    let descriptor = Value::new(table.encode()).unwrap();
    [install(table.revision, CatalogItem::Table(table.name.clone(), descriptor))]
}

#[test]
fn rows_that_a_lagging_shard_has_not_migrated_are_counted() {
    let migrated = Descriptor { revision: 6, epoch: 2, since: 2, version: 2, ..table() };
    let key = |part: &str, id: &str| key_on(S1, &format!("@table/t/{part}/"), id);
    let mut logs = Logs::of_minority(2);
    logs.push(S1, install_table(&table().copying_to(migrated.clone())));
    // The first byte of a row is its epoch.
    logs.push(S1, ["copied", "changed", "waiting"].map(|id| put(&key("row", id), 1)));
    logs.push(S1, ["copied", "changed"].map(|id| put(&key("new", id), 2)));
    logs.push(S1, ["row", "log"].map(|part| put(&key(part, "changed"), 1)));
    logs.push(S0, install_table(&migrated));

    let rescue = logs.recover(&NoFunctions);
    let descriptor = descriptor_key("t", S0).unwrap();
    assert_eq!(rescue.values, BTreeMap::from([(key("row", "copied"), 2), (descriptor, b'{')]));
    let losses = rescue.recovered.losses();
    assert!(losses[0].starts_with("2 rows of table t on s1 are lost"), "{losses:?}");
    assert_eq!(rescue.recovered.complete_before(key("row", "waiting").as_bytes()), None);
}

#[test]
fn dropped_table_leaves_only_its_latest_descriptor() {
    let dropped = table().entering(TableState::Dropped);
    let mut logs = Logs::of_minority(2);
    logs.push(S0, install_table(&table()));
    logs.push(S0, [put(&key_on(S0, "@table/t/row/", ""), 1)]);
    logs.push(S1, install_table(&dropped));

    let mut rescue = logs.recover(&NoFunctions);
    assert!(rescue.recovered.losses().is_empty());
    assert_eq!(rescue.values.len(), 2);
    let mut records = rescue.recovered.records().unwrap();
    while let Some(item) = records.next_item().unwrap() {
        assert_eq!(Descriptor::decode("t", item.record.value.as_bytes()).unwrap(), dropped);
    }
}

#[test]
fn leases_of_different_layouts_do_not_share_an_id() {
    let image = |lease: &str, is_private| LeaseImage {
        lease: lease.parse().unwrap(),
        ttl_ms: 1,
        due: Timestamp::new(1),
        is_private,
        owner: Owner::ADMIN,
        anchor: None,
    };
    let mut leases = MergedLeases::new(LeaseId::new(9));
    let ttls = [S0, S1, S0].map(|shard| leases.attach(shard, image("l1", true)).to_string());
    assert_eq!(ttls, ["l1", "l1", "l10"]);
    let shared = [S0, S1, S0].map(|shard| leases.attach(shard, image("0:2", false)).to_string());
    assert_eq!(shared, ["0:2", "1:11", "0:2"]);
}

/// Runs the first profile, and fails at a change of the profile.
enum Failing {
    Panic,
    HostFault,
}

impl Functions for Failing {
    fn call(&self, view: &dyn View, input: &CallInput<'_>) -> Result<CallResult, HostError> {
        NoFunctions.call(view, input)
    }

    fn runs(&self, profile: ProfileId) -> bool {
        assert!(profile == ProfileId::FIRST || matches!(self, Failing::HostFault), "on purpose");
        profile == ProfileId::FIRST
    }

    fn prepare(&self, _component: &ComponentHash, _bytes: &Bytes) {}
}

#[test]
fn everything_before_an_entry_that_cannot_be_applied_is_recovered() {
    let key = key_on(S0, "", "");
    let other = key_on(S1, "", "");
    let mut logs = Logs { voters: BTreeSet::from([1]), ..Logs::of_minority(2) };
    let before = logs.push(S0, [put(&key, 1)]);
    let first = logs.push(S0, [put(&key, 2), install(1, CatalogItem::Profile(ProfileId::new(2)))]);
    let last = logs.push(S0, [put(&key, 3)]);
    logs.push(S1, [put(&other, 1)]);

    for (functions, reason) in [(Failing::Panic, "on purpose"), (Failing::HostFault, "profile 2")] {
        let rescue = logs.recover(&functions);
        let Rescue { recovered, values, .. } = &rescue;
        assert_eq!(*values, BTreeMap::from([(key.clone(), 1), (other.clone(), 1)]));
        assert_eq!(recovered.complete_before(key.as_bytes()), Some(before));
        assert_eq!(recovered.complete_before(other.as_bytes()), EVERYTHING);
        let unapplied = &recovered.unapplied[0];
        assert_eq!((unapplied.commands, unapplied.times), (3, Some((first, last))));
        let line = &recovered.differences()[0];
        assert!(line.starts_with("entry 2 of s0 on n1 cannot be applied"), "{line}");
        assert!(line.contains(reason), "{line}");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn full_scratch_disk_is_not_reported_as_a_lost_shard() {
    let mut logs = Logs::of_minority(2);
    logs.push(S0, [put(&key_on(S0, "", ""), 1)]);
    logs.push(S1, [put(&key_on(S1, "", ""), 1)]);
    let directory = tempfile::tempdir().unwrap();
    let states = directory.path().to_path_buf();
    let address = format!("{}@127.0.0.1:1", "07".repeat(32)).parse().unwrap();
    let identity = Identity::new(1, NodeId::new(1), 2, address);
    let log = Log::open(states.join("log"), identity.store()).unwrap();
    for shard in [S0, S1] {
        block_on(log.shard(shard).blocking_append(logs.entries(shard))).unwrap();
    }

    // Copying this file of the second shard finds no space.
    let scratch = states.join("scratch");
    let original = shard_directory(&states, S1);
    let copy = shard_directory(&scratch, S1).with_extension("n1");
    std::fs::create_dir_all(&original).unwrap();
    std::fs::create_dir_all(&copy).unwrap();
    std::fs::write(original.join("changes-1.log"), "changes").unwrap();
    std::os::unix::fs::symlink("/dev/full", copy.join("changes-1.log")).unwrap();

    let sources = [RecoverySource::new(identity, log, states)];
    let error = block_on(recover(&sources, &scratch, &NoFunctions, drop)).unwrap_err();
    assert_eq!(error.to_string(), "the backup's disk is full");
}

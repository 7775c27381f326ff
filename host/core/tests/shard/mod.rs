//! A shard fixture built on the model, with native functions and one open session.

use std::collections::{BTreeMap, BTreeSet};

use aspen_core::access::Tenant;
use aspen_core::apply::apply;
use aspen_core::change::{Change, Image};
use aspen_core::codec::decode;
use aspen_core::entry::{Command, Entry, Outcome, RestoredPart, UploadPart};
use aspen_core::function::{Call, CallEnd, CallInput, CallResult, Functions, GuestFault};
use aspen_core::ids::{
    Caller, CatalogVersion, ComponentHash, ComponentRef, Fuel, LeaseId, Name, Owner, ProfileId,
    RequestId, Revision, SessionId, ShardId, Timestamp,
};
use aspen_core::key::{Key, KeyRange, Value};
use aspen_core::limits::COMPONENT_BYTES_MAX;
use aspen_core::placement::ShardRouter;
use aspen_core::refusal::Refusal;
use aspen_core::state::{
    Catalog, CatalogItem, CatalogUpdate, FirstRun, Model, NewTimer, Retention, State, Timer,
};
use aspen_core::transaction::{Claim, Expectation, OperationResult, Read, Transact, WriteOp};
use aspen_core::two_phase::PartVote;
use aspen_core::val::encode_vals;
use aspen_core::view::{Alias, AliasTarget, Components, HostError, Record, View};
use bytes::Bytes;

/// Placeholder component bytes for [`Native`].
const NATIVE: &[u8] = b"native";

/// An entry of a global index of table `t`, for a row with the tag `acme`.
pub const GLOBAL_ENTRY: &str = "@table/t/index/by_text/1/={acme}1";

/// The newest profile that [`Native`] supports.
pub const NEWEST_PROFILE: ProfileId = ProfileId::new(ProfileId::FIRST.get() + 1);

/// Native test functions: `append` appends its input, and the others behave as their names imply.
pub struct Native;

impl Functions for Native {
    fn call(&self, view: &dyn View, input: &CallInput<'_>) -> Result<CallResult, HostError> {
        let key = key("log");
        let (end, writes) = match input.function {
            "append" => {
                let before = view.get(&key)?.map(|record| record.value);
                let before = before.as_ref().map_or(&b""[..], |value| value.as_bytes());
                let value = value_of([before, b"x"].concat());
                let end = CallEnd::Returned(encode_vals(&[]).unwrap());
                (end, vec![WriteOp::set(key, value)])
            }
            // Sets the timer `log`, which calls `append` or `again` a second later.
            function @ ("arm" | "again") => {
                let next = if function == "arm" { "append" } else { function };
                let component = ComponentRef::Hash(input.component);
                let call = Call::new(key, component, next.into(), input.args.clone());
                let new = NewTimer { call, first: FirstRun::After(1_000), every_ms: None };
                let timer = Timer::new(new, input.caller, input.time).unwrap();
                (CallEnd::Returned(encode_vals(&[]).unwrap()), vec![timer.to_write()])
            }
            // Accesses a global index as the host does when a function writes a row.
            "maintain_index" => {
                let entry = Key::try_from(GLOBAL_ENTRY).unwrap();
                view.get(&entry)?;
                let end = CallEnd::Returned(encode_vals(&[]).unwrap());
                (end, vec![WriteOp::set(entry, value_of(""))])
            }
            "scan_index" => {
                view.scan(&KeyRange::prefix(GLOBAL_ENTRY), false, &mut |_, _| true)?;
                (CallEnd::Returned(encode_vals(&[]).unwrap()), vec![])
            }
            "abort" => (CallEnd::Aborted(encode_vals(&[]).unwrap()), vec![]),
            "fault" => (CallEnd::Faulted(GuestFault::OutOfFuel), vec![]),
            "break" => return Err(HostError::new("reading a key", "the disk is gone")),
            _ => (CallEnd::Refused(Refusal::FunctionUnknown), vec![]),
        };
        Ok(CallResult {
            end,
            fuel: Fuel::new(7),
            writes,
            read_key_bytes: 0,
            log: vec![],
            cause: None,
            observed: Default::default(),
            is_new_instance: false,
        })
    }

    fn runs(&self, profile: ProfileId) -> bool {
        profile <= NEWEST_PROFILE
    }

    fn prepare(&self, _component: &ComponentHash, _bytes: &Bytes) {}
}

pub fn key(text: &str) -> Key {
    Key::try_from(text).unwrap()
}

pub fn value_of(bytes: impl AsRef<[u8]>) -> Value {
    Value::new(bytes).unwrap()
}

pub fn set(text: &str, value: &str) -> WriteOp {
    WriteOp::set(key(text), Value::try_from(value).unwrap())
}

pub fn delete(text: &str) -> WriteOp {
    WriteOp::Delete { key: key(text) }
}

pub fn read(text: &str, expected: Expectation) -> Read {
    Read::Key { key: key(text), expected }
}

/// A shard under test, with one session open.
pub struct Shard {
    pub id: ShardId,
    pub model: Model,
    /// The layout that subsequent entries name.
    pub router: ShardRouter,
    pub clock: u64,
    pub sequence: u64,
    /// The principal used for subsequent entries.
    pub tenant: Option<Tenant>,
    /// The idempotency key of subsequent entries.
    pub claim: Option<Box<Claim>>,
}

impl Shard {
    pub fn new() -> Self {
        Self::of(1)
    }

    /// Returns shard 0 at revision 0, with the alias `native`.
    pub fn of(shards: u16) -> Self {
        let target = AliasTarget {
            component: ComponentHash::of(NATIVE),
            time: Timestamp::new(1_000),
            caller: Caller::LOCAL,
            deployer: None,
        };
        let alias = Alias { history: vec![target], canary: None, fuel_limit: None };
        let item = CatalogItem::Alias(Name::new("native").unwrap(), alias);
        Self::restored(shards, catalog_records([item]), &[NATIVE])
    }

    /// Returns shard 0, restored from a backup at revision 0. Unlike a change of the catalog, this
    /// uses no revision.
    pub fn restored(shards: u16, records: Vec<(Key, Value)>, components: &[&[u8]]) -> Self {
        let mut shard = Self::empty(0, shards);
        let records = records.into_iter().map(|(key, value)| {
            (key, Record::written(None, value, Revision::default(), LeaseId::NONE))
        });
        let part =
            RestoredPart { records: records.collect(), is_last: true, ..RestoredPart::default() };
        shard.entry_without_change_sets(Command::Restore(part.into()));

        let version = Catalog::read(&shard.model).unwrap().version;
        for bytes in components {
            shard.store(Bytes::copy_from_slice(bytes), version);
        }
        let restored = shard.entry(None, Command::RestoreCatalog);
        assert!(matches!(restored, Outcome::CatalogChanged { .. }), "{restored:?}");
        shard
    }

    /// Returns a shard that has installed no catalog.
    pub fn empty(id: u16, shards: u16) -> Self {
        let router = ShardRouter::new(shards).unwrap();
        let mut shard = Self {
            id: ShardId::new(id),
            model: Model::with_router(router),
            router,
            clock: 1_000,
            sequence: 0,
            tenant: None,
            claim: None,
        };
        let opened = shard.entry(None, Command::OpenSession);
        assert_eq!(opened, Outcome::SessionOpened { session: SessionId::new(1) });
        shard
    }

    /// Copies a component for a version of the catalog, as the shard's leader would.
    pub fn store(&mut self, bytes: Bytes, version: CatalogVersion) {
        let component = ComponentHash::of(&bytes);
        let total = bytes.len() as u64;
        self.entry(None, Command::UploadPart(UploadPart { component, total, offset: 0, bytes }));
        let stored = self.entry(None, Command::StoreComponent { component, version });
        assert_eq!(stored, Outcome::Ticked);
    }

    /// Installs a retention as the other shards do, which uses no revision. The catalog cannot be
    /// changed afterwards.
    pub fn retain(&mut self, retention: Retention) {
        let after = self.model.header().catalog;
        let items = vec![CatalogItem::Retention(retention)];
        let update =
            CatalogUpdate { after, version: after.next(), items, ..CatalogUpdate::default() };
        assert_eq!(self.entry(None, Command::InstallCatalog(update.into())), Outcome::Ticked);
    }

    /// Counts the stored components of the large size class.
    pub fn large_components(&self) -> usize {
        let aliases = self.model.aliases().unwrap();
        let mut all: BTreeSet<_> =
            aliases.iter().flat_map(|(_, alias)| alias.components()).collect();
        assert_eq!(all.len() as u64, self.model.header().components);
        all.retain(|hash| self.model.component_size(hash).unwrap().unwrap() > COMPONENT_BYTES_MAX);
        all.len()
    }

    pub fn entry(&mut self, request: Option<RequestId>, command: Command) -> Outcome {
        let outcome = self.try_entry(request, command).unwrap();
        // These tests prepare one transaction at a time, so report its refusal as the entry's.
        if let Outcome::Prepared(vote) = &outcome
            && let [PartVote::Refused(refusal)] = &vote.parts[..]
        {
            return Outcome::Refused(refusal.clone());
        }
        outcome
    }

    pub fn try_entry(
        &mut self,
        request: Option<RequestId>,
        command: Command,
    ) -> Result<Outcome, HostError> {
        let entry = self.entry_of(request, command);
        let before = (self.model.header().revision, self.records());
        let applied = apply(&mut self.model, &Native, self.id, &entry)?;
        self.model.check();
        self.check_changes(before);
        Ok(decode(&applied.outcome).unwrap())
    }

    /// Applies a command whose effect the change log does not describe.
    pub fn entry_without_change_sets(&mut self, command: Command) -> Outcome {
        let entry = self.entry_of(None, command);
        let applied = apply(&mut self.model, &Native, self.id, &entry).unwrap();
        self.model.check();
        decode(&applied.outcome).unwrap()
    }

    /// Applies a command to a state that a test has filled without regard to the invariants.
    pub fn entry_unchecked(&mut self, command: Command) -> Outcome {
        let entry = self.entry_of(None, command);
        let applied = apply(&mut self.model, &Native, self.id, &entry).unwrap();
        decode(&applied.outcome).unwrap()
    }

    /// Returns the records in a range.
    pub fn scan(&self, range: &KeyRange) -> Vec<(Key, Record)> {
        let mut all = vec![];
        let mut visit = |key: &[u8], record| {
            all.push((Key::new(key).unwrap(), record));
            true
        };
        self.model.scan(range, false, &mut visit).unwrap();
        all
    }

    /// Like [`Self::scan`], but omits the catalog's records that [`Self::new`] starts with.
    pub fn records_in(&self, range: &KeyRange) -> Vec<(Key, Record)> {
        let initial = Shard::new().scan(range);
        let mut all = self.scan(range);
        all.retain(|record| !initial.contains(record));
        all
    }

    fn entry_of(&self, request: Option<RequestId>, command: Command) -> Entry {
        let (stamp, caller) = (Timestamp::new(self.clock), Caller::LOCAL);
        Entry {
            stamp,
            seed: 1,
            caller,
            tenant: self.tenant.clone(),
            claim: self.claim.clone(),
            layout: self.router.layout(),
            request,
            command,
            quantum: None,
        }
    }

    /// Returns all records, or `None` if there are too many to copy for each entry.
    fn records(&self) -> Option<BTreeMap<Bytes, Record>> {
        let mut records = BTreeMap::new();
        let mut visit = |key: &[u8], record| {
            records.insert(Bytes::copy_from_slice(key), record);
            true
        };
        let is_small = self.model.header().keys <= 200;
        is_small.then(|| self.model.scan(&KeyRange::backed_up(), false, &mut visit).unwrap())?;
        Some(records)
    }

    /// Checks that an entry's change sets transform the old records into the new ones.
    fn check_changes(&self, before: (Revision, Option<BTreeMap<Bytes, Record>>)) {
        let (mut reported, Some(mut records)) = before else { return };
        let (log, Some(after)) = (&self.model.resident().change_log, self.records()) else {
            return;
        };
        if !log.is_on() || log.horizon() > reported {
            return;
        }
        for set in self.model.changes(reported) {
            assert_eq!(set.revision, reported.next(), "each revision has a change set");
            reported = set.revision;
            for Change { key, before, after, terms } in &set.changes {
                let had = records.remove(key.as_bytes());
                assert_eq!(
                    *before,
                    had.as_ref().map(Image::from),
                    "{key} before r{}",
                    reported.get()
                );
                let Some(mut after) = after.clone() else { continue };
                assert_eq!(terms.is_some(), after.lease != LeaseId::NONE, "the terms of {key}");
                after.value = after.value.or(had.map(|had| had.value));
                records.insert(Bytes::copy_from_slice(key.as_bytes()), after.record().unwrap());
            }
        }
        assert_eq!((reported, records), (self.model.header().revision, after));
    }

    pub fn next(&mut self) -> Option<RequestId> {
        self.sequence += 1;
        Some(request(self.sequence))
    }

    pub fn run(&mut self, command: Command) -> Outcome {
        let request = self.next();
        self.entry(request, command)
    }

    pub fn transact(&mut self, reads: Vec<Read>, writes: Vec<WriteOp>) -> Outcome {
        self.run(Command::Transact(Transact { reads, ..Transact::writes(writes) }))
    }

    pub fn call(&mut self, function: &str) -> Outcome {
        self.run(call(function))
    }

    /// Returns a key's version, create revision and mod revision.
    pub fn numbers(&self, text: &str) -> Option<[u64; 3]> {
        let record = self.model.get(&key(text)).unwrap()?;
        Some([record.version.get(), record.create_revision.get(), record.mod_revision.get()])
    }

    pub fn revision(&self) -> u64 {
        self.model.header().revision.get()
    }
}

/// Returns the records of a catalog whose first version has these items.
pub fn catalog_records(items: impl IntoIterator<Item = CatalogItem>) -> Vec<(Key, Value)> {
    let version = CatalogVersion::EMPTY.next();
    let head = Catalog { version, ..Catalog::default() };
    let items = items.into_iter().map(|item| item.into_record(version, Owner::ADMIN));
    items.chain([head.to_record()]).collect()
}

pub fn request(sequence: u64) -> RequestId {
    RequestId { session: SessionId::new(1), sequence, acknowledged: 0 }
}

pub fn call(function: &str) -> Command {
    let component = ComponentRef::Hash(ComponentHash::of(NATIVE));
    let args = encode_vals(&[]).unwrap();
    Command::Call(Call {
        key: key("log"),
        component,
        function: function.into(),
        args,
        reads: vec![],
        scope: Default::default(),
    })
}

pub fn versions(outcome: Outcome) -> Vec<u64> {
    let Outcome::Committed { results, .. } = outcome else { panic!("{outcome:?}") };
    let version = |result| match result {
        OperationResult::Written { version } | OperationResult::Deleted { version } => {
            version.get()
        }
        other => panic!("{other:?}"),
    };
    results.into_iter().map(version).collect()
}

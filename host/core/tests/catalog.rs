//! State machine tests for the catalog: changing it on shard 0, and installing it on other shards.

use crate::catalog_changes::{
    assert_changed, canary, checked, commit, deploy_bytes, end_canary, point, remove, set_quota,
    upload,
};
use crate::shard::{GLOBAL_ENTRY, NEWEST_PROFILE, Shard, call, value_of};
use aspen_core::access::{Tenant, share_of};
use aspen_core::codec::encode;
use aspen_core::entry::{CatalogChange, CheckedChange, Command, Outcome, ReshardStep};
use aspen_core::function::GuestFault;
use aspen_core::ids::{
    CatalogVersion, ComponentHash, Fuel, LayoutId, Name, Owner, Revision, Timestamp,
};
use aspen_core::key::{KeyRange, Pattern, Value};
use aspen_core::limits::{ALIAS_BYTES_MAX, CATALOG_BYTES_MAX};
use aspen_core::placement::{LayoutChange, ShardRouter, descriptor_key};
use aspen_core::refusal::{Refusal, Resource};
use aspen_core::state::{
    Catalog, CatalogItem, CatalogUpdate, Job, JobFailure, JobPhase, JobStep, QuotaLimit, Retention,
    State,
};
use aspen_core::view::{Alias, Components};
use proptest::prelude::*;

const OUTDATED: Outcome = Outcome::Refused(Refusal::CatalogStale);
const LIMIT: QuotaLimit = QuotaLimit { keys: Some(5), bytes: None };
const RETENTION: Retention = Retention { ms: 7_000, bytes: 1 << 20 };

/// Returns shards 0 and 1 of a cluster with an empty catalog.
fn two_shards() -> (Shard, Shard) {
    (Shard::empty(0, 2), Shard::empty(1, 2))
}

fn hash(bytes: &str) -> ComponentHash {
    ComponentHash::of(bytes.as_bytes())
}

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn eve() -> Tenant {
    Owner::of(&name("eve")).into()
}

fn register(table: &str, descriptor: impl AsRef<[u8]>) -> Command {
    commit(CatalogChange::RegisterTable { table: table.into(), descriptor: value_of(descriptor) })
}

/// Gives the catalog an item of each kind.
fn fill(origin: &mut Shard) {
    for command in [
        upload("app", "one"),
        register("t", "first"),
        set_quota("q*", Some(LIMIT)),
        commit(CatalogChange::SetRetention(RETENTION)),
        commit(CatalogChange::SwitchProfile(NEWEST_PROFILE)),
    ] {
        assert_changed(origin.run(command));
    }
}

/// Returns the command that deploys a component that changes table `t`.
fn deploy_with_job(alias: &str, bytes: &str) -> Command {
    let tables = vec!["t".to_string()];
    let change = checked(deploy_bytes(alias, bytes));
    Command::ChangeCatalog(
        CheckedChange { declared: tables.clone(), changed: tables, ..change }.into(),
    )
}

/// Returns the step that moves a job to a phase, and changes nothing else.
fn step_to(job: Job, phase: JobPhase) -> JobStep {
    JobStep { job: Job { phase, ..job }, tables: vec![], activates: false }
}

impl Shard {
    fn version(&self) -> CatalogVersion {
        self.model.header().catalog
    }

    /// Reads the update that `other` needs.
    fn update_for(&self, other: &Shard) -> CatalogUpdate {
        let installed = other.model.header().installed_catalog(other.id);
        Catalog::update(&self.model, &self.model.header(), installed).unwrap()
    }

    fn install(&mut self, update: &CatalogUpdate) -> Outcome {
        self.entry(None, Command::InstallCatalog(update.clone().into()))
    }

    /// Copies the missing components and installs the latest version, as a leader would.
    fn catch_up(&mut self, origin: &Shard) -> CatalogUpdate {
        let update = origin.update_for(self);
        if self.model.header().needs_whole_catalog(self.id) {
            for component in update.missing_components(&self.model).unwrap() {
                self.store(origin.model.component(&component).unwrap().unwrap(), update.version);
            }
        }
        assert_eq!(self.install(&update), Outcome::Ticked);
        assert_eq!(self.version(), origin.version());
        update
    }

    fn stores(&self, bytes: &str) -> bool {
        self.model.has_component(&hash(bytes)).unwrap()
    }

    fn alias(&self, alias: &str) -> Option<Alias> {
        self.model.alias(&name(alias)).unwrap().as_deref().cloned()
    }

    fn quotas(&self) -> Vec<(Pattern, QuotaLimit)> {
        let quotas = self.model.resident().quotas.iter();
        quotas.map(|quota| (quota.prefix.clone(), quota.limit)).collect()
    }

    fn retention(&self) -> Retention {
        self.model.resident().change_log.status().retention
    }

    /// Returns the shard's copy of a descriptor, if a scan returns it.
    fn descriptor(&self, table: &str) -> Option<Value> {
        let wanted = descriptor_key(table, self.id).unwrap();
        let mut records = self.scan(&KeyRange::all()).into_iter();
        records.find(|(key, _)| *key == wanted).map(|(_, record)| record.value)
    }

    fn last_job(&self) -> Job {
        Job::all(&self.model).unwrap().pop().unwrap()
    }

    fn advance(&mut self, step: JobStep) -> Outcome {
        self.entry(None, Command::AdvanceJob(step.into()))
    }

    /// Takes a step of a reshard from two to three shards.
    fn reshard(&mut self, step: ReshardStep) {
        let to = ShardRouter::new(3).unwrap().with_layout(LayoutId::new(1));
        let change = LayoutChange { from: ShardRouter::new(2).unwrap(), to };
        let outcome = self.entry_without_change_sets(Command::Reshard(change, step.into()));
        assert!(matches!(outcome, Outcome::Resharded { .. }), "{outcome:?}");
    }

    /// Asserts that the shard has exactly what the records of `origin` list.
    #[track_caller]
    fn assert_has_catalog_of(&self, origin: &Shard) {
        let header = origin.model.header();
        let whole = Catalog::update(&origin.model, &header, CatalogVersion::EMPTY).unwrap();
        let mut components = whole.pending.clone();
        let mut quotas = vec![];
        for item in &whole.items {
            match item {
                CatalogItem::Alias(name, alias) => {
                    assert_eq!(self.alias(name.as_str()).as_ref(), Some(alias));
                    components.extend(alias.components());
                }
                CatalogItem::Table(table, descriptor) => {
                    assert_eq!(self.descriptor(table).as_ref(), Some(descriptor));
                }
                CatalogItem::Quota(prefix, limit) => quotas.push((prefix.clone(), *limit)),
                CatalogItem::Retention(retention) => assert_eq!(self.retention(), *retention),
                CatalogItem::Profile(profile) => assert_eq!(self.model.header().profile, *profile),
            }
        }
        quotas.sort_by(|a, b| a.0.begin().cmp(b.0.begin()));
        assert_eq!(self.quotas(), quotas);
        assert_eq!(self.model.aliases().unwrap().len(), whole.aliases().count());
        assert_eq!(whole.missing_components(&self.model).unwrap(), []);
        assert_eq!(self.model.header().components, components.len() as u64);
        assert_eq!(self.version(), whole.version);
    }
}

#[test]
fn update_installs_every_kind_of_item() {
    let (mut origin, mut other) = two_shards();
    fill(&mut origin);
    assert_eq!(other.catch_up(&origin).items.len(), 5);
    origin.assert_has_catalog_of(&origin);
    other.assert_has_catalog_of(&origin);

    origin.run(upload("app", "two"));
    let update = other.catch_up(&origin);
    assert!(!update.is_complete() && update.items.len() == 1, "{update:?}");
    other.assert_has_catalog_of(&origin);
}

#[test]
fn repeated_change_makes_no_version() {
    let mut origin = Shard::empty(0, 2);
    origin.run(upload("app", "one"));
    origin.run(set_quota("q*", Some(LIMIT)));
    let unchanged = Outcome::CatalogChanged { version: origin.version(), job: None };
    for command in [upload("app", "one"), set_quota("q*", Some(LIMIT)), set_quota("r*", None)] {
        assert_eq!(origin.run(command), unchanged);
    }
}

#[test]
fn older_or_repeated_update_has_no_effect() {
    let (mut origin, mut other) = two_shards();
    fill(&mut origin);
    let older = other.catch_up(&origin);
    origin.run(remove("app"));
    origin.run(register("t", "second"));
    let latest = other.catch_up(&origin);

    let revision = other.revision();
    for update in [older, latest] {
        // A late copy of a component must not be stored either.
        other.store("one".into(), update.version);
        assert_eq!(other.install(&update), Outcome::Ticked);
        other.assert_has_catalog_of(&origin);
        assert_eq!(other.revision(), revision);
    }
}

#[test]
fn update_after_a_gap_is_refused() {
    let (mut origin, mut other) = two_shards();
    origin.run(set_quota("a*", Some(LIMIT)));
    let skipped = origin.version();
    origin.run(set_quota("b*", Some(LIMIT)));
    let update = Catalog::update(&origin.model, &origin.model.header(), skipped).unwrap();
    assert_eq!(other.install(&update), OUTDATED);
    assert_eq!((other.version(), other.quotas()), (CatalogVersion::EMPTY, vec![]));
}

#[test]
fn update_with_a_missing_component_is_refused() {
    let (mut origin, mut other) = two_shards();
    let retention = other.retention();
    fill(&mut origin);
    let update = origin.update_for(&other);
    assert_eq!(other.install(&update), OUTDATED);
    assert_eq!((other.version(), other.retention()), (CatalogVersion::EMPTY, retention));
    assert_eq!((other.alias("app"), other.descriptor("t")), (None, None));

    other.store("one".into(), update.version);
    assert_eq!(other.install(&update), Outcome::Ticked);
    other.assert_has_catalog_of(&origin);
}

#[test]
fn complete_update_removes_what_it_does_not_list() {
    let (mut origin, mut other) = two_shards();
    fill(&mut origin);
    origin.run(upload("kept", "two"));
    other.catch_up(&origin);
    origin.run(remove("app"));
    origin.run(set_quota("q*", None));

    assert!(other.catch_up(&origin).is_complete());
    assert_eq!((other.alias("app"), other.quotas()), (None, vec![]));
    assert_eq!(["one", "two"].map(|bytes| other.stores(bytes)), [false, true]);
    other.assert_has_catalog_of(&origin);
}

#[test]
fn shard_outside_the_layout_has_only_the_settings_until_it_joins() {
    let mut origin = Shard::empty(0, 2);
    let mut spare = Shard::empty(2, 2);
    fill(&mut origin);
    spare.catch_up(&origin);
    assert_eq!((spare.retention(), spare.model.header().profile), (RETENTION, NEWEST_PROFILE));
    assert_eq!((spare.alias("app"), spare.quotas(), spare.stores("one")), (None, vec![], false));
    assert_eq!(spare.model.header().keys, 0);

    spare.reshard(ReshardStep::Begin { attempt: 1 });
    assert!(spare.catch_up(&origin).is_complete());
    assert_eq!(spare.descriptor("t"), None, "it is hidden until the switch");
    spare.reshard(ReshardStep::Seal { attempt: 1 });
    spare.reshard(ReshardStep::Switch { revision: Revision::new(99), time: Timestamp::new(2_000) });
    spare.assert_has_catalog_of(&origin);
}

#[test]
fn sealed_shard_installs_only_updates_of_its_layout() {
    let (mut origin, mut other) = two_shards();
    origin.run(register("t", "first"));
    for shard in [&mut origin, &mut other] {
        shard.reshard(ReshardStep::Begin { attempt: 1 });
        shard.reshard(ReshardStep::Seal { attempt: 1 });
    }
    assert_eq!(origin.run(register("t", "second")), Outcome::Refused(Refusal::Sealed));
    other.catch_up(&origin);

    let switch = ReshardStep::Switch { revision: Revision::new(99), time: Timestamp::new(2_000) };
    origin.reshard(switch.clone());
    origin.router = origin.model.header().router;
    assert_changed(origin.run(register("t", "second")));
    assert_eq!(other.install(&origin.update_for(&other)), Outcome::Refused(Refusal::Sealed));
    assert_eq!(other.descriptor("t"), Some(value_of("first")));

    other.reshard(switch);
    other.catch_up(&origin);
    other.assert_has_catalog_of(&origin);
}

#[test]
fn outdated_check_is_refused_only_if_its_alias_or_table_changed() {
    for (concurrent, is_refused) in [
        (upload("app", "two"), true),
        (remove("app"), true),
        (register("t", "second"), true),
        (upload("other", "two"), false),
        (register("u", "second"), false),
        (set_quota("q*", None), false),
    ] {
        let mut origin = Shard::empty(0, 2);
        fill(&mut origin);
        let change = CheckedChange::new(deploy_bytes("app", "new"), origin.version());
        let change = CheckedChange { declared: vec!["t".into()], ..change };
        assert_changed(origin.run(concurrent.clone()));
        let outcome = origin.run(Command::ChangeCatalog(change.into()));
        assert_eq!(outcome == OUTDATED, is_refused, "{concurrent:?}: {outcome:?}");
        assert_eq!(origin.stores("new"), !is_refused);
    }
}

/// Registers tables of `bytes` each until one is refused. Returns their number and the refusal.
fn fill_with_tables(origin: &mut Shard, prefix: &str, bytes: usize) -> (usize, Refusal) {
    for number in 0..100 {
        let outcome = origin.run(register(&format!("{prefix}{number}"), vec![b'x'; bytes]));
        if let Outcome::Refused(refusal) = outcome {
            return (number, refusal);
        }
    }
    panic!("the catalog has no limit")
}

#[test]
fn catalog_and_the_share_of_a_tenant_are_bounded() {
    // This leaves space for the keys and the encoding.
    let bytes = share_of(CATALOG_BYTES_MAX) / 4 - 200;
    let mut origin = Shard::empty(0, 2);
    origin.tenant = Some(eve());
    let over = Refusal::OverShare { resource: Resource::CatalogBytes };
    assert_eq!(fill_with_tables(&mut origin, "eve", bytes), (4, over));
    origin.tenant = None;
    assert_eq!(fill_with_tables(&mut origin, "admin", bytes), (12, Refusal::CatalogFull));

    assert_changed(origin.run(register("admin0", "smaller")));
    assert_changed(origin.run(register("more", vec![b'x'; bytes])));
    let mut other = Shard::empty(1, 2);
    other.catch_up(&origin);
    other.assert_has_catalog_of(&origin);
}

#[test]
fn large_key_scopes_shorten_the_history_of_an_alias() {
    let tenant = |bytes: usize| {
        let pattern = |number| format!("{number:01000}*").parse().unwrap();
        Some(Tenant { read: (0..bytes / 1_000).map(pattern).collect(), ..eve() })
    };
    let mut origin = Shard::empty(0, 2);
    origin.tenant = tenant(ALIAS_BYTES_MAX * 2 / 9);
    for bytes in ["1", "2", "3", "4", "5", "6"] {
        assert_changed(origin.run(upload("app", bytes)));
    }
    let alias = origin.alias("app").unwrap();
    assert!(encode(&alias).len() <= ALIAS_BYTES_MAX);
    assert_eq!((alias.history.len(), origin.stores("2"), origin.stores("3")), (4, false, true));

    origin.tenant = tenant(ALIAS_BYTES_MAX / 2);
    assert_eq!(origin.run(upload("app", "7")), Outcome::Refused(Refusal::CatalogFull));
}

#[test]
fn pending_component_is_on_every_shard_until_its_job_is_undone() {
    let (mut origin, mut other) = two_shards();
    let started = origin.run(deploy_with_job("app", "one"));
    assert_eq!(started, Outcome::CatalogChanged { version: origin.version(), job: Some(1) });
    // The component outlasts a version that does not concern it.
    other.catch_up(&origin);
    origin.run(upload("other", "two"));
    other.catch_up(&origin);
    for shard in [&origin, &other] {
        assert_eq!((shard.stores("one"), shard.alias("app")), (true, None));
    }

    let spec = origin.last_job().spec.into();
    assert_eq!(origin.run(Command::CancelJob { id: 1, spec }), Outcome::JobCanceled { id: 1 });
    origin.advance(step_to(origin.last_job(), JobPhase::Cleaning));
    other.catch_up(&origin);
    for shard in [&origin, &other] {
        assert_eq!((shard.stores("one"), shard.alias("app")), (false, None));
    }
}

#[test]
fn job_activates_its_component_and_its_descriptor_in_one_version() {
    let (mut origin, mut other) = two_shards();
    origin.run(deploy_with_job("app", "one"));
    let version = origin.version().next();
    let tables = vec![("t".into(), Some(value_of("first")))];
    let step =
        JobStep { tables, activates: true, ..step_to(origin.last_job(), JobPhase::Switching) };
    assert_eq!(origin.advance(step), Outcome::CatalogChanged { version, job: Some(1) });
    other.catch_up(&origin);
    assert_eq!(other.alias("app").unwrap().current().component, hash("one"));
    assert_eq!(other.descriptor("t"), Some(value_of("first")));
}

#[test]
fn step_from_a_former_leader_has_no_effect() {
    let mut origin = Shard::empty(0, 2);
    origin.run(deploy_with_job("app", "one"));
    let tables = vec![("t".into(), Some(value_of("first")))];
    let late =
        JobStep { tables, activates: true, ..step_to(origin.last_job(), JobPhase::Switching) };
    origin.advance(step_to(origin.last_job(), JobPhase::Copying));

    let before = (origin.last_job(), origin.version(), origin.revision());
    assert!(matches!(origin.advance(late), Outcome::Conflict { .. }));
    assert_eq!((origin.last_job(), origin.version(), origin.revision()), before);
    assert_eq!((origin.alias("app"), origin.descriptor("t")), (None, None));
}

#[test]
fn release_cancels_the_job_of_its_tenant_unless_it_is_committed() {
    for (phase, owner, failure) in [
        (JobPhase::Draining, eve().owner, Some(JobFailure::Canceled)),
        (JobPhase::Draining, Owner::of(&name("ada")), None),
        (JobPhase::Switching, eve().owner, None),
    ] {
        let mut origin = Shard::empty(0, 2);
        origin.tenant = Some(eve());
        origin.run(deploy_with_job("app", "one"));
        origin.tenant = None;
        origin.advance(step_to(origin.last_job(), phase));
        origin.run(Command::Release { owner, leases: false });
        assert_eq!(origin.last_job().failure, failure, "{phase:?}");
    }
}

#[test]
fn no_component_is_added_while_a_job_pauses_writes() {
    let mut origin = Shard::empty(0, 2);
    origin.run(deploy_with_job("app", "one"));
    assert_changed(origin.run(upload("other", "two")));
    for phase in [JobPhase::Draining, JobPhase::Switching] {
        origin.advance(step_to(origin.last_job(), phase));
        assert_eq!(origin.run(upload("other", "three")), OUTDATED);
        assert_changed(origin.run(upload("stored", "two")));
    }
    origin.advance(step_to(origin.last_job(), JobPhase::Cleaning));
    assert_changed(origin.run(upload("other", "three")));
}

#[test]
fn restore_drops_lost_components() {
    let mut origin = Shard::empty(0, 2);
    for command in [
        upload("gone", "kept"),
        upload("gone", "lost"),
        upload("app", "lost"),
        upload("app", "current"),
        canary("app", hash("lost"), 5),
        deploy_with_job("new", "pending"),
    ] {
        assert!(matches!(origin.run(command), Outcome::CatalogChanged { .. }));
    }
    let records = origin.scan(&KeyRange::backed_up()).into_iter();
    let records = records.map(|(key, record)| (key, record.value)).collect();
    let restored = Shard::restored(2, records, &[b"kept", b"current"]);

    assert_eq!(restored.alias("gone"), None);
    let alias = restored.alias("app").unwrap();
    assert_eq!(Vec::from_iter(alias.components()), [&hash("current")]);
    let job = restored.last_job();
    assert!(matches!((&job.pending, &job.failure), (None, Some(JobFailure::Rejected(_)))));
    restored.assert_has_catalog_of(&restored);
    let mut other = Shard::empty(1, 2);
    other.catch_up(&restored);
    other.assert_has_catalog_of(&restored);
}

#[test]
fn scope_of_a_tag_maintains_a_global_index_but_cannot_scan_it() {
    let mut shard = Shard::new();
    let mut is_allowed = |scope: &str, function| {
        let Command::Call(mut call) = call(function) else { unreachable!() };
        call.scope.keys = Some(vec![scope.parse().unwrap()]);
        match shard.run(Command::Call(call)) {
            Outcome::Returned { .. } => true,
            Outcome::Faulted { fault: GuestFault::OutOfScope { .. }, .. } => false,
            other => panic!("{other:?}"),
        }
    };
    assert!(!is_allowed("@table/u/{acme}*", "maintain_index"));
    assert!(is_allowed("@table/t/{acme}*", "maintain_index"));
    assert!(!is_allowed("@table/t/{acme}*", "scan_index"));
    assert!(is_allowed("@table/t/*", "scan_index"));
    assert_eq!(shard.numbers(GLOBAL_ENTRY), Some([1, 1, 1]));
}

/// One event in the history of a cluster with three shards.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "a test holds only a few steps")]
enum Event {
    Change(Command),
    /// Ends the running job, with or without activating its component.
    EndJob {
        activates: bool,
    },
    CatchUp {
        follower: usize,
    },
    /// Copies the missing components, but installs nothing.
    Copy {
        follower: usize,
    },
    /// Delivers the update that this shard or the other has installed at some time.
    Redeliver {
        follower: usize,
        update: prop::sample::Index,
    },
}

fn any_change() -> impl Strategy<Value = Command> {
    let retention = (0..3u64).prop_map(|ms| Retention { ms: ms * 1_000, ..RETENTION });
    let limit =
        prop::option::of((0..3u64).prop_map(|keys| QuotaLimit { keys: Some(keys), ..LIMIT }));
    let fuel = prop::option::of((1..3u64).prop_map(Fuel::new));
    prop_oneof![
        3 => ("[abc]", "[1-5]").prop_map(|(alias, bytes)| upload(&alias, bytes)),
        1 => ("[abc]", "[1-5]").prop_map(|(alias, bytes)| point(&alias, hash(&bytes))),
        1 => ("[abc]", "[1-5]").prop_map(|(alias, bytes)| canary(&alias, hash(&bytes), 5)),
        1 => ("[abc]", "[1-5]").prop_map(|(alias, bytes)| deploy_with_job(&alias, &bytes)),
        1 => "[abc]".prop_map(|alias| end_canary(&alias)),
        2 => "[abc]".prop_map(|alias| remove(&alias)),
        1 => ("[abc]", fuel).prop_map(|(alias, limit)| {
            commit(CatalogChange::LimitFuel { alias: name(&alias), limit })
        }),
        2 => ("[@q]{0,2}", limit).prop_map(|(start, limit)| set_quota(&format!("{start}*"), limit)),
        1 => retention.prop_map(|retention| commit(CatalogChange::SetRetention(retention))),
        1 => ("[tu]", "[xy]").prop_map(|(table, descriptor)| register(&table, descriptor)),
    ]
}

fn any_event() -> impl Strategy<Value = Event> {
    prop_oneof![
        8 => any_change().prop_map(Event::Change),
        1 => any::<bool>().prop_map(|activates| Event::EndJob { activates }),
        2 => (0..2usize).prop_map(|follower| Event::CatchUp { follower }),
        1 => (0..2usize).prop_map(|follower| Event::Copy { follower }),
        1 => (0..2usize, any::<prop::sample::Index>())
            .prop_map(|(follower, update)| Event::Redeliver { follower, update }),
    ]
}

proptest! {
    /// The fixture also runs `Model::check` and checks the change sets after each entry.
    #[test]
    fn shards_converge_at_any_lag(events in prop::collection::vec(any_event(), 1..60)) {
        let mut origin = Shard::empty(0, 3);
        let mut followers = [Shard::empty(1, 3), Shard::empty(2, 3)];
        let mut updates = vec![CatalogUpdate::default()];
        for event in events {
            match event {
                Event::Change(command) => drop(origin.run(command)),
                Event::EndJob { activates } => {
                    let jobs = Job::all(&origin.model).unwrap();
                    for job in jobs.into_iter().filter(Job::is_running) {
                        origin.advance(JobStep { activates, ..step_to(job, JobPhase::Finished) });
                    }
                }
                Event::CatchUp { follower } => {
                    updates.push(followers[follower].catch_up(&origin));
                }
                Event::Copy { follower } => {
                    let shard = &mut followers[follower];
                    let update = origin.update_for(shard);
                    for component in update.missing_components(&shard.model).unwrap() {
                        let bytes = origin.model.component(&component).unwrap().unwrap();
                        shard.store(bytes, update.version);
                    }
                }
                Event::Redeliver { follower, update } => {
                    let before = followers[follower].version();
                    followers[follower].install(update.get(&updates));
                    assert!(followers[follower].version() >= before);
                }
            }
            for shard in followers.iter().chain([&origin]) {
                if shard.version() == origin.version() {
                    shard.assert_has_catalog_of(&origin);
                }
            }
        }
        for shard in &mut followers {
            shard.catch_up(&origin);
            shard.assert_has_catalog_of(&origin);
        }
    }
}

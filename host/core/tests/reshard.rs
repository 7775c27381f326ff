//! State machine tests for the steps of a reshard that arrive late, twice or out of order.

use crate::shard::{Shard, key, set, value_of};
use aspen_core::entry::{Command, Import, Outcome, ReshardStep, Settings};
use aspen_core::ids::{CatalogVersion, LayoutId, LeaseId, Revision, ShardId, Timestamp, Version};
use aspen_core::key::KeyRange;
use aspen_core::placement::{LayoutChange, ShardRouter};
use aspen_core::refusal::Refusal;
use aspen_core::state::{Header, Retention, State};
use aspen_core::transaction::{Expiry, Operation, OperationResult, Transact, WriteOp};
use aspen_core::view::{Record, View};

const DONE: Outcome = Outcome::Resharded { is_done: true, catalog: CatalogVersion::new(2) };
const OVER: Outcome = Outcome::Refused(Refusal::ReshardOver);
const SWITCH: ReshardStep =
    ReshardStep::Switch { revision: Revision::new(100), time: Timestamp::new(5_000) };

/// Shard 0 in the first attempt of a job.
struct Job {
    shard: Shard,
    change: LayoutChange,
    /// A key that shard 1 owns while there are two shards.
    moving: String,
}

impl Job {
    fn begin(from: u16, to: u16) -> Job {
        let mut shard = Shard::of(from);
        shard.retain(Retention { ms: 0, bytes: 0 });
        let to = ShardRouter::new(to).unwrap().with_layout(LayoutId::new(1));
        let two = ShardRouter::new(2).unwrap();
        let mut keys = (0..).map(|number: u32| number.to_string());
        let moving = keys.find(|key| two.shard(key.as_bytes()).get() == 1).unwrap();
        let mut job = Job { change: LayoutChange { from: shard.router, to }, shard, moving };
        assert_eq!(job.step(ReshardStep::Begin { attempt: 1 }), DONE);
        job
    }

    fn step(&mut self, step: ReshardStep) -> Outcome {
        self.shard.entry(None, Command::Reshard(self.change, step.into()))
    }

    fn import(&mut self, revision: u64) -> Outcome {
        let as_of = Revision::new(revision);
        let record = Record {
            value: value_of("v"),
            version: Version::new(revision),
            create_revision: Revision::new(1),
            mod_revision: as_of,
            lease: LeaseId::NONE,
        };
        let records = vec![(key(&self.moving), Some(record))];
        self.step(ReshardStep::Import(Import {
            source: ShardId::new(1),
            as_of,
            records,
            leases: vec![],
        }))
    }

    fn sweep(&mut self) {
        while self.step(ReshardStep::Sweep) != DONE {}
    }

    /// Returns the number of keys that a scan returns, and the number that are stored.
    fn keys(&self) -> (u64, u64) {
        let mut visible = 0;
        let mut count = |_: &[u8], _| {
            visible += 1;
            true
        };
        self.shard.model.scan(&KeyRange::all(), false, &mut count).unwrap();
        (visible, self.shard.model.header().keys)
    }
}

#[test]
fn late_import_never_replaces_a_newer_record() {
    let mut job = Job::begin(2, 1);
    assert_eq!([job.import(7), job.import(7), job.import(6)], [DONE, DONE, OVER]);
    assert_eq!(job.keys(), (0, 1));
    job.step(ReshardStep::Seal { attempt: 1 });
    job.step(SWITCH);
    assert_eq!((job.keys(), job.shard.numbers(&job.moving)), ((1, 1), Some([7, 1, 7])));
    job.shard.router = job.change.to;
    job.shard.transact(vec![], vec![set(&job.moving, "new")]);
    assert_eq!(
        [job.import(8), job.step(SWITCH), job.step(ReshardStep::Cancel)],
        [OVER, DONE, DONE]
    );
    job.sweep();
    assert_eq!(job.shard.numbers(&job.moving), Some([8, 1, 101]));
}

#[test]
fn paused_timers_stay_paused_on_their_new_shard() {
    let mut job = Job::begin(2, 1);
    job.step(ReshardStep::Seal { attempt: 1 });
    let paused = Settings { sealed_by: 1, timers_paused: true, ..Settings::default() };
    assert_eq!([job.step(ReshardStep::Settings(paused)), job.step(SWITCH)], [DONE, DONE]);
    job.sweep();
    assert!(job.shard.model.header().timers_paused);
}

#[test]
fn canceled_job_deletes_its_copies_and_cannot_begin_again() {
    let mut job = Job::begin(2, 1);
    job.import(7);
    job.step(ReshardStep::Cancel);
    assert_eq!(job.keys(), (0, 1));
    job.sweep();
    assert_eq!([job.step(ReshardStep::Begin { attempt: 2 }), job.import(8)], [OVER, OVER]);
    assert_eq!(job.keys(), (0, 0));
}

#[test]
fn only_a_later_attempt_ends_a_pause() {
    let mut job = Job::begin(1, 2);
    let expiry = Expiry::After(10);
    job.shard.transact(
        vec![],
        vec![WriteOp::Set { key: key(&job.moving), value: value_of("v"), expiry }],
    );
    job.step(ReshardStep::Seal { attempt: 1 });
    job.shard.clock += 60_000;
    job.step(ReshardStep::Begin { attempt: 1 });
    let write = |job: &mut Job| job.shard.transact(vec![], vec![set("k", "v")]);
    assert_eq!(write(&mut job), Outcome::Refused(Refusal::Sealed));
    job.step(ReshardStep::Begin { attempt: 2 });
    assert_eq!(job.step(ReshardStep::Seal { attempt: 1 }), OVER);
    assert!(matches!(write(&mut job), Outcome::Committed { .. }));
    assert_eq!(job.keys(), (2, 2), "a TTL does not run during the pause");
}

#[test]
fn source_answers_a_repeated_write_after_its_key_has_moved() {
    let mut job = Job::begin(1, 2);
    let write = vec![set(&job.moving, "v")];
    let first = job.shard.transact(vec![], write.clone());
    job.step(ReshardStep::Seal { attempt: 1 });
    job.step(SWITCH);
    assert_eq!(job.keys(), (0, 1));
    let horizon = job.shard.model.resident().tombstones.horizon();
    assert_eq!(horizon.get(), 100, "ranges that were read before the switch conflict");
    job.sweep();
    job.shard.sequence -= 1;
    assert_eq!(job.shard.transact(vec![], write.clone()), first);
    let current = job.change.to.layout();
    assert_eq!(
        job.shard.transact(vec![], write),
        Outcome::Refused(Refusal::WrongLayout { current })
    );
    assert_eq!(job.keys(), (0, 0));
}

#[test]
fn settings_of_an_abandoned_attempt_are_refused() {
    let mut job = Job::begin(2, 1);
    job.step(ReshardStep::Begin { attempt: 2 });
    job.step(ReshardStep::Seal { attempt: 2 });
    let settings =
        |attempt| ReshardStep::Settings(Settings { sealed_by: attempt, ..Settings::default() });
    assert_eq!([job.step(settings(1)), job.step(settings(2))], [OVER, DONE]);
}

#[test]
fn replacement_group_reuses_no_session_and_joins_no_earlier_job() {
    let mut shard = Shard::empty(1, 2);
    shard.model.set_header(Header::of_replacement(LayoutId::new(2)));
    let opened = shard.entry(None, Command::OpenSession);
    assert!(matches!(opened, Outcome::SessionOpened { session } if session.get() > 1 << 40));

    let router =
        |shards, layout| ShardRouter::new(shards).unwrap().with_layout(LayoutId::new(layout));
    let begin = |from, to| {
        Command::Reshard(LayoutChange { from, to }, ReshardStep::Begin { attempt: 1 }.into())
    };
    assert_eq!(shard.entry(None, begin(router(2, 0), router(1, 1))), OVER);
    assert!(!shard.model.header().router.has(shard.id));
    assert_ne!(shard.entry(None, begin(router(1, 1), router(2, 3))), OVER);
}

/// Applies a step that adds shard 1, as `layout`, to a cluster with one shard.
fn grow(shard: &mut Shard, layout: u32, step: ReshardStep) {
    let to = ShardRouter::new(2).unwrap().with_layout(LayoutId::new(layout));
    let change = LayoutChange { from: ShardRouter::default(), to };
    let outcome = shard.entry_without_change_sets(Command::Reshard(change, step.into()));
    assert!(matches!(outcome, Outcome::Resharded { .. }), "{outcome:?}");
    shard.router = shard.model.header().router;
}

#[test]
fn new_shard_numbers_its_leases_above_the_counter_that_it_receives() {
    let mut shard = Shard::empty(1, 1);
    grow(&mut shard, 2, ReshardStep::Begin { attempt: 1 });
    // The second step arrives late.
    for last in [7, 3] {
        grow(&mut shard, 2, ReshardStep::SkipLeases { last: LeaseId::new(last) });
    }
    grow(&mut shard, 2, ReshardStep::Seal { attempt: 1 });
    grow(&mut shard, 2, SWITCH);

    let then = vec![Operation::Grant { ttl_ms: 1_000, anchor: None }];
    let outcome = shard.entry(None, Command::Transact(Transact { then, ..Transact::default() }));
    let Outcome::Committed { results, .. } = outcome else { panic!("{outcome:?}") };
    assert_eq!(results, [OperationResult::Granted { lease: "1:8".parse().unwrap() }]);
}

//! Decodes entries, commands, outcomes, requests and responses from malicious input.
//!
//! Each input yields a value or a typed error, never a panic. Values round-trip, so a replica never
//! disagrees with its log. An oversized length prefix allocates at most one bounded block per
//! nesting level.

use std::fmt::Debug;

use aspen_core::change::{Cause, Change, ChangeSet};
use aspen_core::codec::{decode, encode};
use aspen_core::digest::Digest;
use aspen_core::entry::{Command, DryRun, Entry, Outcome, QueryReply, UploadPart};
use aspen_core::function::{
    Call, CallEnd, CallEndKind, CallRecord, FunctionStatistics, GuestFault,
};
use aspen_core::ids::{
    Caller, CatalogVersion, ComponentHash, ComponentRef, Fuel, LeaseId, LogIndex, Name, NodeId,
    ProfileId, RequestId, Revision, SessionId, ShardId, Timestamp, TxnId, Version, ViewId,
};
use aspen_core::key::{Key, KeyRange, Value};
use aspen_core::placement::{Placement, PlacementChange};
use aspen_core::refusal::Refusal;
use aspen_core::state::{FirstRun, LastRun, NewTimer, StateHash, Timer, TimerPage, Verification};
use aspen_core::transaction::{
    Actual, Compare, ConflictError, Expectation, Expiry, Operation, OperationResult, Read,
    Relation, Transact, WriteOp,
};
use aspen_core::two_phase::{
    Branch, CommitReply, Decide, Decision, Finish, FunctionRun, PartVote, Prepare, Requester, Vote,
};
use aspen_core::val::{Val, decode_vals, encode_vals};
use aspen_core::view::{Alias, Canary, Record};
use aspen_core::view::{Item, Page};
use aspen_fuzz::{allocated, mutated};
use aspen_protocol::{
    ChangesFrom, ChangesPage, ChangesRequest, ClusterInfo, ComponentInfo, Consistency, DiskUse,
    ErrorReply, LeaseInfo, NodeStatus, Query, ReplicaStatus, Request, Response, RowFields,
    ScanRequest, ViewInfo,
};
use bytes::Bytes;
use proptest::prelude::*;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::fuzz::{access, catalog};

/// Maximum number of bytes that decoding may allocate beyond the value's own size. serde
/// preallocates at most 1 MiB per list, lists nest four deep, and a growing list is copied a few
/// times.
pub const ALLOC_BYTES_MAX: usize = 8 << 20;

const SHARD: ShardId = ShardId::new(1);

fn key(text: &str) -> Key {
    Key::try_from(text).unwrap()
}

fn record() -> Record {
    Record {
        value: Value::try_from("value").unwrap(),
        version: Version::new(300),
        create_revision: Revision::new(5),
        mod_revision: Revision::new(70_000),
        lease: LeaseId::new(3),
    }
}

fn reads() -> Vec<Read> {
    let compare = Compare::Value(Relation::Less, Value::try_from("v").unwrap());
    let expected = [Expectation::Absent, Expectation::ModRevision(Revision::new(300))];
    let expected = expected.into_iter().chain([Expectation::Compare(compare)]);
    let mut reads: Vec<Read> =
        expected.map(|expected| Read::Key { key: key("k"), expected }).collect();
    let range = KeyRange { start: "a".into(), end: Some("b".into()) };
    reads.push(Read::range(range.clone(), Revision::new(2)));
    let shard = Some(ShardId::new(300));
    reads.push(Read::Range { range, unchanged_since: Revision::new(2), shard });
    reads
}

fn changes() -> ChangesPage {
    let change =
        Change { key: key("k"), before: Some((&record()).into()), after: None, terms: None };
    let cause = Cause::Transaction { caller: Caller::LOCAL };
    let (revision, time) = (Revision::new(300), Timestamp::new(300));
    let set = ChangeSet { shard: SHARD, revision, time, cause, changes: vec![change] };
    ChangesPage {
        sets: vec![set],
        after: Revision::new(2),
        through: revision,
        more: true,
        next_layout: None,
    }
}

fn commands() -> Vec<Command> {
    let set = |expiry| {
        WriteOp::Set { key: key("a"), value: Value::try_from("v").unwrap(), expiry }.into()
    };
    let then = vec![
        set(Expiry::After(300)),
        set(Expiry::Lease(LeaseId::new(3))),
        WriteOp::Delete { key: key("b") }.into(),
        Operation::Get(key("g")),
        Operation::Grant { ttl_ms: 300, anchor: None },
    ];
    let otherwise = Some(vec![Operation::Get(key("o"))]);
    let transact =
        Transact { reads: reads(), then, otherwise, return_values: true, reservation: None };
    let component = ComponentRef::Name(Name::new("bank").unwrap());
    let args = encode_vals(&vals()).unwrap();
    let call = Call { reads: reads(), ..Call::new(key("c"), component, "f".into(), args) };
    let txn = TxnId { started: Timestamp::new(300), coordinator: SHARD, nonce: 9 };
    let (prepare_ids, time) = (vec![(SHARD, 4)], Timestamp::new(300));
    let decision = Decision::Commit { branches: vec![Some(Branch::Then)], prepare_ids, time };
    let later = Call { reads: vec![], ..call.clone() };
    let (first, every_ms) = (FirstRun::After(300), Some(3_000));
    let mut commands = vec![
        Command::SetTimer(NewTimer { call: later, first, every_ms }),
        Command::CancelTimer(timer().id()),
        Command::SpaceAlarm(Some(1 << 20)),
        Command::Prepare(Prepare::of(txn, Default::default(), transact.clone())),
        Command::Decide(Decide { txn, decision: decision.clone(), replies: vec![] }),
        Command::Decide(Decide {
            txn,
            decision,
            replies: vec![(
                Requester { caller: Caller::LOCAL, request: None, claim: None },
                ran_cross_shard(),
            )],
        }),
        Command::Finish(Finish { txn, prepare_id: Some(4), branches: vec![None], time: None }),
        Command::Conclude(Box::new(Outcome::Refused(Refusal::AttemptOver))),
        Command::Forget(vec![txn, txn]),
        Command::OpenSession,
        Command::Transact(transact),
        Command::Call(call),
        Command::Tick,
        Command::Verify,
        Command::Resume { gap_ms: 300 },
        Command::UploadPart(UploadPart {
            component: ComponentHash::new([7; 32]),
            total: 300,
            offset: 5,
            bytes: Bytes::from_static(b"wasm"),
        }),
    ];
    commands.extend(catalog::commands());
    commands
}

fn request_id() -> RequestId {
    RequestId { session: SessionId::new(1), sequence: 2, acknowledged: 1 }
}

pub fn entries() -> Vec<Entry> {
    let (stamp, caller, request) = (Timestamp::new(300), Caller::LOCAL, Some(request_id()));
    let entry = |command| {
        let (tenant, claim, layout) = Default::default();
        Entry { stamp, seed: 5, caller, tenant, claim, request, command, layout, quantum: None }
    };
    commands().into_iter().map(entry).collect()
}

fn outcomes() -> Vec<Outcome> {
    let (revision, time, fuel) = (Revision::new(7), Timestamp::new(4), Fuel::new(900));
    let version = Version::new(1);
    let results = vec![
        OperationResult::Got(None),
        OperationResult::Got(Some(record())),
        OperationResult::Written { version },
        OperationResult::Granted { lease: LeaseId::new(3) },
    ];
    let conflict = ConflictError {
        key: key("k"),
        expected: Expectation::Absent,
        actual: Actual { version, mod_revision: revision },
        record: Some(record()),
    };
    let values = encode_vals(&vals()).unwrap();
    vec![
        Outcome::SessionOpened { session: SessionId::new(3) },
        Outcome::Committed { revision, time, succeeded: true, results },
        Outcome::Conflict { revision, conflicts: vec![conflict.clone(), conflict] },
        Outcome::Returned { revision, values, fuel, writes: 2 },
        Outcome::CatalogChanged { version: CatalogVersion::new(300), job: Some(300) },
        Outcome::Refused(Refusal::Objection { reason: "why".into() }),
        Outcome::PartStored { bytes: 300 },
        Outcome::Ticked,
        Outcome::TimerSet { due: time },
        Outcome::TimerChanged { existed: true },
        Outcome::Prepared(Vote {
            prepare_id: 4,
            parts: vec![PartVote::Yes { reads_hold: true, then: vec![], otherwise: vec![] }],
        }),
        Outcome::Decided(Decision::Abort, vec![]),
    ]
}

fn ran_cross_shard() -> CommitReply {
    CommitReply::Function(Box::new(FunctionRun {
        named: ComponentRef::Name(Name::new("n").unwrap()),
        key: key("k"),
        component: ComponentHash::new([7; 32]),
        function: "f".into(),
        end: CallEnd::Faulted(GuestFault::OutOfFuel),
        fuel: Fuel::new(300),
        writes: 0,
        log: vec!["line".into(), String::new()],
        micros: 300,
        is_new_instance: true,
    }))
}

fn requests() -> Vec<Request> {
    let (keys, consistency) = (vec![key("a"), key("b")], Consistency::Stale { max_age_ms: 300 });
    let range = KeyRange { start: "a".into(), end: None };
    let scan = ScanRequest {
        shard: SHARD,
        range,
        reverse: true,
        keys_only: false,
        fields: Some(RowFields { selected: 0b101, since: 300 }),
        limit: 300,
        bytes: 400,
        reads: reads(),
        consistency,
        view: Some(ViewId::new(300)),
    };
    let write = |command| Request::Write { shard: SHARD, request: Some(request_id()), command };
    let across = Request::CrossShard {
        shard: SHARD,
        request: request_id(),
        transact: Default::default(),
        payer: Default::default(),
    };
    let is_call = |command| match command {
        Command::Call(call) => Some(call),
        _ => None,
    };
    let call = commands().into_iter().find_map(is_call).unwrap();
    let mut requests: Vec<Request> = commands().into_iter().map(write).collect();
    requests.push(across);
    requests.extend(access::requests());
    requests.extend(catalog::requests());
    requests.extend([
        Request::Cluster,
        Request::Get { shard: SHARD, keys, reads: reads(), consistency },
        Request::Scan(scan),
        Request::Lease { shard: SHARD, lease: LeaseId::new(3) },
        Request::Describe { component: "n".parse().unwrap() },
        Request::History { name: Name::new("n").unwrap() },
        Request::CallLog { shard: SHARD, request: request_id() },
        Request::CallLogs {
            shard: SHARD,
            after: LogIndex::new(300),
            of: Some("n".parse().unwrap()),
        },
        Request::Statistics { shard: SHARD },
        Request::Timers { shard: SHARD, filter: Default::default(), after: None },
        Request::Verify { shard: SHARD },
        Request::Verified { shard: SHARD, index: LogIndex::new(300) },
        Request::Disk,
        Request::ChangeLog { shard: SHARD },
        Request::Changes(ChangesRequest {
            shard: SHARD,
            from: ChangesFrom::After(Revision::new(300)),
            range: KeyRange::prefix("a"),
            keys_only: true,
            before: true,
            bytes: 300,
            wait_ms: 300,
            consistency: Consistency::Stale { max_age_ms: 300 },
        }),
        Request::SetBudget { prefix: "a*".parse().unwrap(), units: 7.try_into().ok() },
        Request::Place(PlacementChange::AddNode { address: "00@127.0.0.1:4000".into() }),
        Request::Place(PlacementChange::Move {
            shard: SHARD,
            from: Some(NodeId::new(1)),
            to: NodeId::new(2),
        }),
        Request::OpenView { shard: SHARD, range: KeyRange::prefix("k") },
        Request::CloseView { view: ViewId::new(300) },
        Request::Query(Query { shard: SHARD, call, consistency, dry_run: true, cross_shard: true }),
    ]);
    requests
}

fn responses() -> Vec<Response> {
    let revision = Revision::new(7);
    let nodes = (1..=4).map(|node| (NodeId::new(node), format!("{node:064x}@127.0.0.1:4000")));
    let placement = Placement::initial(nodes, 2, 3).unwrap();
    let leaders = vec![Some(NodeId::new(1)), None];
    let cluster =
        ClusterInfo { cluster: 300, shards: 2, node: NodeId::new(1), epoch: 3, placement, leaders };
    let item = Item { key: key("a"), record: record() };
    let lease = LeaseInfo {
        lease: LeaseId::new(3),
        ttl_ms: 300,
        left_ms: 2,
        keys: vec![key("a")],
        owner: Default::default(),
    };
    let info = ComponentInfo {
        name: Name::new("n").unwrap(),
        component: ComponentHash::new([7; 32]),
        bytes: 300,
        uploaded: Timestamp::new(4),
        canary: Some((ComponentHash::new([7; 32]), 5)),
    };
    let mut responses = vec![
        Response::Cluster(cluster),
        Response::Outcome(encode(&outcomes()[1])),
        Response::Records { revision, records: vec![None, Some(record())] },
        Response::Page(Page { revision, items: vec![item.clone(), item], more: true, keys: 300 }),
        Response::Lease(Some(lease)),
        Response::Components(vec![info]),
        Response::Status(NodeStatus {
            node: NodeId::new(1),
            shards: vec![shard_status()],
            profiles: vec![ProfileId::FIRST],
            system: Some(Box::new(shard_status())),
            clock_ahead_ms: -300,
            is_log_full: true,
            space: Box::default(),
            paths: Default::default(),
            timing: Box::default(),
        }),
        Response::Placed { epoch: 300, node: Some(NodeId::new(1)) },
        Response::Error(ErrorReply::NotLeader { leader: Some((NodeId::new(1), "a".into())) }),
        Response::Error(ErrorReply::NotHere {
            epoch: 300,
            replicas: vec![(NodeId::new(1), "a".into())],
        }),
        Response::View(ViewInfo { view: ViewId::new(300), parts: vec![(SHARD, "a".into())] }),
        Response::ViewClosed,
        Response::Disk(DiskUse { log: 300, log_max: 1 << 30, ..DiskUse::default() }),
        Response::Error(ErrorReply::ViewLost),
        Response::Error(ErrorReply::Compacted {
            shard: ShardId::new(3),
            horizon: Some((Revision::new(300), Timestamp::new(400))),
        }),
        Response::Changes(changes()),
    ];
    responses.extend(responses_about_functions());
    responses.extend(access::responses());
    responses.extend(catalog::responses());
    responses
}

/// Responses about functions, timers and verification.
fn responses_about_functions() -> Vec<Response> {
    vec![
        Response::Query(QueryReply {
            outcome: outcomes()[1].clone(),
            dry_run: Some(DryRun {
                reads: vec![(key("a"), Version::new(300))],
                more_reads: 300,
                writes: vec![WriteOp::Delete { key: key("b") }],
                log: vec!["line".into()],
            }),
        }),
        Response::History(Alias {
            fuel_limit: Some(Fuel::new(7)),
            history: vec![access::target()],
            canary: Some(Canary { target: access::target(), percent: 5 }),
        }),
        Response::CallLogs(vec![CallRecord {
            shard: SHARD,
            index: LogIndex::new(300),
            time: Timestamp::new(300),
            caller: Caller::LOCAL,
            named: "n".parse().unwrap(),
            component: ComponentHash::new([7; 32]),
            function: "f".into(),
            ended: CallEndKind::Faulted(GuestFault::OutOfFuel),
            lines: vec!["line".into()],
        }]),
        Response::Statistics(vec![statistics()]),
        Response::Timers(TimerPage { timers: vec![timer()], next: Some(key("n")) }),
        Response::Error(ErrorReply::QueryWrites { key: key("a") }),
        Response::Verifying { index: LogIndex::new(300) },
        Response::Verified(Verification::Running { keys: 3, of: 300 }),
        Response::Verified(Verification::Done(StateHash { hash: [7; 32], keys: 3, bytes: 300 })),
        Response::Verified(Verification::Behind { applied: LogIndex::new(299) }),
        Response::Verified(Verification::Unknown),
        Response::Verified(Verification::Failed { reason: "why".into() }),
    ]
}

fn shard_status() -> ReplicaStatus {
    ReplicaStatus {
        shard: SHARD,
        term: 300,
        leader: Some(NodeId::new(1)),
        last: LogIndex::new(300),
        digest: Digest::new(6),
        failed: Some("why".into()),
        warning: Some("n2 differs".into()),
        replicas: vec![(NodeId::new(1), true), (NodeId::new(2), false)],
        bytes: 300,
        rate: 9,
        receiving: Some((3, 300)),
        lost_up_to: Some(LogIndex::new(301)),
        ..ReplicaStatus::default()
    }
}

fn timer() -> Timer {
    let component = ComponentRef::Hash(ComponentHash::new([7; 32]));
    let (function, args) = ("f".into(), encode_vals(&vals()).unwrap());
    let call = Call::new(key("c"), component, function, args);
    let (time, ended) = (Timestamp::new(300), Ok(CallEndKind::Faulted(GuestFault::OutOfFuel)));
    let last = Some(LastRun { time, ended });
    let (caller, due) = (Caller::LOCAL, Timestamp::new(900));
    let new = NewTimer { call, first: FirstRun::At(due), every_ms: Some(3_000) };
    Timer { runs: 3, last, ..Timer::new(new, caller, time).unwrap() }
}

fn statistics() -> FunctionStatistics {
    let mut statistics = FunctionStatistics::new(ComponentHash::new([7; 32]), "f".into());
    statistics.faulted.push((GuestFault::OutOfFuel, 300));
    statistics.fuel.count(300);
    statistics
}

fn vals() -> Vec<Val> {
    let text = Val::String("text".into());
    let list = Val::List(vec![text.clone(), Val::Option(Some(Box::new(Val::U64(1 << 40))))]);
    vec![text, list, Val::Bool(true)]
}

/// Checks all decoding guarantees for type `T`.
fn check_as<T: Serialize + DeserializeOwned + PartialEq + Debug>(
    bytes: &[u8],
) -> Result<(), TestCaseError> {
    let (asked, decoded) = allocated(|| decode::<T>(bytes));
    prop_assert!(asked <= ALLOC_BYTES_MAX, "{asked} bytes asked for, {} there", bytes.len());
    if let Ok(value) = decoded {
        let again = decode::<T>(&encode(&value));
        prop_assert_eq!(again.unwrap(), value);
    }
    Ok(())
}

fn check(bytes: &[u8]) -> Result<(), TestCaseError> {
    check_as::<Entry>(bytes)?;
    check_as::<Command>(bytes)?;
    check_as::<Outcome>(bytes)?;
    check_as::<Request>(bytes)?;
    check_as::<Response>(bytes)
}

fn check_vals(bytes: &[u8]) -> Result<(), TestCaseError> {
    let bytes = Bytes::copy_from_slice(bytes);
    let (asked, decoded) = allocated(|| decode_vals(&bytes));
    prop_assert!(asked <= ALLOC_BYTES_MAX, "{asked} bytes asked for, {} there", bytes.len());
    if let Ok(vals) = decoded {
        // A float may not equal itself, so compare the encodings.
        let again = encode_vals(&vals).unwrap();
        prop_assert_eq!(encode_vals(&decode_vals(&again).unwrap()).unwrap(), again);
    }
    Ok(())
}

fn encoded<T: Serialize>(all: &[T]) -> Vec<Vec<u8>> {
    all.iter().map(|one| encode(one).to_vec()).collect()
}

fn valid() -> Vec<Vec<u8>> {
    let commands = [encoded(&entries()), encoded(&commands()), encoded(&requests())].concat();
    [commands, encoded(&outcomes()), encoded(&responses())].concat()
}

#[test]
fn fuzz_codec_seed_corpus_is_valid() {
    encoded(&entries()).iter().for_each(|bytes| assert!(decode::<Entry>(bytes).is_ok()));
    encoded(&outcomes()).iter().for_each(|bytes| assert!(decode::<Outcome>(bytes).is_ok()));
    encoded(&requests()).iter().for_each(|bytes| assert!(decode::<Request>(bytes).is_ok()));
    encoded(&responses()).iter().for_each(|bytes| assert!(decode::<Response>(bytes).is_ok()));
    assert_eq!(decode_vals(&encode_vals(&vals()).unwrap()).unwrap(), vals());
}

proptest! {
    #![proptest_config(aspen_fuzz::cases(60_000))]

    #[test]
    fn fuzz_codec_random_bytes(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        check(&bytes)?;
        check(&[&[2], &bytes[..]].concat())?;
    }

    #[test]
    fn fuzz_codec_mutated_messages(bytes in mutated(valid())) {
        check(&bytes)?;
    }

    #[test]
    fn fuzz_codec_random_values(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        check_vals(&bytes)?;
    }

    #[test]
    fn fuzz_codec_mutated_values(bytes in mutated(vec![encode_vals(&vals()).unwrap().to_vec()])) {
        check_vals(&bytes)?;
    }
}

//! Tests that each kind of request needs exactly the expected permissions. Also covers patterns and
//! access list changes.

use std::collections::BTreeSet;

use aspen_core::access::{AccessChange, AuditKind, Grant, Permission, Signature};
use aspen_core::entry::{CatalogChange, Command, Deployment, Outcome, Source, UploadPart};
use aspen_core::function::Call;
use aspen_core::ids::{
    Caller, CatalogVersion, ComponentHash, ComponentRef, LeaseId, LogIndex, Name, Owner, ProfileId,
    RequestId, Revision, SessionId, ShardId, Timestamp, TxnId, ViewId,
};
use aspen_core::key::{Key, KeyRange, Pattern};
use aspen_core::placement::PlacementChange;
use aspen_core::state::{
    Allow, FirstRun, Job, JobSpec, JobStep, JobTask, NewTimer, Retention, TimerFilter, TimerId,
};
use aspen_core::transaction::{Expectation, Operation, Read, Transact, WriteOp};
use aspen_core::view::At;
use aspen_protocol::authorize::authorize;
use aspen_protocol::{
    ChangesFrom, ChangesRequest, Consistency, JoinProof, LeaseFilter, Query, Request, ScanRequest,
};
use proptest::prelude::*;

use crate::catalog_changes::{deploy_bytes, deployment, upload};

mod idempotency;
mod list;
mod quotas;
mod redact;
mod shares;

const SHARD: ShardId = ShardId::new(0);

fn key(text: &str) -> Key {
    Key::try_from(text).unwrap()
}

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn permission(text: &str) -> Permission {
    text.parse().unwrap()
}

fn hash() -> ComponentHash {
    ComponentHash::new([7; 32])
}

fn caller(number: u8) -> Caller {
    Caller::new([number; 32])
}

fn grant(permissions: &[&str]) -> Grant {
    Grant::new(permissions.iter().copied().map(permission), None)
}

fn request_id() -> RequestId {
    RequestId { session: SessionId::new(1), sequence: 2, acknowledged: 1 }
}

fn write(command: Command) -> Request {
    Request::Write { shard: SHARD, request: Some(request_id()), command }
}

fn call(component: &str, reads: Vec<Read>) -> Call {
    let component = component.parse().unwrap();
    Call {
        key: key("k"),
        component,
        function: "sell".into(),
        args: Default::default(),
        reads,
        scope: Default::default(),
    }
}

/// Returns a transaction that reads `r` and the keys under `p/`. On success it writes `w` and gets
/// `g`; otherwise it deletes `d`.
fn transact() -> Transact {
    let reads = vec![
        Read::Key { key: key("r"), expected: Expectation::Absent },
        Read::range(KeyRange::prefix("p/"), Revision::new(1)),
    ];
    let then = vec![
        WriteOp::set(key("w"), aspen_core::key::Value::try_from("v").unwrap()).into(),
        Operation::Get(key("g")),
    ];
    let otherwise = Some(vec![WriteOp::Delete { key: key("d") }.into()]);
    Transact { reads, then, otherwise, return_values: true, reservation: None }
}

fn timers_of(alias: &str) -> TimerFilter {
    TimerFilter { component: alias.parse().ok(), failed: false }
}

const OF_TRANSACT: [&str; 5] = ["read:r", "read:p/*", "write:w", "read:g", "write:d"];

/// Requests that carry commands, each with the permissions that it needs.
fn commands() -> Vec<(Request, Vec<&'static str>)> {
    let timer =
        NewTimer { call: call("shop", vec![]), first: FirstRun::After(300), every_ms: None };
    let id = TimerId { component: timer.call.component.clone(), name: timer.call.key.clone() };
    let part = UploadPart { component: hash(), total: 3, offset: 0, bytes: "abc".into() };
    let job_state = Job::new(1, *job(), Owner::ADMIN, caller(1), Timestamp::new(1));
    let step = JobStep { job: job_state, tables: vec![], activates: false };
    let store = Command::StoreComponent { component: hash(), version: CatalogVersion::new(1) };
    vec![
        (write(Command::OpenSession), vec![]),
        (write(Command::Transact(transact())), OF_TRANSACT.to_vec()),
        (write(Command::Call(call("shop", vec![]))), vec!["call:shop:sell"]),
        (write(Command::UploadPart(part)), vec!["deploy:any"]),
        (write(Command::AbortUpload(hash())), vec!["deploy:any"]),
        (write(Command::SetTimer(timer)), vec!["deploy:shop", "call:shop:sell"]),
        (write(Command::CancelTimer(id.clone())), vec!["deploy:shop"]),
        (write(Command::RetryTimer(id)), vec!["deploy:shop"]),
        (write(upload("shop", "a")), vec!["admin"]),
        (write(store), vec!["admin"]),
        (write(Command::InstallCatalog(Box::default())), vec!["admin"]),
        (write(Command::RestoreCatalog), vec!["admin"]),
        (
            write(Command::CancelJob { id: 1, spec: job() }),
            vec!["deploy:shop", "read:@table/t/*", "write:@table/t/*"],
        ),
        (write(Command::AdvanceJob(step.into())), vec!["admin"]),
        (write(Command::WriteForJob(Box::default())), vec!["admin"]),
        (write(Command::Unpause), vec!["admin"]),
        (write(Command::Tick), vec!["admin"]),
        (write(Command::Verify), vec!["admin"]),
        (write(Command::SpaceAlarm(None)), vec!["admin"]),
        (write(Command::Resume { gap_ms: 1 }), vec!["admin"]),
        (write(Command::Forget(vec![])), vec!["admin"]),
        (write(Command::Restore(Default::default())), vec!["admin"]),
        (write(Command::Conclude(Box::new(Outcome::Ticked))), vec!["admin"]),
    ]
}

fn change(change: CatalogChange) -> Request {
    Request::ChangeCatalog { shard: SHARD, request: request_id(), change: change.into() }
}

/// Requests that change or read the catalog, each with the permissions that it needs.
fn about_catalog() -> Vec<(Request, Vec<&'static str>)> {
    let alias = name("shop");
    let allow = Allow::default();
    let stored = deployment("shop", hash(), Source::Stored);
    let of_alias = [
        deploy_bytes("shop", "a"),
        CatalogChange::Deploy(stored.clone()),
        CatalogChange::Deploy(Deployment { canary: Some(5), ..stored.clone() }),
        CatalogChange::Deploy(Deployment { is_dry_run: true, ..stored.clone() }),
        CatalogChange::Deploy(Deployment { source: Source::Rollback, ..stored }),
        CatalogChange::EndCanary { alias: alias.clone(), allow },
        CatalogChange::RemoveAlias { alias: alias.clone(), allow },
    ];
    let of_table = [
        CatalogChange::DropTable { table: "t".into() },
        CatalogChange::DropIndex { table: "t".into(), index: "by_text".into() },
        CatalogChange::RegisterTable { table: "t".into(), descriptor: "{}".try_into().unwrap() },
        CatalogChange::RepairTable { table: "t".into() },
    ];
    let of_cluster = [
        CatalogChange::LimitFuel { alias, limit: None },
        CatalogChange::SetQuota { prefix: Pattern::all(), limit: None },
        CatalogChange::SetRetention(Retention { ms: 1, bytes: 1 }),
        CatalogChange::SwitchProfile(ProfileId::FIRST),
        CatalogChange::DropTable { table: "not a name".into() },
    ];

    let mut all = vec![
        (Request::StoredComponents, vec!["backup"]),
        (Request::Tables { shard: SHARD, name: None }, vec![]),
        (Request::Tables { shard: SHARD, name: Some("t".into()) }, vec!["read:@table/t/schema/*"]),
        (Request::Tables { shard: SHARD, name: Some("not a name".into()) }, vec!["read"]),
        (await_catalog(), vec!["deploy:any"]),
    ];
    all.extend(of_alias.map(|one| (change(one), vec!["deploy:shop"])));
    all.extend(of_table.map(|one| (change(one), vec!["read:@table/t/*", "write:@table/t/*"])));
    all.extend(of_cluster.map(|one| (change(one), vec!["admin"])));
    all
}

fn await_catalog() -> Request {
    Request::AwaitCatalog { shard: SHARD, version: CatalogVersion::new(1) }
}

/// Requests about nodes, quotas and signatures, each with the permissions that it needs.
fn about_nodes() -> Vec<(Request, Vec<&'static str>)> {
    let signature =
        Box::new(Signature { component: hash(), publisher: caller(1), bytes: "s".into() });
    let join = |proof| Request::Join { address: "a".into(), version: 3, proof, unreached: vec![] };
    vec![
        (Request::Cluster, vec![]),
        (Request::Policy, vec!["backup"]),
        (Request::Access, vec![]),
        (Request::Place(PlacementChange::AddNode { address: "a".into() }), vec!["admin"]),
        (Request::Place(PlacementChange::Rebalance), vec!["admin"]),
        (Request::Status, vec!["observe"]),
        (Request::Disk, vec!["observe"]),
        (Request::Usage, vec!["observe"]),
        (Request::Time { shard: SHARD }, vec![]),
        (Request::Budgets, vec!["observe"]),
        (Request::SetBudget { prefix: Pattern::all(), units: None }, vec!["admin"]),
        (join(None), vec!["admin"]),
        (join(Some(JoinProof { operator: caller(1), signature: "s".into() })), vec!["join"]),
        (Request::Holdings { shard: SHARD }, vec!["admin"]),
        (write(Command::Release { owner: Default::default(), leases: true }), vec!["admin"]),
        (Request::Metrics, vec!["observe"]),
        (Request::Quotas { shard: SHARD }, vec![]),
        (Request::AddSignature { name: name("shop"), signature }, vec!["deploy:shop"]),
        (Request::Audit { kind: AuditKind::Change, after: 0 }, vec!["admin"]),
    ]
}

/// All other requests, each with the permissions that it needs.
fn requests() -> Vec<(Request, Vec<&'static str>)> {
    let (shard, request, consistency) = (SHARD, request_id(), Consistency::Linearizable);
    let (range, at) = (KeyRange::prefix("p/"), At::Revision(Revision::new(1)));
    let reads = vec![Read::Key { key: key("r"), expected: Expectation::Absent }];
    let query =
        Query { shard, call: call("shop", vec![]), consistency, dry_run: true, cross_shard: false };
    let scan = ScanRequest {
        shard,
        range: range.clone(),
        reverse: false,
        keys_only: true,
        fields: None,
        limit: 1,
        bytes: 1,
        reads: reads.clone(),
        consistency,
        view: Some(ViewId::new(3)),
    };
    let revision = Revision::new(1);
    let reservation = TxnId::of_client(Timestamp::new(1), 1);
    let reserve = Request::ReserveKeys {
        shard,
        reservation: None,
        reads: vec![key("r")],
        ranges: vec![range.clone()],
        writes: vec![key("w")],
    };
    let removal = AccessChange::RemoveRole { role: name("r") };
    vec![
        (
            Request::Get { shard, keys: vec![key("a"), key("b")], reads, consistency },
            vec!["read:a", "read:b", "read:r"],
        ),
        (Request::Scan(scan), vec!["read:p/*", "read:r"]),
        (Request::OpenView { shard, range: range.clone() }, vec!["read:p/*"]),
        (Request::CloseView { view: ViewId::new(3) }, vec![]),
        (reserve, vec![]),
        (Request::ReleaseKeys { shard, reservation }, vec![]),
        (
            Request::CrossShard { shard, request, transact: transact(), payer: Default::default() },
            OF_TRANSACT.to_vec(),
        ),
        (
            Request::CrossShardCall { shard, request, call: call("shop", vec![]) },
            vec!["call:shop:sell"],
        ),
        (Request::Query(Query { dry_run: false, ..query.clone() }), vec!["query:shop:sell"]),
        (
            Request::Subscribe { query: query.clone(), seen: None, wait_ms: 0 },
            vec!["query:shop:sell"],
        ),
        (Request::Query(query.clone()), vec!["dry-run:shop:sell"]),
        (
            Request::QueryHistorical { query: Query { dry_run: false, ..query }, at },
            vec!["dry-run:shop:sell"],
        ),
        (Request::Components, vec![]),
        (Request::Jobs { shard }, vec![]),
        (Request::Resharding { shard, plan: None }, vec!["observe"]),
        (Request::Describe { component: "shop".parse().unwrap() }, vec!["call:shop:sell"]),
        (Request::History { name: name("shop") }, vec!["deploy:shop"]),
        (Request::Component { component: hash(), offset: 0 }, vec!["backup"]),
        (Request::CallLogs { shard, after: LogIndex::new(0), of: None }, vec!["deploy:any"]),
        (Request::CallLog { shard, request }, vec![]),
        (Request::Statistics { shard }, vec!["observe"]),
        (Request::RaiseProtocol, vec!["admin"]),
        (Request::Lease { shard, lease: LeaseId::new(1) }, vec![]),
        (Request::LeaseOfKey { shard, key: key("k") }, vec!["read:k"]),
        (
            Request::Leases { shard, after: LeaseId::new(1), filter: LeaseFilter::All },
            vec!["backup"],
        ),
        (Request::Timers { shard, filter: timers_of("shop"), after: None }, vec!["deploy:shop"]),
        (Request::Verify { shard }, vec!["admin"]),
        (Request::Verified { shard, index: LogIndex::new(0) }, vec!["admin"]),
        (Request::Changes(changes(&range)), vec!["read:p/*"]),
        (Request::ChangeLog { shard }, vec!["observe"]),
        (Request::OpenHistorical { shard, range: range.clone(), at }, vec!["read:p/*"]),
        (Request::Watermark { shard, range, time: Timestamp::new(1) }, vec!["read:p/*"]),
        (Request::ReplayCall { shard, revision, component: hash() }, vec!["read"]),
        (idempotent(Command::Call(call("shop", vec![]))), vec!["call:shop:sell"]),
        (Request::ChangeAccess(removal), vec!["admin"]),
    ]
}

fn changes(range: &KeyRange) -> ChangesRequest {
    ChangesRequest {
        shard: SHARD,
        from: ChangesFrom::Now,
        range: range.clone(),
        keys_only: true,
        before: false,
        bytes: 1,
        wait_ms: 0,
        consistency: Consistency::Linearizable,
    }
}

fn idempotent(command: Command) -> Request {
    let (request, claim) = Default::default();
    Request::Idempotent { shard: SHARD, request, claim, command: command.into(), cross_shard: true }
}

/// The index of a request's variant. New variants are appended and must be added to this file's
/// lists of requests.
fn kind(request: &Request) -> u8 {
    aspen_core::codec::encode(request)[1]
}

#[test]
fn each_request_requires_exactly_its_permissions() {
    let mut kinds = BTreeSet::new();
    for (request, needs) in
        requests().into_iter().chain(commands()).chain(about_nodes()).chain(about_catalog())
    {
        kinds.insert(kind(&request));
        assert_eq!(authorize(&grant(&needs), &request), Ok(()), "{needs:?} {request:?}");
        assert_eq!(authorize(&Grant::admin(), &request), Ok(()), "{request:?}");
        for missing in &needs {
            let others: Vec<&str> =
                needs.iter().copied().filter(|other| other != missing).collect();
            // Unrelated permissions do not grant access, however broad they are.
            let wide = ["read:other/*", "write:other/*", "call:other", "deploy:other/*"];
            let is_related = |wide: &str| {
                (*missing == "deploy:any" && wide.starts_with("deploy"))
                    || (request == await_catalog() && wide.starts_with("write"))
            };
            let wide = wide.into_iter().filter(|wide| !is_related(wide));
            let held: Vec<&str> = others.into_iter().chain(wide).collect();
            let denied = authorize(&grant(&held), &request);
            assert!(denied.is_err(), "{held:?} {request:?}");
            // Granting the permission named in the error is sufficient.
            let named = [denied.unwrap_err().to_string()];
            let all: Vec<&str> =
                held.iter().copied().chain(named.iter().map(String::as_str)).collect();
            assert_eq!(authorize(&grant(&all), &request), Ok(()), "{all:?} {request:?}");
        }
    }
    // A valid variant index with no fields after it is reported as truncated input; any other index
    // is reported as an unknown variant.
    let exists = |kind: &u8| {
        postcard::from_bytes::<Request>(&[*kind]) != Err(postcard::Error::SerdeDeCustom)
    };
    assert!((0..128).filter(exists).eq(kinds), "a kind of request is not in the table");
}

#[test]
fn client_that_may_change_a_table_may_wait_for_the_catalog() {
    assert_eq!(authorize(&grant(&["write:@table/t/*"]), &await_catalog()), Ok(()));
}

#[test]
fn permission_on_a_tag_reads_the_schema_but_cannot_change_the_table() {
    let held = grant(&["read:@table/t/{acme}*", "write:@table/t/{acme}*"]);
    let describe = |table: &str| Request::Tables { shard: SHARD, name: Some(table.into()) };
    assert_eq!(authorize(&held, &describe("t")), Ok(()));
    assert!(authorize(&held, &describe("u")).is_err());
    assert!(authorize(&held, &change(CatalogChange::DropTable { table: "t".into() })).is_err());
}

#[test]
fn calling_a_component_by_hash_requires_admin() {
    let by_hash = write(Command::Call(call(&format!("sha256:{}", hash()), vec![])));
    let needs = |held: &[&str], request| authorize(&grant(held), request).unwrap_err().to_string();
    assert_eq!(needs(&["call", "deploy", "write"], &by_hash), "admin");
    let describe = Request::Describe { component: ComponentRef::Hash(hash()) };
    assert_eq!(needs(&["read"], &describe), "observe");
    assert_eq!(authorize(&grant(&["call:shop:sell"]), &describe), Ok(()));
}

#[test]
fn permission_round_trips_through_text() {
    let check = |text: &str, want: &str| assert_eq!(permission(text).to_string(), want, "{text}");
    check("read", "read");
    check("read:*", "read");
    check("read:a:b/*", "read:a:b/*");
    check(r"write:\x00\x2a*", r"write:\x00\x2a*");
    check("call:shop", "call:shop");
    check("call:shop:*", "call:shop");
    check("call:shop-*:sell", "call:shop-*:sell");
    check("call:*:sell", "call:*:sell");
    check("call", "call");
    check("query:shop:*", "query:shop");
    check("dry-run:shop:sell", "dry-run:shop:sell");
    check("sign:shop*", "sign:shop*");
    check(&format!("join:{}", "AB".repeat(32)), &format!("join:{}", "ab".repeat(32)));
    let refused = |text: &str, want: &str| {
        let error = text.parse::<Permission>().unwrap_err().to_string();
        assert!(error.contains(want), "{text}: {error}");
    };
    refused("join:n4", "64 hexadecimal digits");
    refused("admin:x", "is not a permission");
    refused("eat", "read:orders/*");
    refused("read:", "pattern is empty");
    refused("read:a*b", "* is only allowed at the end");
    refused(r"read:\q", "is not an escape");
    refused(&format!("read:{}*", "k".repeat(1025)), "1025 bytes; the limit is 1024");
    refused(&format!("call:sha256:{}", hash()), "must start with a-z");
    refused("call:a:b:c", "must start with a-z");
    refused("deploy:a b", "must start with a-z");
    assert_eq!(permission("call:shop:Sell").to_string(), "call:shop:Sell");
}

fn any_bytes() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(prop_oneof![Just(0), Just(1), Just(255)], 0..4)
}

proptest! {
    /// Tests every short key over a small alphabet, which includes the bytes adjacent to those in
    /// the range's bounds.
    #[test]
    fn enclosing_pattern_is_the_narrowest_that_covers_a_range(
        start in any_bytes(),
        end in any_bytes(),
        has_end in any::<bool>(),
    ) {
        let end = has_end.then(|| end.into());
        let range = KeyRange { start: start.into(), end };
        prop_assume!(!range.is_empty());
        let letters = [0, 1, 2, 254, 255];
        let longer = |keys: &Vec<Vec<u8>>| -> Vec<Vec<u8>> {
            keys.iter()
                .flat_map(|key| letters.map(|letter| [&key[..], &[letter]].concat()))
                .collect()
        };
        let mut all = vec![vec![vec![]]];
        (0..5).for_each(|_| all.push(longer(all.last().unwrap())));
        let keys: Vec<Vec<u8>> =
            all.concat().into_iter().filter(|key| !key.is_empty() && range.contains(key)).collect();
        prop_assume!(!keys.is_empty());
        let has = |pattern: &Pattern, key: &[u8]| {
            pattern.includes(&Pattern::of_key(&Key::new(key).unwrap()))
        };
        let around = Pattern::around(&range);
        prop_assert!(keys.iter().all(|key| has(&around, key)), "{around} {range:?}");
        // A longer prefix would not cover all of the keys.
        for bytes in 0..=range.start.len() {
            let text = format!("{}*", aspen_core::key::escape(&range.start[..bytes]));
            let wider: Pattern = text.parse().unwrap();
            let has_all = keys.iter().all(|key| has(&wider, key));
            prop_assert!(!has_all || wider.includes(&around), "{wider} has all of {range:?}, \
                around is {around}");
        }
    }
}

fn job() -> Box<JobSpec> {
    let component = ComponentHash::of(b"");
    let task =
        JobTask::Deploy { alias: name("shop"), component, canary: None, allow: Default::default() };
    Box::new(JobSpec { task, tables: vec!["t".into()] })
}

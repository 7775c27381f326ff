//! Response redaction: a client sees only the keys and log lines that its permissions allow.

use aspen_core::access::Tenant;
use aspen_core::change::{Cause, Change, ChangeSet, LeaseTerms};
use aspen_core::codec::encode;
use aspen_core::entry::{Command, DryRun, Outcome, QueryReply};
use aspen_core::function::{CallEndKind, CallRecord, FunctionStatistics, GuestFault};
use aspen_core::ids::{Fuel, LeaseId, LogIndex, Owner, Revision, Timestamp, Version};
use aspen_core::refusal::{QuotaUnit, Refusal};
use aspen_core::state::Job;
use aspen_core::transaction::{Actual, ConflictError, Expectation, WriteOp};
use aspen_core::view::AliasTarget;
use aspen_protocol::redact::Redactor;
use aspen_protocol::{
    ChangesPage, ErrorReply, LaggingShard, LeaseInfo, NodeActivity, NodeMetrics, Response,
};

use super::{SHARD, call, caller, grant, hash, job, key, write};

/// Filters the response to a call of `shop`.
fn redacted(permissions: &[&str], mut response: Response) -> Response {
    let request = write(Command::Call(call("shop", vec![])));
    Redactor::new(&grant(permissions), caller(1), Owner::new(1), &request).response(&mut response);
    response
}

/// Returns one of each kind of response that can reveal the key `text`.
fn naming(text: &str) -> Vec<Response> {
    let (keys, fuel, revision) = (|| text.parse().unwrap(), Fuel::new(1), Revision::new(1));
    let faults = [GuestFault::OutOfScope { keys: keys() }, GuestFault::OtherTag { keys: keys() }];
    let (expected, actual) = (Expectation::Absent, Actual::of(None));
    let conflicts = vec![ConflictError { key: key(text), expected, actual, record: None }];
    let over =
        Refusal::OverQuota { prefix: Box::new(keys()), unit: QuotaUnit::Keys, limit: 1, share: 1 };
    let outcomes = faults.clone().map(|fault| Outcome::Faulted { fault, fuel }).into_iter();
    let outcomes =
        outcomes.chain([Outcome::Refused(over), Outcome::Conflict { revision, conflicts }]);
    let mut all = vec![];
    for outcome in outcomes {
        all.push(Response::Outcome(encode(&outcome)));
        all.push(Response::Query(QueryReply { outcome, dry_run: None }));
    }
    let faulted = faults.iter().map(|fault| (fault.clone(), 1)).collect();
    let functions =
        vec![FunctionStatistics { faulted, ..FunctionStatistics::new(hash(), "f".into()) }];
    let ended = CallEndKind::Faulted(faults[0].clone());
    all.extend([
        Response::Error(ErrorReply::QueryWrites { key: key(text) }),
        Response::Error(ErrorReply::ValueNotKept { key: key(text) }),
        Response::Statistics(functions.clone()),
        Response::Metrics(Box::new(NodeMetrics { functions, ..NodeMetrics::default() })),
        Response::CallLogs(vec![CallRecord { ended, lines: vec![], ..call_record(1, "shop") }]),
    ]);
    all
}

#[test]
fn host_reveals_only_keys_that_the_client_may_access() {
    let held = ["call:shop", "observe", "read:own*"];
    for response in naming("secret") {
        let bytes = encode(&redacted(&held, response.clone()));
        assert!(!String::from_utf8_lossy(&bytes).contains("secret"), "{response:?}");
        assert_eq!(redacted(&["admin"], response.clone()), response);
    }
    for response in naming("own/1") {
        assert_eq!(redacted(&held, response.clone()), response);
    }
}

#[test]
fn deployer_sees_the_faults_and_the_log_of_its_function() {
    let fault = GuestFault::OutOfScope { keys: "secret".parse().unwrap() };
    let run = DryRun { log: vec!["secret".into()], ..DryRun::default() };
    let outcome = Outcome::Faulted { fault, fuel: Fuel::new(1) };
    let reply = Response::Query(QueryReply { outcome, dry_run: Some(run) });
    assert_eq!(redacted(&["deploy:shop"], reply.clone()), reply);
    assert!(!format!("{:?}", redacted(&["deploy:other", "query"], reply)).contains("secret"));
}

#[test]
fn client_sees_only_the_tables_whose_schema_it_may_read() {
    let tables = |names: &[&str]| {
        let table = |name: &&str| (name.to_string(), "{}".try_into().unwrap());
        Response::Tables(names.iter().map(table).collect())
    };
    let all = tables(&["t", "t2", "u"]);
    assert_eq!(redacted(&["read:@table/t/*"], all.clone()), tables(&["t"]));
    assert_eq!(redacted(&["read:@table/u/{acme}*"], all.clone()), tables(&["u"]));
    assert_eq!(redacted(&["deploy", "observe"], all.clone()), tables(&[]));
    assert_eq!(redacted(&["admin"], all.clone()), all);
}

#[test]
fn key_scope_of_a_pending_component_requires_the_backup_permission() {
    let time = Timestamp::new(1);
    let jobs = |deployer| {
        let pending = Some(AliasTarget { component: hash(), time, caller: caller(2), deployer });
        Response::Jobs(vec![Job { pending, ..Job::new(1, *job(), Owner::new(2), caller(2), time) }])
    };
    let deployer = Tenant { read: vec!["secret*".parse().unwrap()], ..Owner::new(2).into() };
    let whole = jobs(Some(Box::new(deployer)));
    assert_eq!(redacted(&["read:@table/t/*", "deploy"], whole.clone()), jobs(None));
    assert_eq!(redacted(&["read:@table/t/*", "backup"], whole.clone()), whole);
}

#[test]
fn responses_about_the_catalog_that_have_no_keys_are_unchanged() {
    let lagging = Response::LaggingShards(vec![LaggingShard { shard: SHARD, is_available: false }]);
    for response in [lagging, Response::StoredComponents(vec![hash()]), Response::ProtocolRaised] {
        assert_eq!(redacted(&[], response.clone()), response);
    }
}

#[test]
fn terms_of_a_lease_in_a_change_require_the_backup_permission() {
    let changes = |terms| {
        let (revision, time) = (Revision::new(1), Timestamp::new(1));
        let changes = vec![Change { key: key("a"), before: None, after: None, terms }];
        let sets = vec![ChangeSet { shard: SHARD, revision, time, cause: Cause::Expiry, changes }];
        let (after, through) = (revision, revision);
        Response::Changes(ChangesPage { sets, after, through, more: false, next_layout: None })
    };
    let terms = Some(LeaseTerms { ttl_ms: 5, due: Timestamp::new(6), owner: Owner::new(7) });
    assert_eq!(redacted(&["read:*"], changes(terms)), changes(None));
    assert_eq!(redacted(&["backup"], changes(terms)), changes(terms));
}

fn call_record(by: u8, component: &str) -> CallRecord {
    CallRecord {
        shard: SHARD,
        index: LogIndex::new(1),
        time: Timestamp::new(1),
        caller: caller(by),
        named: component.parse().unwrap(),
        component: hash(),
        function: "f".into(),
        ended: CallEndKind::Returned,
        lines: vec!["secret".into()],
    }
}

#[test]
fn response_contains_only_what_the_client_may_see() {
    let see = |response| redacted(&["dry-run:shop", "deploy:till", "read:a*"], response);
    let notes = vec![call_record(1, "other"), call_record(2, "other"), call_record(2, "till")];
    let kept =
        vec![CallRecord { lines: vec![], ..call_record(1, "other") }, call_record(2, "till")];
    assert_eq!(see(Response::CallLogs(notes)), Response::CallLogs(kept));

    let lease = |keys: &[&str]| {
        let keys = keys.iter().map(|text| key(text)).collect();
        let (lease, owner) = (LeaseId::new(1), Owner::new(2));
        Response::Lease(Some(LeaseInfo { lease, ttl_ms: 1, left_ms: 1, keys, owner }))
    };
    assert_eq!(see(lease(&["a1", "b1"])), lease(&["a1"]));
    assert_eq!(see(lease(&["b1"])), Response::Lease(None));

    let activity = |keys: &[&str]| {
        let hot_keys = keys.iter().map(|text| (key(text), 1)).collect();
        let activity = NodeActivity { hot_keys, ..NodeActivity::default() };
        Response::Metrics(Box::new(NodeMetrics { activity, ..NodeMetrics::default() }))
    };
    assert_eq!(see(activity(&["a1", "b1"])), activity(&["a1"]));

    let reply = |keys: &[&str]| {
        let reads = keys.iter().map(|text| (key(text), Version::new(1))).collect();
        let writes = keys.iter().map(|text| WriteOp::Delete { key: key(text) }).collect();
        let run = DryRun { reads, more_reads: 0, writes, log: vec!["line".into()] };
        let outcome = Outcome::Ticked;
        Response::Query(QueryReply { outcome, dry_run: Some(run) })
    };
    assert_eq!(see(reply(&["a1", "b1"])), reply(&["a1"]));

    let changes = |cause| {
        let (revision, time) = (Revision::new(1), Timestamp::new(1));
        let set = ChangeSet { shard: SHARD, revision, time, cause, changes: vec![] };
        Response::Changes(ChangesPage {
            next_layout: None,
            sets: vec![set],
            after: revision,
            through: revision,
            more: false,
        })
    };
    let (by, component, function) = (caller(2), hash(), String::from("f"));
    let whole = Cause::CallWithArguments {
        caller: by,
        component,
        function: function.clone(),
        key: key("b1"),
        args: "secret".into(),
    };
    assert_eq!(see(changes(whole)), changes(Cause::Call { caller: by, component, function }));
}

//! Golden vectors for the change log: change sets, requests and responses.

use aspen_core::change::{Cause, Change, ChangeSet, Image};
use aspen_core::entry::{Command, Outcome, QueryReply};
use aspen_core::function::Call;
use aspen_core::ids::{
    Caller, ComponentHash, ComponentRef, LayoutId, LeaseId, Name, Revision, ShardId, Timestamp,
    Version,
};
use aspen_core::key::{KeyRange, Value};
use aspen_core::state::{ChangeLogStatus, Retention};
use aspen_core::view::At;
use aspen_protocol::{
    ChangesFrom, ChangesPage, ChangesRequest, Consistency, ErrorReply, LiveCursor, LiveUpdate,
    Query, ReplayedCall, Request, Response, Timed,
};

use super::{check, entry, key, txn};

#[test]
fn changes_are_pinned() {
    let shard = ShardId::new(2);
    for (from, tail) in [
        (ChangesFrom::Now, "00"),
        (ChangesFrom::Start, "01"),
        (ChangesFrom::After(Revision::new(300)), "02ac02"),
        (ChangesFrom::Time(Timestamp::new(300)), "03ac02"),
    ] {
        check(from, &format!("01{tail}"));
    }
    let request = ChangesRequest {
        shard,
        from: ChangesFrom::Now,
        range: KeyRange { start: "a".into(), end: Some("b".into()) },
        keys_only: true,
        before: false,
        bytes: 300,
        wait_ms: 7,
        consistency: Consistency::Linearizable,
    };
    check(Request::Changes(request), "0117020001610101620100ac020700");
    let range = KeyRange { start: "a".into(), end: Some("b".into()) };
    let at = At::Revision(Revision::new(300));
    check(Request::OpenHistorical { shard, range, at }, "011902016101016200ac02");
    check(At::Time(Timestamp::new(300)), "0101ac02");
    let range = KeyRange { start: "a".into(), end: None };
    check(Request::Watermark { shard, range, time: Timestamp::new(300) }, "011b02016100ac02");
    check(Request::Leases { shard, after: LeaseId::new(300) }, "011c02ac02");
    let component = ComponentHash::new([7; 32]);
    let part = Request::Component { component, offset: 300 };
    check(part, &format!("011d{}ac02", "07".repeat(32)));
    check(
        Timed { layout: LayoutId::new(7), time: Timestamp::new(300), message: Request::Cluster },
        "01ac020700",
    );
    let current = LayoutId::new(7);
    check(ErrorReply::WrongLayout { current }, "011407");
    check(ErrorReply::WrongShard { shard: ShardId::new(2) }, "011502");
}

#[test]
fn historical_and_live_queries_are_pinned() {
    let (shard, revision) = (ShardId::new(2), Revision::new(300));
    let (component, hash) = (ComponentHash::new([7; 32]), "07".repeat(32));
    let call = Call {
        key: key("k"),
        component: ComponentRef::Hash(component),
        function: "f".into(),
        args: "a".into(),
        reads: vec![],
        scope: Default::default(),
    };
    let query = Query {
        shard,
        call,
        consistency: Consistency::Linearizable,
        dry_run: true,
        cross_shard: false,
    };
    let cursor = LiveCursor { series: 9, digest: [7; 32] };
    check(
        Request::Subscribe { query: query.clone(), seen: Some(cursor.into()), wait_ms: 300 },
        &format!("012d02016b01{hash}01660161000000000001000109{hash}ac02"),
    );
    check(
        Response::Live(LiveUpdate { cursor, reply: None, units: 3 }.into()),
        &format!("012809{hash}0003"),
    );
    check(
        Request::QueryHistorical { query, at: At::Revision(revision) },
        &format!("011a02016b01{hash}016601610000000000010000ac02"),
    );
    check(Request::ReplayCall { shard, revision, component }, &format!("011e02ac02{hash}"));
    let reply = |outcome| QueryReply { outcome, dry_run: None };
    let replayed = ReplayedCall { was: reply(Outcome::Ticked), now: reply(Outcome::Retained) };
    check(Response::ReplayedCall(Box::new(replayed)), "011a10001200");
    check(Response::Watermark { revision }, "0117ac02");
}

#[test]
fn change_sets_are_pinned() {
    let shard = ShardId::new(2);
    let image = |value: Option<&'static str>| Image {
        value: value.map(|value| Value::try_from(value).unwrap()),
        version: Version::new(1),
        create_revision: Revision::new(2),
        mod_revision: Revision::new(3),
        lease: LeaseId::new(4),
    };
    let change = Change { key: key("k"), before: Some(image(None)), after: Some(image(Some("v"))) };
    let removal = Change { key: key("k"), before: Some(image(Some("v"))), after: None };
    let set = ChangeSet {
        shard,
        revision: Revision::new(300),
        time: Timestamp::new(301),
        cause: Cause::Expiry,
        changes: vec![change, removal],
    };
    let page = ChangesPage {
        sets: vec![set],
        after: Revision::new(9),
        through: Revision::new(300),
        more: true,
    };
    check(
        Response::Changes(page),
        "01150102ac02ad020302016b0100010203040101017601020304016b01010176010203040009ac0201",
    );
    check(Request::ChangeLog { shard }, "011802");
    let log = ChangeLogStatus {
        retention: Retention { ms: 300, bytes: 301 },
        horizon: Revision::new(8),
        horizon_time: Timestamp::new(299),
        bytes: 5,
    };
    check(Response::ChangeLog(log), "0116ac02ad0208ab0205");
    check(
        Response::Error(ErrorReply::Compacted { horizon: Some(Revision::new(300)) }),
        "01000b01ac02",
    );
    check(
        entry(Command::Retain(Retention { ms: 300, bytes: 301 })),
        "01ac0205000000000000000000000000000000000000000000000000000000000000000000010102\
         0114ac02ad020000",
    );
    check(Outcome::Retained, "0112");
}

#[test]
fn causes_of_changes_are_pinned() {
    let (component, function) = (ComponentHash::new([7; 32]), "f".to_string());
    let name = Name::new("n").unwrap();
    for (cause, want) in [
        (
            Cause::Transaction { caller: Caller::LOCAL },
            "01000000000000000000000000000000000000000000000000000000000000000000",
        ),
        (
            Cause::Call { caller: Caller::LOCAL, component, function: function.clone() },
            "01010000000000000000000000000000000000000000000000000000000000000000070707070707\
             07070707070707070707070707070707070707070707070707070166",
        ),
        (
            Cause::Timer {
                name: name.as_str().try_into().unwrap(),
                component,
                function: function.clone(),
            },
            "0102016e07070707070707070707070707070707070707070707070707070707070707070166",
        ),
        (Cause::Expiry, "0103"),
        (Cause::CrossShard { txn: txn() }, "0104ac020209"),
        (
            Cause::CallWithArguments {
                caller: Caller::LOCAL,
                component,
                function: function.clone(),
                key: key("k"),
                args: vec![9].into(),
            },
            "01050000000000000000000000000000000000000000000000000000000000000000070707070707\
             07070707070707070707070707070707070707070707070707070166016b0109",
        ),
    ] {
        check(cause, want);
    }
}

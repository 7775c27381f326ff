//! Golden vectors of permissions: the access list, its changes, and refusals.

use aspen_core::access::{
    AccessChange, AccessEvent, AccessList, AuditEvent, AuditKind, Signature, Tenant,
};
use aspen_core::entry::{Command, Outcome};
use aspen_core::function::{CallScope, GuestFault, Histogram};
use aspen_core::ids::{
    Caller, CallerPrincipal, ComponentHash, Name, NodeId, Owner, ShardId, Timestamp,
};
use aspen_core::refusal::{QuotaUnit, Refusal};
use aspen_core::state::{Amount, Quota, QuotaLimit};
use aspen_protocol::{
    BudgetUsage, ClientUsage, ErrorReply, Request, RequestKind, RequestMetrics, Response,
};

use super::check;

#[test]
fn access_is_pinned() {
    let name = |text: &str| Name::new(text).unwrap();
    let key = "07".repeat(32);
    check(Request::Access, "011f");
    check(Request::Usage, "0121");
    check(Request::Metrics, "0122");
    check(Request::Time { shard: ShardId::new(3) }, "012603");
    check(Response::Time(Timestamp::new(300)), "0122ac02");
    let change = Request::ChangeAccess;
    let permissions = vec!["read:a*".parse().unwrap()];
    check(
        change(AccessChange::SetRole { role: name("r"), permissions }),
        "01200001720107726561643a612a",
    );
    check(change(AccessChange::RemoveRole { role: name("r") }), "0120010172");
    let (principal, roles, lasts_ms) = (name("p"), vec![name("r")], Some(Some(300)));
    let by = Caller::new([7; 32]);
    let set = AccessChange::SetPrincipal {
        principal,
        key: Some(by),
        roles,
        lasts_ms,
        budget: Some(Some(7)),
    };
    check(change(set), &format!("012002017001{key}0101720101ac02010107"));
    check(change(AccessChange::RemovePrincipal { principal: name("p") }), "0120030170");
    let patterns = || vec!["a*".parse().unwrap()];
    let key_scope = AccessChange::SetKeyScope { names: "n".parse().unwrap(), keys: patterns() };
    check(change(key_scope), "012004016e0102612a");
    check(GuestFault::OutOfScope { keys: "a*".parse().unwrap() }, "010c02612a");
    let mut list = AccessList::bootstrap([by]);
    list.key_scopes.insert("n".parse().unwrap(), patterns());
    list.events.push(AccessEvent { time: Timestamp::new(300), by: "b".into(), what: "w".into() });
    let list = Box::new(list);
    check(
        Response::Access { epoch: 300, list },
        &format!(
            "011bac02010561646d696e010561646d696e0107666f756e646572{key}00010561646d696e00000\
             1016e0102612a01ac0201620177"
        ),
    );
    let usage = ClientUsage {
        key: by,
        requests: 300,
        units: 301,
        connections: 3,
        denied: 2,
        over_budget: 1,
    };
    check(Response::Usage(vec![usage]), &format!("011d01{key}ac02ad02030201"));
    let mut micros = Histogram::default();
    micros.count(5);
    let (kind, done, conflicts, refused, failed) = (RequestKind::Call, 300, 1, 2, 3);
    let requests = RequestMetrics { kind, done, conflicts, refused, failed, micros };
    check(requests, "0103ac020102030600000000000105");
    check(Response::AccessChanged { epoch: 300, silent: vec![NodeId::new(2)] }, "011cac020102");
    check(
        Response::Error(ErrorReply::Denied { needs: "backup".parse().unwrap() }),
        "01000c066261636b7570",
    );
    check(Response::Error(ErrorReply::NoPermission), "01000e");
}

#[test]
fn quotas_signatures_and_audit_are_pinned() {
    let (name, key) = (|| Name::new("n").unwrap(), "07".repeat(32));
    let prefix = || "a*".parse().unwrap();
    let limit = QuotaLimit { keys: Some(300), bytes: None };
    check(Command::SetQuota { prefix: prefix(), limit: Some(limit) }, "011702612a0101ac0200");
    check(Outcome::QuotaSet, "0114");
    check(Request::Quotas { shard: ShardId::new(3) }, "012303");
    let quota = Quota {
        prefix: prefix(),
        limit,
        used: Amount { keys: 1, bytes: 2 },
        cursor: Some("ab".into()),
    };
    check(Response::Quotas(vec![quota]), "011f0102612a01ac0200010201026162");
    let over = Refusal::OverQuota {
        prefix: Box::new(prefix()),
        unit: QuotaUnit::Bytes,
        limit: 8,
        share: 2,
    };
    check(over, "012402612a010802");
    let (component, publisher) = (ComponentHash::new([7; 32]), Caller::new([7; 32]));
    let signature = Box::new(Signature { component, publisher, bytes: "s".into() });
    check(Request::AddSignature { name: name(), signature }, &format!("0124016e{key}{key}0173"));
    assert_eq!(Signature::message(&name(), component), format!("aspen component 1 n {key}"));
    check(ErrorReply::Unsigned { name: name(), publishers: vec![name()] }, "010f016e01016e");
    check(Request::Audit { kind: AuditKind::Unauthenticated, after: 300 }, "012502ac02");
    let (time, node, from) = (Timestamp::new(300), NodeId::new(2), Some("f".into()));
    let event = AuditEvent { time, node, by: "b".into(), from, what: "w".into(), count: 3 };
    check(Response::Audit(vec![(9, event)]), "01210109ac02020162010166017703");
    let principal = Some(Box::new(CallerPrincipal { name: name(), roles: vec![name()] }));
    let scope = CallScope { keys: Some(vec![prefix()]), principal, single_tag: true };
    check(scope, "01010102612a01016e01016e01");
}

#[test]
fn joins_and_budgets_are_pinned() {
    let prefix = || "a*".parse().unwrap();
    check(Command::Unpause, "0118");
    check(
        Request::Join { address: "a".into(), version: 3, proof: None, unreached: vec![] },
        "01270161030000",
    );
    check(Request::SetBudget { prefix: prefix(), units: 300.try_into().ok() }, "012802612a01ac02");
    check(Request::Budgets, "0129");
    let used = BudgetUsage { prefix: prefix(), budget: 300, requests: 1, units: 2, over_budget: 3 };
    check(Response::Budgets(vec![used]), "01240102612aac02010203");
}

#[test]
fn tenants_are_pinned() {
    let owner = Owner::new(300);
    check(Tenant { owner, read: vec!["a*".parse().unwrap()], write: vec![] }, "01ac020102612a00");
    check(Command::Release { owner, leases: true }, "011aac0201");
    check(Request::Holdings { shard: ShardId::new(3) }, "012c03");
    // Owners are stored and backed up, so the hash must not change.
    assert_eq!(Owner::of(&Name::new("ada").unwrap()).to_string(), "0x6deceb532a82ef64");
}

#[test]
fn routing_encoding_is_pinned() {
    use aspen_core::placement::{Routing, TagSource};
    let tag = Some(TagSource::Argument { index: 2, fields: vec!["a".into()] });
    check(Routing { tag, read_only: true, cross_shard: false }, "010100020101610100");
    check(TagSource::Literal("a".into()), "01010161");
}

#[test]
fn idempotency_claim_is_pinned() {
    let claim = aspen_core::entry::Claim {
        key: aspen_core::entry::Fingerprint::of(&"k"),
        anchor: 5,
        expires: Timestamp::new(300),
        result: "r".into(),
        principal: Owner::new(6),
        owner: Owner::new(7),
        ..Default::default()
    };
    check(claim, &format!("0178053ef6ee4d70cd1ad188a0cc6ef183{}05ac0201720607", "00".repeat(16)));
}

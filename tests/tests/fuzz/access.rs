//! Access list requests and responses for `codec.rs`.

use aspen_core::access::{AccessChange, AccessList, AuditKind, Signature};
use aspen_core::ids::{Caller, ComponentHash, Name, NodeId, Owner, Timestamp, TxnId};
use aspen_core::key::{Key, KeyRange};
use aspen_core::view::AliasTarget;
use aspen_protocol::{ClientUsage, ErrorReply, Request, Response};

pub fn requests() -> Vec<Request> {
    let role = Name::new("r").unwrap();
    let permissions = vec!["call:shop:sell".parse().unwrap()];
    let key_scope = AccessChange::SetKeyScope {
        names: "shop*".parse().unwrap(),
        keys: vec![r"\x00*".parse().unwrap()],
    };
    let (component, publisher) = (ComponentHash::new([7; 32]), Caller::new([7; 32]));
    let signature = Box::new(Signature { component, publisher, bytes: vec![7; 64].into() });
    let sign = Request::AddSignature { name: role.clone(), signature };
    let reservation = TxnId::of_client(Timestamp::new(300), 7);
    let changes = [AccessChange::SetRole { role, permissions }, key_scope];
    changes
        .into_iter()
        .map(Request::ChangeAccess)
        .chain([
            Request::Access,
            Request::Policy,
            Request::Usage,
            Request::Holdings { shard: Default::default() },
            sign,
            Request::ReserveKeys {
                shard: Default::default(),
                reservation: Some(reservation),
                reads: vec![Key::first()],
                ranges: vec![KeyRange::prefix("a")],
                writes: vec![Key::first()],
            },
            Request::ReleaseKeys { shard: Default::default(), reservation },
            Request::Audit { kind: AuditKind::Denial, after: 300 },
        ])
        .collect()
}

pub fn responses() -> Vec<Response> {
    let key = Caller::new([7; 32]);
    let usage =
        ClientUsage { key, requests: 300, units: 300, connections: 1, denied: 2, over_budget: 1 };
    vec![
        Response::Policy(Box::default()),
        Response::Access { epoch: 300, list: Box::new(AccessList::bootstrap([key])) },
        Response::AccessChanged { epoch: 300, unresponsive: vec![NodeId::new(1)] },
        Response::Usage(vec![usage]),
        Response::Holdings(vec![Default::default()]),
        Response::Joined { epoch: 300, node: NodeId::new(1), clients: vec![key] },
        Response::Error(ErrorReply::Denied { needs: "read:a*".parse().unwrap() }),
        Response::Error(ErrorReply::OverBudget { wait_ms: 300 }),
    ]
}

pub fn target() -> AliasTarget {
    AliasTarget {
        component: ComponentHash::new([7; 32]),
        time: Timestamp::new(300),
        caller: Caller::LOCAL,
        deployer: Some(Box::new(Owner::new(300).into())),
    }
}

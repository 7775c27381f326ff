//! Pins the field and variant order of every stored or transmitted `aspen-core` type.
//!
//! `tests/golden/names-N.txt` holds the names for each set of format versions. Append new variants
//! to the end of an enum. Any other change is a new format: see [`crate::FORMATS`].

use aspen_core::access::{
    AccessChange, AccessEvent, AccessList, AuditEvent, AuditKind, Policy, PreviousKey, Principal,
    PrincipalPolicy, Signature, Tenant,
};
use aspen_core::change::{Cause, Change, ChangeSet, Image};
use aspen_core::entry::{
    Claim, Command, DryRun, Entry, Outcome, QueryReply, RestoredPart, Upload, UploadPart,
};
use aspen_core::function::{
    Call, CallEnd, CallEndKind, CallRecord, CallScope, Field, FunctionSignature,
    FunctionStatistics, GuestFault, Histogram, Manifest, Type,
};
use aspen_core::ids::{CallerPrincipal, ComponentRef, RequestId, TxnId};
use aspen_core::key::KeyRange;
use aspen_core::placement::{
    PlacedNode, Placement, PlacementChange, Replicas, Routing, ShardLayout, ShardRouter, TagSource,
};
use aspen_core::refusal::{QuotaUnit, Refusal, Resource};
use aspen_core::state::{
    Amount, Authority, CatalogChange, CatalogItem, ChangeLog, ChangeLogStatus, FirstRun, Header,
    Internal, KeyLimit, LastRun, LeaseImage, NewTimer, Quota, QuotaLimit, Retention, SessionImage,
    StateHash, Timer, TimerFilter, TimerId, TimerPage, TimerRun, TimerState, UploadParts,
    Verification,
};
use aspen_core::transaction::{
    Actual, Compare, ConflictError, Expectation, Expiry, Operation, OperationResult, Read,
    Relation, Transact, WriteOp,
};
use aspen_core::two_phase::{
    Branch, CommitReply, Decide, Decision, Finish, FunctionRun, PendingPrepare, Prepare, Vote,
};
use aspen_core::view::{Alias, AliasTarget, Canary, Record};
use aspen_core::view::{At, Item, Page};
use aspen_net::Relay;
use aspen_protocol::forward::{Forwarded, Hop};
use aspen_protocol::{
    BudgetUsage, ChangesFrom, ChangesPage, ChangesRequest, ClientUsage, ClusterInfo, ComponentInfo,
    ComponentPart, Consistency, DiskUse, ErrorReply, LeaseInfo, LeasePage, NodeActivity,
    NodeMetrics, NodePaths, NodeStatus, Query, ReplayedCall, ReplicaStatus, Request, Response,
    ScanRequest, ScanToken, TimingStatus, ViewInfo, WatchToken,
};
use aspen_tests::serialized::names;

/// Returns one line per type, with the type's name and its field or variant names.
fn lines() -> String {
    macro_rules! lines {
        ($($ty:ident)*) => {
            [$(format!("{}: {}\n", stringify!($ty), names::<$ty>().join(" "))),*].concat()
        };
    }
    lines! {
        ComponentRef RequestId TxnId KeyRange PlacedNode Placement PlacementChange Replicas
        Refusal Alias AliasTarget Canary Record Actual Compare ConflictError Expectation
        Expiry Operation OperationResult Read Relation Transact WriteOp Call CallEnd
        CallEndKind CallRecord Field FunctionSignature FunctionStatistics GuestFault Histogram
        Manifest Type Branch CommitReply Decide Decision Finish FunctionRun PendingPrepare
        Prepare Vote FirstRun Header LastRun LeaseImage NewTimer Timer SessionImage
        StateHash UploadParts Verification ClusterInfo Command ComponentInfo Consistency
        DryRun Entry ErrorReply Item LeaseInfo NodeStatus Outcome Page Query QueryReply
        TimingStatus NodePaths Hop Forwarded Relay
        ReplicaStatus Request Response ScanRequest ScanToken Upload UploadPart ViewInfo
        DiskUse Cause Change ChangeSet Image ChangesFrom ChangesPage ChangesRequest
        WatchToken ChangeLog ChangeLogStatus Retention CallScope At
        RestoredPart LeasePage ComponentPart ReplayedCall AccessList Principal AccessEvent
        AccessChange ClientUsage NodeMetrics Amount Quota QuotaLimit QuotaUnit Signature
        AuditEvent AuditKind CallerPrincipal NodeActivity BudgetUsage
        CatalogChange CatalogItem Policy Tenant PreviousKey Resource TimerRun PrincipalPolicy
        Authority KeyLimit TimerFilter TimerId TimerPage TimerState Claim Internal Routing TagSource
        ShardLayout ShardRouter
    }
}

#[test]
fn golden_names_keep_their_order() {
    let path = crate::golden().join(format!("names-{}.txt", crate::FORMATS));
    if std::env::var_os("UPDATE_DIRECTORIES").is_some() {
        std::fs::write(&path, lines()).unwrap();
    }
    let (golden, lines) = (std::fs::read_to_string(path).unwrap(), lines());
    for (golden, now) in golden.lines().zip(lines.lines()) {
        assert_eq!(golden, now);
    }
    assert_eq!(golden.lines().count(), lines.lines().count(), "a type came or went");
}

/// Increment this after changing a checksum or an encoding that is not derived from a type.
const ENCODING_REVISION: u32 = 1;

#[test]
fn schema_of_data_directories_follows_the_stored_types() {
    let hash = seahash::hash(lines().as_bytes()) as u32 ^ ENCODING_REVISION;
    assert_eq!(aspen_node::SCHEMA, hash, "set SCHEMA to {hash:#x}, then update the golden files");
}

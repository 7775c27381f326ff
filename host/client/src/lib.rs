//! The Aspen client library. See [`Client`].
//!
//! Guarantees that every request returns a result or a typed error within its timeout. The client
//! follows the leader and reconnects automatically. A write or call is applied exactly once,
//! however many replies are lost. The crate does not depend on wasmtime or SQLite.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let ticket = std::fs::read_to_string(".aspen/ticket")?;
//! let client = aspen_client::Client::connect(&ticket).await?;
//! client.put("greeting", "hello").await?;
//! let record = client.get("greeting").await?.expect("just written");
//! assert_eq!(record.version.get(), 1);
//! let reply = client.call("bank", "balance", "account/ada", &["ada".into()]).await?;
//! println!("{:?}", reply.value);
//! # Ok(()) }
//! ```
//!
//! Modules in dependency order; each may import only earlier ones:
//! - `wave`: the text format for arguments and results
//! - `error`: the errors that applications see
//! - `arguments`: validation of keys, values and names
//! - `options`: timeouts, read modes and scan options
//! - `forwarding`: reaching a node through another node
//! - `link`, `session`: request routing and request ids
//! - `feeds`: the results that identical subscriptions share
//! - `client`: connecting, and requests to one shard or to every shard
//! - `handles`: the entry points for leases, tables, functions and administration
//! - `catalog`: submitting a change of the catalog, and waiting for it
//! - `writes`, `reads`: commits and snapshot reads
//! - `scan`: ranges over all shards, in order
//! - `get`: point reads
//! - `watch`: live and historical key changes
//! - `snapshot`: several scans at one point in time
//! - `reservation`: keeping other writers off the keys of a transaction
//! - `transaction`: atomic groups of reads and writes
//! - `leases`: keys that are removed together
//! - `consumer`: exactly-once change processing
//! - `tables`: typed rows and schema changes
//! - `functions`: components, calls, timers and call logs
//! - `admin`: nodes, placement, access, quotas, profiles, verification
//! - `store`: the operations common to all Aspen stores
//! - `typed`: statically typed calls

// The simulator's runtime is a drop-in replacement for tokio.
#[cfg(madsim)]
extern crate madsim_tokio as tokio;

pub mod wave;

mod error;

mod arguments;
mod options;
mod forwarding;
mod link;
mod session;
mod feeds;

mod client;
mod handles;
mod catalog;

mod writes;
mod reads;

mod scan;
mod get;

mod watch;
mod snapshot;

mod reservation;
mod transaction;

mod leases;

mod consumer;

pub mod tables;

mod functions;

mod admin;

mod store;

pub mod typed;

pub use admin::{
    Profiles, QuotaUsage, ReplicaVerification, ReshardPlan, ReshardProgress, ReshardSpace,
    ShardVerification, VerificationError, VerifyProgress,
};
pub use aspen_core::access::{
    AUDIT_PREFIX, AccessChange, AccessList, AuditEvent, AuditKind, Permission, Policy, Principal,
    Signature,
};
pub use aspen_core::change::{Cause, Change, ChangeSet, Image, LeaseTerms};
pub use aspen_core::digest::Digest;
pub use aspen_core::entry::DryRun;
pub use aspen_core::function::{
    CallEndKind, CallRecord, FunctionStatistics, GuestFault, Histogram, Manifest,
};
pub use aspen_core::ids::{
    Caller, CatalogVersion, ComponentHash, ComponentRef, Fuel, LeaseId, LogIndex, Name, NodeId,
    Owner, ProfileId, Revision, ShardId, Timestamp, Version,
};
pub use aspen_core::key::{Key, KeyRange, Pattern, Value};
pub use aspen_core::placement::{Placement, Routing, ShardRouter, TagSource};
pub use aspen_core::refusal::Refusal;
pub use aspen_core::state::{
    Amount, Authority, ChangeLogStatus, FirstRun, KeyLimit, LastRun, LeaseImage, QuotaLimit,
    Retention, StateHash, Timer, TimerChange, TimerFilter, TimerId, TimerState,
};
pub use aspen_core::transaction::{
    Actual, BuildError, Compare, ConflictError, Expectation, Expiry, Operation, OperationResult,
    Read, Relation, Transact, TransactionBuilder, WriteCommand, WriteOp,
};
pub use aspen_core::val::Val;
pub use aspen_core::view::Item;
pub use aspen_core::view::{Alias, AliasTarget, Canary, Record};
pub use aspen_net::{PeerAddr, PeerId, Relay, RelayError, Secret, Ticket, TicketError, Transport};
pub use aspen_protocol::SpaceStatus;
pub use aspen_protocol::{
    BudgetUsage, ClientUsage, ClusterInfo, ComponentInfo, DiskUse, ErrorReply, Holdings, LeaseInfo,
    MemoryUse, NodeMetrics, NodePaths, NodeStatus, ReplicaStatus, ScanToken, TimingStatus,
    TokenError, WatchToken,
};
pub use bytes::Bytes;
pub use client::Client;
pub use consumer::{Consumer, ConsumerOptions, ConsumerProgress, PausedConsumer, is_consumer_key};
pub use error::{Error, ErrorKind, spell_options};
pub use functions::{
    CallReply, DryRunReply, Invocation, LogPosition, QueryReply, Route, Subscription,
    UploadProgress,
};
pub use handles::{Admin, Functions, Leases, Timers};
pub use leases::{Lease, ttl};
pub use options::{Options, ReadAt, SCAN_BUFFER_BYTES, ScanOptions};
pub use reads::Records;
pub use scan::{Scan, ScanPage};
pub use snapshot::Snapshot;
pub use store::KeyValueStore;
pub use transaction::{Attempts, ClientTransaction, Transaction, TransactionReply};
pub use watch::{ChangeBatch, OrderedWatch, Versions, Watch, WatchFrom, WatchOptions, Watermark};
pub use writes::{Commit, WriteReply};

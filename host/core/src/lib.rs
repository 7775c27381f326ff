//! Aspen's core types and state machine: everything that replicas must agree on.
//!
//! Guarantees that the same state and entry produce the same outcome, writes and digest on every
//! machine. The crate does not depend on clocks, randomness, threads, floats or hash map order. The
//! timestamp and the random seed come from the log entry.
//!
//! Out of scope: all I/O. Storage is behind [`view::View`] and [`state::State`], and functions are
//! behind [`function::Functions`]. Start reading at [`apply::apply()`].
//!
//! Modules in dependency order; each may import only earlier ones:
//! - `limits`: the bounds of the state machine
//! - `error_text`: formatting errors with their causes
//! - `panic`, `sync`: panic containment and locks, for the other host crates
//! - `key`, `range_set`: keys, values, key ranges and patterns; unions of ranges
//! - `ids`: distinct types for numbers, names and hashes
//! - `val`: typed function arguments and results
//! - `codec`, `digest`: message encoding; the chained hash of everything applied
//! - `bug`: bugs that the simulator injects
//! - `access`: permissions, roles and principals
//! - `placement`: mapping keys to shards and shards to nodes
//! - `refusal`: reasons for rejecting a command
//! - `view`: read access to records, components and aliases at one revision
//! - `change`: what a revision changed, and why
//! - `transaction`: read sets, operations and write commands
//! - `function`: calls, the runtime trait, signatures and call metrics
//! - `two_phase`: the steps, decisions and locks of cross-shard transactions
//! - `state`: a shard's state, including its in-memory parts
//! - `entry`: log entries, their commands and their outcomes
//! - `reshard_export`: what a shard sends to others when the shard count changes
//! - `apply`: the only function that changes a shard's state; also runs queries
//! - `cross_shard`: the state machines that drive cross-shard transactions
//!
//! # Glossary
//! **Data.** **Key**, **value**; **record** (a value with its metadata): **version** (writes to the
//! key since it was created: 1, 2, ...; 0 = absent), **create revision**, **mod revision**;
//! **revision** (a shard's strictly increasing commit counter); **tombstone** (a marker for a
//! deleted key); **lease** (its keys are deleted when it expires); **view** (a read at one
//! revision); **tag** (the part of a key in braces, which determines its shard).
//!
//! **Changes.** **Change set** (all changes in one revision, with the previous records and the
//! cause), **change log** (a shard's recent change sets), **retention** (the change log's limits),
//! **horizon** (the revision up to which history has been discarded), **watch** (a stream of change
//! sets).
//!
//! **Shards.** **Shard** (a partition of the key space; one Raft group), **replica** (one copy of a
//! shard), **leader**, **term**, **node**, **peer** (another node), **placement map** (the
//! cluster's nodes and each shard's replicas), **system group** (the Raft group that stores the
//! map), **epoch** (the map's version).
//!
//! **Resharding.** **Layout** (a shard count, and a number that is never reused), **source** and
//! **target** (the shards that keys leave and arrive at), **hidden record** (one that a shard
//! stores but does not own), **seal** (stops a shard from serving), **switch** (the change of
//! layout on all shards), **sweep** (deletes hidden records).
//!
//! **Log.** **Entry** (one element of a shard's log), **command** (the operation in an entry),
//! **outcome** (the result of an entry), **refusal** (the outcome of a rejected command), **entry
//! time** (the highest timestamp so far), **snapshot** (here, a Raft snapshot), **memtable**
//! (recent changes buffered in memory), **immutable memtable** (a full one waiting to be flushed),
//! **flush** (writing memtables to disk), **batch** (entries that share one log index), **journal**
//! (the file that holds recent entries until they are written to a log segment), **digest** (a
//! chained hash of everything applied), **state hash** (a hash of everything stored),
//! **verification** (comparing all replicas' state hashes). An entry is committed and applied; a
//! transaction commits or aborts; a command is proposed.
//!
//! **Requests.** **Session**, **request id** (makes retries idempotent), **caller** (the client
//! that sent a request), **consistency** (the staleness bound of a read).
//!
//! **Access.** **Permission** (an action that a client may perform), **role** (a named set of
//! permissions), **principal** (a client key with a name and roles), **access list** (a cluster's
//! roles and principals), **grant** (one client's permissions), **key scope** (the keys that an
//! alias's functions may access), **budget** (a principal's limit on work per second), **quota** (a
//! limit on the keys and bytes under a prefix), **publisher** (a principal that may sign
//! components), **tenant** (a principal without `admin`), **owner** (the holder of a shared
//! resource), **share** (the part of a resource that one tenant may hold), **audit log** (cluster
//! changes and denials, with who requested them).
//!
//! **Transactions.** **Transaction**, **read set**, **write set**, **operation** (one step of a
//! transaction), **expectation** (a condition on a read that must still hold), **conflict** (a
//! failed expectation).
//!
//! **Cross-shard transactions.** **Coordinator** (the shard that decides), **participant** (any
//! other shard involved), **attempt** (one try), **prepare** (validates, locks and votes on one
//! shard), **prepare id** (a prepare's number on its shard), **vote**, **decide**, **finish**,
//! **lock**.
//!
//! **Functions.** **Component** (an uploaded WebAssembly program; **large** if above 2 MiB),
//! **part** (a chunk of a large upload), **alias** (a name that points to a component), **canary**
//! (a second component that gets a share of an alias's calls), **function** (a component export),
//! **call**, **query** (a read-only call), **timer** (a call that the shard runs later),
//! **fuel** (the unit of guest work), **profile** (the execution settings for functions), **guest**
//! (a component's code), **host** (Aspen). A **name** is the string that identifies an alias;
//! `TooManyNames` refers to aliases.
//!
//! **Catalog.** **Catalog** (the cluster's aliases, tables, quotas and settings, stored on shard
//! 0), **item** (one of these), **catalog version**, **change** (what a client submits),
//! **deployment** (a change that assigns a component to an alias), **update** (the items that a
//! shard lacks), **install** (apply an update on a shard), **descriptor** (a table's registered
//! schema), **job** (a schema change that runs in the background), **pending component** (one that
//! a job deploys).

pub mod limits;
pub mod error_text;
pub mod panic;
pub mod sync;
pub mod key;
pub mod range_set;
pub mod ids;
pub mod val;
pub mod codec;
pub mod digest;
pub mod bug;
pub mod access;
pub mod placement;
pub mod refusal;
pub mod view;
pub mod change;
pub mod transaction;
pub mod function;
pub mod two_phase;
pub mod state;
pub mod entry;
pub mod reshard_export;
pub mod apply;
pub mod cross_shard;

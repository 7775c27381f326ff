//! Discovery: how nodes that have only a list of names and a shared secret form one cluster.
//!
//! A node's key is random and belongs to its disk, so Raft never mistakes an empty node for its
//! former self. Nobody can dial such a key without learning it first. Each node therefore has a
//! second socket, its *discovery endpoint*, whose key is derived from the secret and its name.
//!
//! A node with an empty directory probes all listed names in rounds. Its *view* is the keys that it
//! found in its latest round, if every name responded and was empty.
//!
//! ```text
//! the round finds                                        the node
//! a member whose bootstrap record lists this node's key  adopts the record
//! any other member                                       joins, and replaces its former self
//! only empty nodes, all with this node's view            writes the record, if its name is first
//! anything else                                          waits, and reports the reason
//! ```
//!
//! For example, `a`, `b` and `c` start with the keys 1, 2 and 3, and each finds the view (1, 2, 3).
//! Node `a` writes the record, and `b` adopts it. Now `a` loses its disk, and returns with key 4.
//! It finds that `b` is a member, or cannot reach `b`; in neither case does it bootstrap. Node `c`
//! adopts the record from `b`, and these two have a quorum. They admit key 4 as a new node, which
//! then has key 1 removed.
//!
//! Guarantees that no cluster is bootstrapped while a listed node has one on its disk, and that a
//! node ID is used with only one disk. Out of scope: files and sockets (`declared.rs`). See
//! `docs/design/discovery.md`.

mod secret;
mod deployment;
mod endpoint;
mod search;
mod replacement;

pub use deployment::{BootstrapRecord, Deployment, Layout};
pub use endpoint::{Attachment, DiscoveryEndpoint, NodeState, probe};
pub use replacement::{former_node, prepare_to_replace, replace_former_nodes};
pub use search::{Found, random_cluster, search};
pub use secret::{ClusterSecret, DeploymentError, discovery_port};

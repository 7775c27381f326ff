//! The request to compile a component before the entry that makes the component callable.
//!
//! Guarantees that the reply indicates whether to try another source. Out of scope: when the
//! request is sent (`functions/compile_ahead.rs`).

use aspen_core::ids::Caller;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Where a replica finds the component's bytes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ComponentSource {
    /// In the node's compilation cache. On a miss, the node returns [`CompileReply::Lacks`].
    Compiled,
    /// Inline in the message.
    Bytes(Bytes),
    /// In the replica's own state, in parts that this client uploaded.
    Parts(Caller),
}

/// A replica's response to a compile request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompileReply {
    /// The component is compiled.
    Ready,
    /// The node does not have the bytes.
    Lacks,
    /// The component cannot run on the node.
    Unfit { reason: String },
    /// The node may be able to compile the component later.
    Busy { reason: String },
}

//! [`Call`]: a function call as stored in the log.
//!
//! Out of scope: applying calls (`apply/call.rs`).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::ids::{CallerPrincipal, ComponentRef, Fuel};
use crate::key::{Key, Pattern};
use crate::limits::{NAME_BYTES_MAX, VALS_BYTES_MAX};
use crate::refusal::Refusal;
use crate::transaction::{Read, check_read_set};

/// A function call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    /// The routing key. Unless the call may cross shards, it accesses only keys with this tag.
    pub key: Key,
    pub component: ComponentRef,
    /// The name of the exported function as written in WIT, such as `record-purchase`.
    pub function: String,
    /// The arguments, encoded by [`crate::val::encode_vals`].
    pub args: Bytes,
    /// The call's preconditions. The function runs only if all of them hold.
    pub reads: Vec<Read>,
    /// Set by the node that receives the call, which keeps the client's `cross_shard`. A call by
    /// hash, which only an administrator may make, also keeps its `keys` and `fuel_limit`.
    pub scope: CallScope,
}

/// The keys that a call may touch, and its principal. The scope is part of the log entry, so all
/// replicas enforce the same restrictions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallScope {
    /// The alias's key scope from the access list; `None` allows every key.
    pub keys: Option<Vec<Pattern>>,
    /// The caller's name and roles; `None` if the caller is not in an access list.
    pub principal: Option<Box<CallerPrincipal>>,
    /// True if the caller lets the function cross shards, even if it is not declared to.
    pub cross_shard: bool,
    /// The fuel limit of a call by hash, which has no alias to take it from.
    pub fuel_limit: Option<Fuel>,
}

impl Call {
    /// Returns a call that has no preconditions and has the default scope.
    pub fn new(key: Key, component: ComponentRef, function: String, args: Bytes) -> Self {
        Self { key, component, function, args, reads: vec![], scope: CallScope::default() }
    }

    /// Checks that the call's size and read set are within their limits.
    pub fn check(&self) -> Result<(), Refusal> {
        if self.args.len() > VALS_BYTES_MAX {
            return Err(Refusal::ArgumentsTooLarge { bytes: self.args.len() as u64 });
        }
        if self.function.len() > NAME_BYTES_MAX {
            return Err(Refusal::FunctionUnknown);
        }
        check_read_set(&self.reads)
    }
}

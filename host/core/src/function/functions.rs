//! [`Functions`]: the interface between `apply` and the function runtime.
//!
//! This repository has five implementations: wasmtime (`aspen-functions`), a replay recorder
//! (`aspen-node`), [`NoFunctions`], and native code in this crate's tests and in the golden scripts
//! (`tests/tests/script`). Each must guarantee that the result depends only on the input and the
//! view, that guest failures are reported as a [`CallEnd`], and that only local failures are
//! reported as a [`HostError`].

use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::function::fault::{CAUSE, GuestFault};
use crate::function::signature::Manifest;
use crate::ids::{
    Caller, CallerPrincipal, ComponentHash, Fuel, ProfileId, Revision, ShardId, Timestamp,
};
use crate::placement::ShardRouter;
use crate::refusal::Refusal;
use crate::transaction::WriteOp;
use crate::view::{HostError, View};

/// Everything that a call depends on besides the view.
#[derive(Clone, Debug)]
pub struct CallInput<'a> {
    /// The component to run; its bytes are read from the view.
    pub component: ComponentHash,
    pub function: &'a str,
    pub args: &'a Bytes,
    /// The routing key, which must have the tag that the function declares. If it is empty, the
    /// call is not held to a tag.
    pub key: &'a [u8],
    /// True if the function may access any tag, even if it is not declared to.
    pub cross_shard: bool,
    /// The shard that the view covers, or `None` if it covers all shards. A call that needs another
    /// one ends with [`Refusal::WrongPath`].
    pub shard: Option<ShardId>,
    pub router: ShardRouter,
    /// The revision of the call's writes; `None` on a coordinator, since each shard assigns
    /// its own revision at commit.
    pub revision: Option<Revision>,
    /// The entry time of the call.
    pub time: Timestamp,
    /// A random number from the entry.
    pub seed: u64,
    /// The client that sent the request.
    pub caller: Caller,
    /// The caller's name and roles; `None` if the caller is not in an access list.
    pub principal: Option<&'a CallerPrincipal>,
    /// The settings with which the function runs.
    pub profile: ProfileId,
    /// The alias's fuel limit, which replaces the profile's.
    pub fuel_limit: Option<Fuel>,
    /// If less than the limit, the call runs out of fuel after this much. Like any fault, that is
    /// charged the whole limit.
    pub quantum: Option<Fuel>,
}

/// The result of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallResult {
    pub end: CallEnd,
    /// The amount of fuel used. A call that faults is charged its entire fuel limit.
    pub fuel: Fuel,
    /// The writes, one per key, in key order. Empty unless the call returned successfully.
    pub writes: Vec<WriteOp>,
    /// The total size of the keys and range bounds that the call read, in bytes.
    pub read_key_bytes: usize,
    /// Log lines, limited in size and not replicated.
    pub log: Vec<String>,
    /// A description of the fault's cause, if known. The wording may differ between replicas.
    pub cause: Option<String>,
    pub observed: Observed,
    /// True if no idle instance was available for reuse. This may differ between replicas.
    pub is_new_instance: bool,
}

/// The parts of its context that a function read. A live query depends on them, and so does a
/// result that was computed ahead of the call's turn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Observed {
    /// The caller's key, name or roles.
    pub caller: bool,
    pub time: bool,
    /// The revisions of a record.
    pub revisions: bool,
    /// The revision that the call's own writes will have.
    pub own_revision: bool,
    /// True if the call was allowed to cross shards when it ended.
    pub cross_shard: bool,
}

impl CallResult {
    /// Returns the result of a call that did not start.
    pub fn refused(refusal: Refusal) -> Self {
        Self {
            end: CallEnd::Refused(refusal),
            fuel: Fuel::default(),
            writes: vec![],
            read_key_bytes: 0,
            log: vec![],
            cause: None,
            observed: Observed::default(),
            is_new_instance: false,
        }
    }

    /// True if the call must be repeated on the other execution path.
    pub fn is_on_wrong_path(&self) -> bool {
        matches!(self.end, CallEnd::Refused(Refusal::WrongPath { .. }))
    }

    /// Takes the log lines. After a fault, the last line gives the cause.
    pub fn take_lines(&mut self) -> Vec<String> {
        let mut lines = mem::take(&mut self.log);
        lines.extend(self.cause.take().map(|cause| format!("{CAUSE}{cause}")));
        lines
    }
}

/// How a call ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CallEnd {
    /// The function returned this result (zero or one encoded value).
    Returned(Bytes),
    /// The function returned `Err` with this payload (zero or one encoded value).
    Aborted(Bytes),
    Faulted(GuestFault),
    /// The call was not started.
    Refused(Refusal),
}

/// Runs functions.
pub trait Functions: Send + Sync {
    /// Runs one call to completion on this thread.
    fn call(&self, view: &dyn View, input: &CallInput<'_>) -> Result<CallResult, HostError>;

    /// Returns the interface of a component, if the runtime knows it.
    fn manifest(
        &self,
        _view: &dyn View,
        _component: &ComponentHash,
    ) -> Result<Option<Arc<Manifest>>, HostError> {
        Ok(None)
    }

    /// True if this binary supports the profile. A replica stops applying entries if its shard uses
    /// an unsupported profile.
    fn runs(&self, profile: ProfileId) -> bool;

    /// Signals that a component was stored, so that it can be precompiled on another thread.
    fn prepare(&self, component: &ComponentHash, bytes: &Bytes);
}

/// A runtime with no components, which refuses every call.
pub struct NoFunctions;

impl Functions for NoFunctions {
    fn call(&self, _view: &dyn View, _input: &CallInput<'_>) -> Result<CallResult, HostError> {
        Ok(CallResult::refused(Refusal::ComponentUnknown))
    }

    fn runs(&self, _profile: ProfileId) -> bool {
        true
    }

    fn prepare(&self, _component: &ComponentHash, _bytes: &Bytes) {}
}

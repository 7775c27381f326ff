//! Request tracing spans, and the slow request log with its latency breakdown.
//!
//! ```text
//! WARN aspen_node::slow: slow request kind="call" shard=s3 function="bank transfer" ms=812
//!     access_ms=0 checks_ms=0 queue_wait_ms=500 ...
//! ```

use std::time::Duration;

use aspen_core::entry::Command;
use aspen_core::function::Call;
use aspen_core::ids::{RequestId, ShardId};
use aspen_net::PeerId;
use aspen_protocol::{Query, Request, RequestKind};
use tokio::time::Instant;
use tracing::Span;

/// A request's wait times, by stage. `checks`, `locks` and `log` apply only to writes. The
/// remaining time is spent in this node or in the peers it contacted.
#[derive(Clone, Copy, Debug, Default)]
pub struct Waits {
    /// Time spent obtaining the client's permissions.
    pub access: Duration,
    /// Time spent on checks before the proposal, such as compiling an upload on all nodes.
    pub checks: Duration,
    /// Time spent waiting for a budget, or for the scheduler.
    pub queue_wait: Duration,
    /// Time spent waiting for cross-shard transaction locks.
    pub locks: Duration,
    /// Time spent on quorum replication and apply.
    pub log: Duration,
}

/// Adds the elapsed time to `wait` and resets `since`.
pub fn add_elapsed(wait: &mut Duration, since: &mut Instant) {
    let now = Instant::now();
    *wait += now - *since;
    *since = now;
}

/// The logged details of a slow request.
pub struct SlowRequest {
    pub from: PeerId,
    pub kind: RequestKind,
    pub shard: Option<ShardId>,
    pub function: String,
}

impl SlowRequest {
    /// Logs the slow request.
    pub fn log(&self, took: Duration, waits: &Waits) {
        let Self { from, kind, shard, function } = self;
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        tracing::warn!(
            target: "aspen_node::slow",
            kind = kind.name(),
            shard = shard.map(tracing::field::display),
            function,
            client = %from,
            ms = ms(took),
            access_ms = ms(waits.access),
            checks_ms = ms(waits.checks),
            queue_wait_ms = ms(waits.queue_wait),
            locks_ms = ms(waits.locks),
            log_ms = ms(waits.log),
            "slow request"
        );
    }
}

/// Returns the name of the function that a request calls; empty if it calls none.
pub fn function_of(request: &Request) -> String {
    match request {
        Request::Write { command: Command::Call(call), .. }
        | Request::CrossShardCall { call, .. }
        | Request::Query(Query { call, .. })
        | Request::QueryHistorical { query: Query { call, .. }, .. } => {
            let Call { component, function, .. } = call;
            format!("{component} {function}")
        }
        _ => String::new(),
    }
}

/// Creates a request's span. This has no cost unless the span is enabled at the current log level.
pub fn span_of(from: PeerId, kind: RequestKind, shard: Option<ShardId>, request: &Request) -> Span {
    tracing::debug_span!(
        target: "aspen::request",
        "request",
        kind = kind.name(),
        client = %from,
        shard = shard.map(display),
        id = id_of(request).map(display),
    )
}

/// Returns the id of a write.
fn id_of(request: &Request) -> Option<RequestId> {
    match request {
        Request::Write { request, .. } => *request,
        Request::CrossShard { request, .. } | Request::CrossShardCall { request, .. } => {
            Some(*request)
        }
        _ => None,
    }
}

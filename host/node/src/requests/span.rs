//! The request tracing span, which adds request details to everything logged while handling it.
//!
//! ```text
//! client   DEBUG aspen::request: sends a write id=c17/4 shard=s3
//! leader   DEBUG request{kind="write" client=5f0e.. shard=s3 id=c17/4}:
//!                aspen::request: answered took=1.2ms
//! replicas DEBUG aspen::request: applied id=c17/4 shard=s3 entry=90211
//! ```

use aspen_core::ids::{RequestId, ShardId};
use aspen_core::protocol::{Request, RequestKind};
use aspen_net::PeerId;
use tracing::Span;

/// Creates a request's span. Costs nothing unless the log level enables it.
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

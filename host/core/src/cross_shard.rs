//! The coordinator's side of cross-shard transactions and calls.
//!
//! ```text
//! Source -> ReadCache -> GroupView -> CrossShardCall::run -> Member -> Group -> Coordinator
//!                           ^------------- the writes of earlier members ---'
//! ```
//!
//! A call reads without locks, and its reads are validated when it is prepared. [`Split`]
//! partitions a transaction by shard, and [`Coordinator`] drives two-phase commit for a [`Group`].
//! Out of scope: sending messages, waiting and retrying (`aspen-node`).

mod read_cache;
mod copies;
mod split;
mod group;
mod view;
mod call;
mod coordinator;

pub use call::{CrossShardCall, Run};
pub use coordinator::{Action, Coordinator, CoordinatorReply, Event};
pub use copies::other_copies;
pub use group::{Group, Member};
pub use read_cache::{Fetch, Fetched, ReadCache, Source};
pub use split::Split;
pub use view::{Footprint, GroupView};

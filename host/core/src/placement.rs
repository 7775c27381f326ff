//! Placement: mapping keys to shards and shards to nodes.
//!
//! [`ShardRouter`] maps keys to shards under one shard layout. [`Placement`] lists the layouts,
//! maps shards to replicas and changes as nodes join and leave.

mod router;
mod routing;
mod table_keys;
mod reshard;
mod map;
mod invariants;
mod zones;
mod balance;
mod removal;
mod change;

pub use crate::key::TABLE_PREFIX;
pub use change::{PlacementChange, PlacementError};
pub use map::{PLACEMENT_KEY, PlacedNode, Placement, Replicas, is_host_name, key_of};
pub use reshard::{LayoutChange, Reshard, ReshardPhase, ShardLayout};
pub use router::{ShardCountError, ShardRouter, range_tag, tag, tag_hash};
pub use routing::{Routing, TagSource};
pub use table_keys::{
    copy_on, copy_shard, copy_tag, descriptor_key, is_change_marker, is_descriptor_key,
    is_shared_key, is_table_key, table_name,
};
pub(crate) use table_keys::{
    copy_range, is_index_key, row_of_shadow, row_tag, rows_with_tag, shadow_of_row, shard_tag,
};

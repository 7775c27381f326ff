//! Extends a write to one copy of a replicated table to the copies on all other shards.
//!
//! Guarantees that all copies end up equal, and that no shard's part is larger than the
//! transaction. Limits are therefore independent of the shard count.

use std::collections::BTreeMap;

use crate::bug::{Bug, is_injected};
use crate::ids::ShardId;
use crate::placement::{ShardRouter, copy_on, copy_shard};
use crate::transaction::{Operation, WriteOp};

/// Returns the writes to append to the shards' parts of `operations`. If a key is written more than
/// once, even in different copies, the last write reaches all of them.
pub fn other_copies(router: &ShardRouter, operations: &[Operation]) -> Vec<(ShardId, WriteOp)> {
    // The copy on shard 0 stands for all copies of a key.
    let mut last = BTreeMap::new();
    for operation in operations {
        if let Operation::Write(write) = operation
            && let Some(own) = copy_shard(router, write.key().as_bytes())
            && !(matches!(write, WriteOp::Delete { .. }) && is_injected(Bug::UnreplicatedDelete))
        {
            last.insert(copy_on(write.key(), ShardId::new(0)), (own, write));
        }
    }

    let mut copies = vec![];
    for (own, write) in last.into_values() {
        for shard in router.all().filter(|shard| *shard != own) {
            let mut copy = write.clone();
            let (WriteOp::Set { key, .. } | WriteOp::Delete { key } | WriteOp::Expire { key, .. }) =
                &mut copy;
            *key = copy_on(key, shard);
            copies.push((shard, copy));
        }
    }
    copies
}

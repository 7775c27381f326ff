//! Writes to the copies of replicated tables.

use aspen_core::cross_shard::other_copies;
use aspen_core::ids::ShardId;
use aspen_core::key::{Key, Value};
use aspen_core::limits::SHARDS_MAX;
use aspen_core::placement::{ShardRouter, copy_tag};
use aspen_core::transaction::{Operation, WriteOp};

fn set(shard: u16, value: &str) -> WriteOp {
    let key = format!("@table/item/copy/{{{}}}/row/{{a}}", copy_tag(ShardId::new(shard)));
    WriteOp::set(Key::new(key).unwrap(), Value::try_from(value).unwrap())
}

#[test]
fn last_write_reaches_every_other_copy() {
    for shards in [1, 3, 40, SHARDS_MAX] {
        let router = ShardRouter::new(shards).unwrap();
        let writes = [set(shards - 1, "old"), set(0, "new")].map(Operation::Write);
        let expected = (1..shards).map(|shard| (ShardId::new(shard), set(shard, "new")));
        let copies = other_copies(&router, &writes);
        assert_eq!(copies, Vec::from_iter(expected));
        assert!(copies.iter().all(|(shard, it)| router.shard(it.key().as_bytes()) == *shard));
    }
}

#[test]
fn copy_from_a_larger_cluster_is_an_ordinary_key() {
    let router = ShardRouter::new(3).unwrap();
    assert_eq!(other_copies(&router, &[Operation::Write(set(3, ""))]), []);
}

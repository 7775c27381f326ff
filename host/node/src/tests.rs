//! Claims about the insides of a running node, which no client sees.

use std::sync::Arc;
use std::time::Duration;

use aspen_core::ids::{NodeId, ShardId};

use crate::local::NoNetwork;
use crate::peer::{SnapshotPart, SnapshotPartRequest};
use crate::replica::Replica;
use crate::{Clock, Identity, NodeConfig, ShardedRaftNode, Timing, WasmFunctions};

const SHARD: ShardId = ShardId::new(0);

/// Makes a snapshot of everything applied, and waits for it.
async fn snapshot(replica: &Replica) {
    let applied = replica.reader.status().applied;
    while replica.reader.status().snapshot < applied {
        replica.begin_snapshot().await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn part(replica: &Replica, checksum: Option<[u8; 32]>, offset: u64) -> SnapshotPart {
    let wanted = SnapshotPartRequest { at_least: 0, checksum, offset };
    replica.snapshot_part(wanted).await.unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_that_is_fetched_is_held_until_its_last_part() {
    let folder = tempfile::tempdir().unwrap();
    let store = crate::open(folder.path()).await.unwrap();
    let replica = store.node().context().replica(SHARD).unwrap();
    store.client().put("large", vec![7; 1 << 20]).await.unwrap();
    snapshot(&replica).await;
    let SnapshotPart { checksum, bytes, .. } = part(&replica, None, 0).await;
    replica.outgoing.expire();
    store.client().put("later", "x").await.unwrap();
    snapshot(&replica).await;
    assert_eq!(part(&replica, Some(checksum), bytes - 1).await.checksum, checksum);
    assert_ne!(part(&replica, Some(checksum), 0).await.checksum, checksum, "its room is free");
    drop(replica);
    store.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_stamps_no_entry_before_it_has_compared_its_clock() {
    let folder = tempfile::tempdir().unwrap();
    let address = format!("{}@127.0.0.1:1", "07".repeat(32)).parse().unwrap();
    let identity = Identity::new(1, NodeId::new(2), 1, address);
    let log = aspen_store::Log::open(folder.path().join("log.redb"), identity.store()).unwrap();
    let (states, timing, clock) = (folder.path().into(), Timing::default(), Clock::system());
    let config = NodeConfig { identity, is_alone: false, states, timing, clock };
    let functions = Arc::new(WasmFunctions::new(Default::default()).unwrap());
    let node = ShardedRaftNode::start(config, log, Arc::new(NoNetwork(address)), functions);
    let node = node.await.unwrap();
    let context = node.context();
    assert!(context.knows_time(ShardId::SYSTEM) && !context.knows_time(SHARD));
    context.clock().compare(&[context.clock().machine_ms()], 3);
    assert!(context.knows_time(SHARD));
    node.stop().await;
}

/// With the mark, a node that starts would serve every client of its folder.
#[tokio::test(flavor = "multi_thread")]
async fn first_access_list_removes_the_mark_that_there_is_none() {
    let folder = tempfile::tempdir().unwrap();
    let store = crate::open(folder.path()).await.unwrap();
    let mark = folder.path().join("no-access-list");
    std::fs::write(&mark, "").unwrap();
    let role = aspen_core::ids::Name::new("app").unwrap();
    let permissions = ["read".parse().unwrap()].into();
    let change = aspen_client::AccessChange::SetRole { role, permissions };
    store.client().change_access(change).await.unwrap();
    assert!(!mark.exists());
    store.close().await;
}

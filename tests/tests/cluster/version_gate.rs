//! The version gate, with a protocol version that exists only in this test.

use aspen_core::ids::{ProfileId, ShardId};
use aspen_net::PeerAddr;
use aspen_protocol::PROTOCOL_VERSION;
use aspen_tests::cluster::Cluster;

#[tokio::test(flavor = "multi_thread")]
async fn cluster_protocol_upgrade_requires_support_on_every_node() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    client.put("k", "v").await.unwrap();
    let nodes: Vec<_> = cluster.servers.iter().flatten().map(|server| server.node()).collect();
    client.admin().switch_profile(ProfileId::FIRST).await.unwrap();

    // Upgrade only a follower, so that checking the leader's version alone would not reveal the
    // mismatch.
    let follower = nodes.iter().find(|node| !node.leads(ShardId::new(0))).unwrap();
    follower.override_protocol(PROTOCOL_VERSION + 1);
    let refused = client.admin().switch_profile(ProfileId::FIRST).await.unwrap_err().to_string();
    assert!(refused.contains("requires a newer version of Aspen on all nodes"), "{refused}");

    nodes.iter().for_each(|node| node.override_protocol(PROTOCOL_VERSION + 1));
    client.admin().switch_profile(ProfileId::FIRST).await.unwrap();
    let older: PeerAddr = format!("{}@127.0.0.1:1", "07".repeat(32)).parse().unwrap();
    let refused = client.admin().add_node(&older).await.unwrap_err().to_string();
    let version = format!("the cluster uses protocol version {}", PROTOCOL_VERSION + 1);
    assert!(refused.contains(&version), "{refused}");
    client.close().await;
    cluster.stop().await;
}

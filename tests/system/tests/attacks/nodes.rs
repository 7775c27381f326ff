//! The cluster that most attacks start with, and ways to observe it.

use std::time::{Duration, Instant};

use aspen_client::{Client, Options};
use aspen_testbed::Cluster;
use tokio_real as tokio;

pub const ASPEN: &str = env!("ASPEN");

/// Cluster size; all nodes are voters.
pub const NODES: usize = 3;

/// Test timeout, generous even for a slow machine.
pub const PATIENCE: Duration = Duration::from_secs(90);

/// Starts one shard on loopback.
pub fn start() -> Cluster {
    let mut nodes = Cluster::new(ASPEN, NODES).unwrap();
    nodes.bootstrap(1).unwrap();
    nodes
}

/// Returns a client that detects unresponsive nodes quickly.
pub async fn connect(nodes: &Cluster) -> Client {
    let options = Options::default().timeout(PATIENCE).attempt_timeout(Duration::from_secs(1));
    Client::connect_with(&nodes.ticket().unwrap(), options).await.unwrap()
}

/// Waits until one of these nodes reports that it is the leader in the highest term among them.
pub async fn leader_among(client: &Client, nodes: &[usize]) -> usize {
    let end = Instant::now() + PATIENCE;
    loop {
        let mut latest = (0, None);
        let all = client.admin().status().await;
        for (_, status) in &all {
            let Ok(status) = status else { continue };
            let number = status.node.get() as usize - 1;
            let shard = &status.shards[0];
            let leads = nodes.contains(&number) && shard.leader == Some(status.node);
            if nodes.contains(&number) && shard.term >= latest.0 {
                let known = latest.1.filter(|_| shard.term == latest.0);
                latest = (shard.term, if leads { Some(number) } else { known });
            }
        }
        if let (_, Some(leader)) = latest {
            return leader;
        }
        assert!(Instant::now() < end, "no leader among {nodes:?}: {all:#?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

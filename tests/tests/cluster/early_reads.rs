//! Reads that a client sends before it knows the shard layout.

use std::time::Duration;

use aspen_client::{Key, Ticket};
use aspen_net::{IrohConfig, IrohTransport, Purpose, Transport};
use aspen_protocol::{Consistency, Request, TypedRequest, UNROUTED, request};
use aspen_tests::cluster::{Cluster, from_node, to_node};

#[tokio::test(flavor = "multi_thread")]
async fn cluster_node_routes_an_unrouted_get() {
    let cluster = Cluster::with_shards(1, 4, Default::default()).await;
    let client = cluster.client().await;
    let ticket: Ticket = cluster.ticket().trim().parse().unwrap();
    let (secret, bind) = (ticket.secret().unwrap().clone(), ([127, 0, 0, 1], 0).into());
    let socket = IrohTransport::bind(IrohConfig { secret, bind }).await.unwrap();
    let get = async |keys: &[Key]| {
        let (keys, consistency) = (keys.to_vec(), Consistency::Linearizable);
        let body = to_node(&Request::Get { shard: UNROUTED, keys, reads: vec![], consistency });
        let reply =
            socket.request(&ticket.nodes()[0], Purpose::Client, body, Duration::from_secs(60));
        request::Get::reply(from_node(&reply.await.unwrap())).map(|found| found.unwrap().1)
    };
    let keys: Vec<Key> = (b'a'..=b'h').map(|name| Key::new(vec![name]).unwrap()).collect();
    for key in &keys {
        client.put(key, "v").await.unwrap();
        assert_eq!(
            get(std::slice::from_ref(key)).await,
            Some(vec![client.get(key).await.unwrap()])
        );
    }
    assert_eq!(get(&keys).await, None, "the keys are on different shards");
    assert_eq!(get(&[]).await, None);
    socket.close().await;
    client.close().await;
    cluster.stop().await;
}

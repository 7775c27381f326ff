//! Large components on real clusters are uploaded in parts, copied to every shard, and can be
//! called on every node. Interrupted uploads leave nothing behind.

use std::cell::RefCell;

use aspen_client::{Client, ComponentHash, Error, Options, UploadProgress};
use aspen_core::limits::{COMPONENT_BYTES_MAX, LARGE_COMPONENT_BYTES_MAX};
use aspen_functions::{CodeCache, CompileCheck, WasmFunctions};
use aspen_node::Timing;
use aspen_protocol::ErrorReply;
use aspen_server::server::BoundServer;
use aspen_tests::cluster::Cluster;
use aspen_tests::guests::{component, padded};
use bytes::Bytes;

/// The bank component, padded to a large size.
fn large_bank(size: usize) -> Bytes {
    padded(&component("bank"), size)
}

async fn touch(client: &Client, key: &str) -> Result<(), Error> {
    client.call("bank", "touch", key, &[]).await.map(|_| ())
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_large_component_uploads_in_parts_and_runs_on_every_node() {
    let mut cluster = Cluster::with_shards(3, 2, Timing::default()).await;
    let client = cluster.client().await;
    let bank = large_bank(5 << 20);
    let seen = RefCell::new(vec![]);
    let note = |progress: UploadProgress| seen.borrow_mut().push(progress.sent);
    let hash = client.functions().upload_with("bank", bank.clone(), note).await.unwrap();
    let seen = seen.into_inner();
    assert!(seen.is_sorted() && seen.len() >= 6, "a part at a time: {seen:?}");
    assert_eq!(*seen.last().unwrap(), bank.len() as u64);
    for key in ["a", "b", "c", "d", "e"] {
        touch(&client, key).await.unwrap();
    }
    let described = client.functions().describe("bank").await.unwrap();
    assert_eq!((described.component, described.bytes), (hash, bank.len() as u64));
    // Uploading the component again, even under another alias, sends no parts.
    let seen = RefCell::new(vec![]);
    let note = |progress: UploadProgress| seen.borrow_mut().push(progress.sent);
    client.functions().upload_with("other", bank.clone(), note).await.unwrap();
    assert_eq!(seen.into_inner(), [bank.len() as u64]);
    for node in 0..3 {
        cluster.stop_node(node).await;
        cluster.start_node(node).await;
    }
    for key in ["a", "b", "c", "d", "e"] {
        touch(&client, key).await.unwrap();
    }
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_interrupted_upload_resumes() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client().await;
    let bank = large_bank(COMPONENT_BYTES_MAX);
    let (half, arrived) = tokio::sync::oneshot::channel();
    let half = RefCell::new(Some(half));
    let stop = |progress: UploadProgress| {
        if progress.sent > 1 << 20
            && let Some(half) = half.take()
        {
            half.send(progress.sent).unwrap();
        }
    };
    let sent = tokio::select! {
        biased;
        sent = arrived => sent.unwrap(),
        _ = client.functions().upload_with("bank", bank.clone(), stop) => panic!("not interrupted"),
    };
    assert!(touch(&client, "a").await.is_err_and(|error| error.refusal().is_some()));
    let seen = RefCell::new(vec![]);
    client
        .functions()
        .upload_with("bank", bank, |progress| seen.borrow_mut().push(progress.sent))
        .await
        .unwrap();
    let first = seen.borrow()[0];
    assert!(first >= sent, "{first} after {sent}: what was there is not sent again");
    touch(&client, "a").await.unwrap();
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_bad_large_component_is_refused_by_the_leader() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client_with(Options::default()).await;
    let bad =
        Bytes::from([b"\0asm\x0d\0\x01\0".to_vec(), vec![0xff; COMPONENT_BYTES_MAX]].concat());
    let error = client.functions().upload("bank", bad).await.unwrap_err();
    assert!(matches!(error.reply(), Some(ErrorReply::BadComponent { .. })));
    let huge = vec![0; LARGE_COMPONENT_BYTES_MAX + 1];
    let error = client.functions().upload("bank", huge).await.unwrap_err().to_string();
    assert_eq!(error, "component is 41943041 bytes; the limit is 41943040");
    client.close().await;
    cluster.stop().await;
}

/// A component that this node cannot compile is rejected, even if the leader can compile it.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_upload_is_compiled_on_every_replica_before_it_is_proposed() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client_with(Options::default()).await;
    client.functions().upload("before", component("bank")).await.unwrap();
    let other = (cluster.leader().await + 1) % 3;
    cluster.stop_node(other).await;
    let bound =
        BoundServer::open(&cluster.directory(other), ([127, 0, 0, 1], 0).into()).await.unwrap();
    // The node has its own code cache, as it would on another machine.
    let cache = Some(CodeCache::at(cluster.dir.path().join("code")));
    let machine = aspen_functions::Options { cache, ..Default::default() };
    let panicking = cluster.dir.path().join("compiler");
    std::fs::write(&panicking, "exit 101").unwrap();
    let check = Some(CompileCheck::new("/bin/sh", panicking.to_str().unwrap()));
    let failing = bound.compiling_with(aspen_functions::Options { check, ..machine.clone() });
    cluster.servers[other] = Some(failing.serve(cluster.timing).await.unwrap());
    cluster.equal_digests().await;

    for (name, bank) in [("small", component("purchases").into()), ("large", large_bank(3 << 20))] {
        let error = client.functions().upload(name, bank.clone()).await.unwrap_err();
        let Some(refused) = error.reply().cloned() else { panic!("{error}") };
        let ErrorReply::BadComponent { reason } = refused else { panic!("{error}") };
        let expected =
            format!("on n{}: the compiler failed while compiling the component", other + 1);
        assert!(reason.starts_with(&expected), "{reason}");
        assert!(client.functions().history(name).await.is_err(), "nothing was proposed");
    }
    // The node needs no compiler for a component that was compiled on its machine.
    let neighbor = WasmFunctions::new(machine).unwrap();
    let code = Bytes::from(component("inventory"));
    neighbor.compile(&ComponentHash::of(&code), &code, &|| false).unwrap();
    client.functions().upload("after", code).await.unwrap();
    // A node that is down does not block the upload.
    cluster.stop_node(other).await;
    client.functions().upload("small", component("purchases")).await.unwrap();
    client.functions().upload("bank", large_bank(3 << 20)).await.unwrap();
    cluster.start_node(other).await;
    cluster.equal_digests().await;
    touch(&client, "a").await.unwrap();
    client.close().await;
    cluster.stop().await;
}

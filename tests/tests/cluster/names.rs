//! Tests the component lifecycle: updating, rolling back and removing aliases, and pinning hashes.

use aspen_client::{Client, Error, ErrorKind, ProfileId, Refusal, Val};
use aspen_core::ids::ComponentHash;
use aspen_node::Timing;
use aspen_protocol::ErrorReply;
use aspen_tests::cluster::Cluster;
use aspen_tests::guests::component;
use bytes::Bytes;

/// The bank component with a custom section appended to change its hash.
fn bank(version: u8) -> Bytes {
    let mut bytes = component("bank").to_vec();
    // Append a custom section (ID 0): size, name length, name and content.
    bytes.extend([0, 3, 1, b'v', version]);
    bytes.into()
}

async fn touch(client: &Client, component: &str) -> Result<(), Error> {
    client.call(component, "touch", "k", &[]).await.map(|_| ())
}

fn is_unknown(result: Result<(), Error>) -> bool {
    result.as_ref().is_err_and(|error| matches!(error.refusal(), Some(Refusal::ComponentUnknown)))
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_alias_rollback_and_removal_survive_a_restart() {
    let mut cluster = Cluster::with_shards(3, 2, Timing::default()).await;
    let client = cluster.client().await;
    let mut hashes = vec![];
    for version in 1..=2 {
        hashes.push(client.functions().upload("bank", bank(version)).await.unwrap());
    }
    let [first, second] = [hashes[0], hashes[1]];
    let pinned = |hash: ComponentHash| format!("sha256:{hash}");
    client.functions().set_alias("bank", first).await.unwrap();
    client.functions().set_alias("old-bank", second).await.unwrap();
    for node in 0..3 {
        cluster.stop_node(node).await;
        cluster.start_node(node).await;
    }
    let history = client.functions().history("bank").await.unwrap().history;
    let components: Vec<_> = history.iter().map(|target| target.component).collect();
    assert_eq!(components, [first, second, first]);
    assert!(history.is_sorted_by_key(|target| target.time));
    for name in ["bank", "old-bank", &pinned(first), &pinned(second)] {
        touch(&client, name).await.unwrap();
    }
    let listed = client.functions().list().await.unwrap();
    let listed: Vec<_> = listed.iter().map(|it| (it.name.as_str(), it.component)).collect();
    assert_eq!(listed, [("bank", first), ("old-bank", second)]);
    assert_eq!(client.functions().describe(&pinned(second)).await.unwrap().component, second);

    assert!(client.functions().remove_alias("bank").await.unwrap());
    assert!(!client.functions().remove_alias("bank").await.unwrap());
    assert!(is_unknown(touch(&client, "bank").await));
    assert!(is_unknown(touch(&client, &pinned(first)).await), "it is compiled, but gone");
    touch(&client, &pinned(second)).await.unwrap();
    let gone = client.functions().history("bank").await.unwrap_err();
    assert!(gone.kind() == ErrorKind::NotFound, "{gone}");
    let gone = client.functions().set_alias("bank", first).await.unwrap_err();
    let Some(Refusal::ComponentUnknown) = gone.refusal().cloned() else { panic!("{gone}") };
    // A removed component can be uploaded again. Replicas agree on the result whether or not they
    // had already compiled it.
    client.functions().upload("bank", bank(1)).await.unwrap();
    touch(&client, &pinned(first)).await.unwrap();
    client.close().await;
    cluster.stop().await;
}

/// A component whose `which` returns `number`.
fn which(number: u64) -> Bytes {
    let text = format!(
        r#"(component
            (core module $m (func (export "which") (result i64) (i64.const {number})))
            (core instance $i (instantiate $m))
            (func (export "which") (result u64) (canon lift (core func $i "which"))))"#
    );
    wat::parse_str(text).unwrap().into()
}

/// Returns which of 200 tags are routed to the second version.
async fn places(client: &Client) -> Vec<bool> {
    let mut places = vec![];
    for n in 0..200 {
        let reply = client.call("it", "which", format!("{{t{n}}}/a"), &[]).await.unwrap();
        places.push(reply.value == Some(Val::U64(2)));
    }
    places
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_canary_gets_its_share_of_tags_and_the_same_ones_after_a_restart() {
    let mut cluster = Cluster::with_shards(3, 2, Timing::default()).await;
    let client = cluster.client().await;
    let first = client.functions().upload("it", which(1)).await.unwrap();
    let second = client.functions().upload("it-next", which(2)).await.unwrap();
    client.functions().canary("it", Some((second, 25))).await.unwrap();
    let places_before = places(&client).await;
    let share = places_before.iter().filter(|is_second| **is_second).count();
    assert!((25..=75).contains(&share), "{share} of 200");
    for node in 0..3 {
        cluster.stop_node(node).await;
        cluster.start_node(node).await;
    }
    assert_eq!(places(&client).await, places_before);
    let listed = client.functions().list().await.unwrap();
    assert_eq!((listed[0].component, listed[0].canary), (first, Some((second, 25))));
    // After the alias is removed, the canary still references the component.
    client.functions().remove_alias("it-next").await.unwrap();
    client.functions().canary("it", Some((second, 100))).await.unwrap();
    assert!(places(&client).await.iter().all(|is_second| *is_second));
    client.functions().set_alias("it", second).await.unwrap();
    let alias = client.functions().history("it").await.unwrap();
    assert_eq!((alias.current().component, alias.canary), (second, None));
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_concurrent_deployments_agree_on_every_shard() {
    let cluster = Cluster::with_shards(1, 8, Timing::default()).await;
    let client = cluster.client().await;
    let functions = client.functions();
    let first = functions.upload("one", which(1)).await.unwrap();
    let second = functions.upload("two", which(2)).await.unwrap();
    let deploy = |hash| functions.set_alias("it", hash);
    for round in 0..20 {
        let other = async {
            match round % 2 {
                0 => deploy(second).await,
                _ => functions.upload("it", which(2)).await.map(drop),
            }
        };
        futures::try_join!(deploy(first), other).unwrap();
        let is_second = functions.history("it").await.unwrap().current().component == second;
        let places = places(&client).await;
        assert!(places.iter().all(|it| *it == is_second), "{places:?}");
    }
    for _ in 0..10 {
        futures::try_join!(deploy(first), functions.remove_alias("it")).unwrap();
        let exists = functions.history("it").await.is_ok();
        for tag in 0..40 {
            let reply = client.call("it", "which", format!("{{t{tag}}}/a"), &[]).await;
            assert_eq!(reply.is_ok(), exists, "{reply:?}");
        }
    }
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_profile_switch_requires_support_on_every_node() {
    let cluster = Cluster::with_shards(3, 2, Timing::default()).await;
    let client = cluster.client().await;
    client.put("k", "v").await.unwrap();
    let profiles = client.admin().profiles().await.unwrap();
    let (first, unknown) = (ProfileId::FIRST, ProfileId::new(ProfileId::FIRST.get() + 1));
    assert_eq!((profiles.present, profiles.newest), (vec![first], Some(first)));
    assert_eq!(profiles.of_nodes.len(), 3);
    client.admin().switch_profile(first).await.unwrap();
    let refused = client.admin().switch_profile(unknown).await.unwrap_err();
    assert!(
        matches!(refused.reply(), Some(ErrorReply::Invalid { reason })
            if reason.contains(&format!("cannot run {unknown}; upgrade that node"))),
        "{refused}"
    );
    assert_eq!(client.admin().profiles().await.unwrap().present, [first]);
    client.close().await;
    cluster.stop().await;
}

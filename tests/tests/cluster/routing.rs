//! Tests declared routing: validation, enforcement, and clients with stale declarations.

use aspen_client::tables::Allow;
use aspen_client::{Client, ErrorKind, GuestFault, Invocation, ReadAt, Refusal, Retention, Val};
use aspen_core::function::ROUTING_SECTION;
use aspen_functions::check;
use aspen_node::Timing;
use aspen_tables::component::append_section;
use aspen_tests::cluster::Cluster;
use aspen_tests::guests::component;
use aspen_tests::typed::bank::Bank;

use crate::cluster::access::{app, role};

/// The bank component with these declarations.
fn bank(lines: &str) -> Vec<u8> {
    let mut bytes = aspen_tests::guests::undeclared("bank");
    append_section(&mut bytes, ROUTING_SECTION, lines);
    bytes
}

/// Deploys a bank through a new client, so that other clients keep their cached declarations.
async fn deploy(cluster: &Cluster, lines: &str) {
    let allow = Allow { signatures: true, ..Allow::default() };
    cluster.client().await.functions().allowing(allow).upload("bank", bank(lines)).await.unwrap();
}

async fn add_user(client: &Client, directory: &str) -> Option<Val> {
    let user = ["name", "email", "city"].map(|field| (field.to_string(), "a@b".into()));
    let args = [directory.into(), Val::Record(user.into())];
    client.invoke("users", "add", &args).await.unwrap().value
}

#[test]
fn invalid_declaration_is_rejected() {
    for (lines, reason) in [
        ("close @read-only", "is not exported"),
        ("open @readonly", "a directive must be"),
        ("open @tag", "one of its parameters"),
        ("open @tag owner", "one of its parameters"),
        ("open @tag account.id", "field that does not exist"),
        ("open @tag account\nopen @tag cents", "more than one"),
        ("open @tag \"a}\"", "a literal @tag"),
        (&format!("open @tag \"{}\"", "a".repeat(2000)), "a literal @tag"),
    ] {
        let error = check(&bank(lines)).unwrap_err().to_string();
        assert!(error.contains(reason), "{lines}: {error}");
    }
}

#[test]
fn changing_or_removing_a_tag_is_a_breaking_change() {
    for (old, new, changes) in [
        ("", "open @tag account", 0),
        ("open @tag account", "open @tag account @cross-shard @read-only", 0),
        ("open @tag account", "open @tag cents", 1),
        ("open @cross-shard", "", 1),
    ] {
        let [old, new] = [old, new].map(|lines| check(&bank(lines)).unwrap());
        assert_eq!(new.breaking_changes(&old).len(), changes);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_declared_tag_reaches_the_rows_and_grants_no_permission() {
    let mut cluster = Cluster::with_replicas(4, 4, 3, Timing::default()).await;
    let admin = cluster.client().await;
    admin.functions().upload("users", component("users")).await.unwrap();
    for directory in ["a", "b", "{c", "d/e", "é", "7"] {
        assert_eq!(add_user(&admin, directory).await, Some(1u64.into()));
    }
    let args = |directory: &str| [directory.into(), 1u64.into()];
    for directory in ["", "a}", &"a".repeat(2000)] {
        let error = admin.invoke("users", "get", &args(directory)).await.unwrap_err();
        assert!(error.to_string().contains("directory is the tag of get"), "{error}");
    }
    let args = args("a");
    for error in [
        admin.call("users", "remove", "b", &args).await.unwrap_err(),
        admin.call_cross_shard("users", "remove", "b", &args).await.unwrap_err(),
        admin.query("users", "get", "b", &args, ReadAt::Latest).await.unwrap_err(),
    ] {
        assert!(matches!(error.refusal(), Some(Refusal::Misrouted { .. })), "{error}");
    }
    let user = admin.call("users", "get", "x/{a}", &args).await.unwrap().value;
    assert!(matches!(user, Some(Val::Option(Some(_)))));

    admin.admin().change_access(role(&["query:users"])).await.unwrap();
    let (client, _) = app(&cluster, &admin).await;
    for permission in ["query:users", "call:users:get", "query:users"] {
        admin.admin().change_access(role(&[permission])).await.unwrap();
        assert_eq!(client.invoke("users", "get", &args).await.unwrap().value, user);
        let denied = client.invoke("users", "remove", &args).await.unwrap_err();
        assert_eq!(denied.kind(), ErrorKind::PermissionDenied);
    }
    admin.admin().change_access(role(&["observe"])).await.unwrap();
    let revoked = client.invoke("users", "get", &args).await.unwrap_err();
    assert_eq!(revoked.kind(), ErrorKind::PermissionDenied);

    cluster.stop_node(cluster.leader().await).await;
    assert_eq!(add_user(&cluster.client().await, "later").await, Some(1u64.into()));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_client_follows_upgrades_canaries_and_rollbacks() {
    const FIRST: &str = "open @cross-shard @read-only\ntransfer @tag \"t\"\ntouch @tag \"a\"";
    const SECOND: &str = "open @cross-shard\ntransfer @tag from @cross-shard\ntouch @tag \"b\"";
    let cluster = Cluster::with_shards(1, 4, Timing::default()).await;
    let (client, admin) = (cluster.client().await, cluster.client().await);
    let typed = Bank::new(client.clone());
    deploy(&cluster, FIRST).await;
    let undeclared = typed.balance("ada").await.unwrap_err().to_string();
    assert!(undeclared.contains("does not declare its routing"), "{undeclared}");
    let args = ["ada".into(), 1u64.into()];
    let queried = client.invoke("bank", "open", &args).await.unwrap_err();
    let called = client.call_cross_shard("bank", "open", "k", &args).await.unwrap_err();
    assert_eq!([queried.fault(), called.fault()], [Some(&GuestFault::ReadOnly); 2]);
    let single = client.call("bank", "open", "account/ada", &args).await.unwrap_err();
    assert_eq!(single.fault(), Some(&GuestFault::ReadOnly));

    deploy(&cluster, SECOND).await;
    for account in ["ada", "{t}1", "{t}2"] {
        typed.open(account, 100).await.unwrap();
    }
    let once = Bank::new(client.with_idempotency_key("transfer-1").unwrap());
    for _ in 0..2 {
        assert_eq!(once.transfer("ada", "{t}1", 10).await.unwrap().to_balance, 110);
    }
    let touch = Invocation::new("bank", "touch", []);
    touch.dry_run(&client).await.unwrap().reply.unwrap();

    deploy(&cluster, FIRST).await;
    touch.query(&client, ReadAt::Latest).await.unwrap();
    assert_eq!(typed.transfer("{t}1", "{t}2", 10).await.unwrap().from_balance, 100);

    // The manifest still describes the first version.
    let second = check(&bank(SECOND)).unwrap().component;
    let allow = Allow { signatures: true, ..Allow::default() };
    admin.functions().allowing(allow).canary("bank", Some((second, 100))).await.unwrap();
    assert_eq!(typed.transfer("ada", "{t}1", 10).await.unwrap().from_balance, 80);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_read_only_cross_shard_function_works_without_the_change_log() {
    let cluster = Cluster::with_replicas(1, 2, 1, Timing::default()).await;
    let client = cluster.client().await;
    client.functions().upload("shop", component("shop")).await.unwrap();
    let once = client.with_idempotency_key("list").unwrap();
    let empty = once.invoke("shop", "products", &[]).await.unwrap().value;
    client.admin().set_retention(Retention::NONE).await.unwrap();
    client.invoke("shop", "restock", &["tea".into(), 1u32.into(), 1u32.into()]).await.unwrap();
    let products = client.invoke("shop", "products", &[]).await.unwrap().value;
    assert!(matches!(products, Some(Val::List(products)) if products.len() == 1));
    assert_eq!(once.invoke("shop", "products", &[]).await.unwrap().value, empty);
    cluster.stop().await;
}

#[test]
fn signature_with_too_many_name_bytes_is_rejected() {
    let with_uses = |uses| {
        let (case, types) = ("a".repeat(10_000), vec!["$e"; uses].join(" "));
        let params = "i32 ".repeat(uses);
        let text = format!(
            r#"(component
                (core module $m (func (export "f") (param {params})))
                (core instance $i (instantiate $m))
                (type $t (enum "{case}")) (export $e "e" (type $t))
                (func (export "f") (param "x" (tuple {types})) (canon lift (core func $i "f"))))"#
        );
        check(&wat::parse_str(text).unwrap()).map_err(|error| error.to_string())
    };
    with_uses(6).unwrap();
    assert!(with_uses(7).unwrap_err().contains("names in its types exceed"));
}

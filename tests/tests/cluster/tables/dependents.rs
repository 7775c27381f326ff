//! Deployments and what depends on them: other aliases, timers, key scopes and idempotency keys.

use std::time::Duration;

use aspen_client::ErrorKind::{FailedPrecondition, FunctionFault};
use aspen_client::tables::{Allow, Field, Type};
use aspen_client::{Client, FirstRun, Timer, TimerFilter, TimerState, Timestamp};
use aspen_tables::guest::Operation::{Insert, NextId};
use aspen_tests::tables::{ITEM, args, audit, component, edited_component, execute, row, schema};

use super::{assert_fails, set_quota, start, upload};
use crate::cluster::tenants::tenant;

const DAY_MS: u64 = 86_400_000;

/// Sets a daily timer that inserts a row.
async fn set_timer(client: &Client, alias: &str, after_ms: u64) -> Timestamp {
    let args = args(Insert, row(1, "red", None, 1));
    let first = FirstRun::After(after_ms);
    let every = Some(Duration::from_millis(DAY_MS));
    client.timers().set(alias, "{s1}/daily", "execute", &args, first, every).await.unwrap()
}

async fn wait_for_timer(client: &Client, failed: bool, is_wanted: fn(&Timer) -> bool) -> Timer {
    loop {
        let all = client.timers().list(TimerFilter { component: None, failed }, 1).await.unwrap();
        if let Some(timer) = all.into_iter().find(is_wanted) {
            return timer;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn discarding_a_field_needs_confirmation_and_names_its_users() {
    let (cluster, client) = start(&[], 0).await;
    let iban = Field::new("iban", Type::Option(Type::Tuple(vec![Type::String; 2]).into()));
    let [mut billing, mut unread] = [1, 2].map(|version| schema(version, &[]));
    billing.fields.push(iban.clone());
    unread.fields.push(iban);
    client.functions().upload("billing", component(&billing)).await.unwrap();
    let upload = |breaking, data_loss, schema| {
        let allow = Allow { breaking, data_loss, ..Allow::default() };
        client.functions().allowing(allow).upload(ITEM, component(&schema))
    };
    let mut shortened = unread.clone();
    shortened.previous.as_mut().unwrap().fields = billing.fields.clone();
    shortened.fields[5].ty = Type::Tuple(vec![Type::String]);
    for next in [schema(2, &[]), unread, shortened] {
        let text = "item.iban, which is also used by billing";
        assert_fails(upload(true, false, next).await, FailedPrecondition, text);
    }
    assert_fails(upload(false, true, schema(2, &[])).await, FailedPrecondition, "alias billing");
    client.functions().upload("billing", component(&schema(1, &[]))).await.unwrap();
    upload(true, true, schema(2, &[])).await.unwrap();

    // A timer of the outdated alias waits for its deployment, and does not skip its run.
    let due = set_timer(&client, "billing", 0).await;
    wait_for_timer(&client, true, |timer| timer.retrying_since.is_some()).await;
    client.functions().upload("billing", component(&schema(2, &[]))).await.unwrap();
    let timer = wait_for_timer(&client, false, |it| it.last.is_some() && !it.has_failed()).await;
    assert_eq!((timer.due, audit(&client).await.unwrap().len()), (due.after(DAY_MS), 1));
    cluster.stop().await;
}

#[tokio::test]
async fn changes_that_would_break_a_pending_timer_are_refused() {
    let (cluster, client) = start(&[], 0).await;
    let functions = client.functions().allowing(Allow { signatures: true, ..Allow::default() });
    let edited = |from, to| edited_component(&schema(1, &[]), from, to);
    let lacking = edited(r#""execute") (param "operation""#, r#""run") (param "operation""#);
    let earlier = functions.upload(ITEM, lacking).await.unwrap();
    functions.upload(ITEM, component(&schema(1, &[]))).await.unwrap();
    set_timer(&client, ITEM, DAY_MS).await;
    let before = functions.list().await.unwrap();
    let swapped =
        edited(r#""operation" u32) (param "input""#, r#""input" u32) (param "operation""#);
    for refused in [
        functions.upload(ITEM, swapped).await.map(drop),
        functions.upload(ITEM, edited(r#""operation" u32"#, r#""operation" s32"#)).await.map(drop),
        functions.set_alias(ITEM, earlier).await,
        functions.canary(ITEM, Some((earlier, 1))).await,
        functions.remove_alias(ITEM).await.map(drop),
    ] {
        assert_fails(refused, FailedPrecondition, "{s1}/daily of item");
    }
    assert_eq!(functions.list().await.unwrap(), before);
    // Functions without timers may change.
    functions.upload(ITEM, edited(r#""key" string"#, r#""name" string"#)).await.unwrap();
    upload(&client, &schema(2, &["by_color"])).await.unwrap();
    assert_eq!(functions.list().await.unwrap().len(), 1);
    cluster.stop().await;
}

#[tokio::test]
async fn timer_maintains_the_global_index_of_a_withdrawn_canary() {
    let (cluster, client) = start(&[], 0).await;
    let functions = client.functions();
    set_timer(&client, ITEM, DAY_MS).await;
    let next = functions.upload("next", component(&schema(1, &["by_code"]))).await.unwrap();
    functions.canary(ITEM, Some((next, 1))).await.unwrap();
    functions.canary(ITEM, None).await.unwrap();
    functions.remove_alias("next").await.unwrap();
    // The quota refuses the first runs, whether they are in apply or on a coordinator.
    set_quota(&client, "{s1}/*", Some(0)).await;
    for code in 0..4 {
        let args = args(aspen_tables::guest::Operation::Upsert, row(1, "red", Some(code), 1));
        let name = format!("{{s1}}/{code}");
        client.timers().set(ITEM, name, "execute", &args, FirstRun::After(0), None).await.unwrap();
    }
    let count = async |failed, wanted| {
        let filter = || TimerFilter { component: None, failed };
        while client.timers().list(filter(), 9).await.unwrap().len() != wanted {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    count(true, 4).await;
    set_quota(&client, "{s1}/*", None).await;
    count(false, 1).await;
    assert_eq!(audit(&client).await.unwrap().len(), 1);
    cluster.stop().await;
}

#[tokio::test]
async fn timer_is_retried_at_a_quota_and_never_reinterpreted() {
    let (cluster, client) = start(&[], 0).await;
    set_quota(&client, "{s1}/*", Some(0)).await;
    let due = set_timer(&client, ITEM, 0).await;
    wait_for_timer(&client, true, |timer| timer.runs > 1).await;
    assert!(client.timers().retry(ITEM, "{s1}/daily").await.unwrap());
    let metrics = client.admin().metrics().await.remove(0).1.unwrap();
    assert_eq!(metrics.activity.timers.failed, 1);

    let renamed = edited_component(&schema(1, &[]), r#""operation" u32"#, r#""other" u32"#);
    let allow = Allow { failing_timers: true, ..Allow::default() };
    client.functions().allowing(allow).upload(ITEM, renamed).await.unwrap();
    set_quota(&client, "{s1}/*", None).await;
    wait_for_timer(&client, true, |timer| timer.state == TimerState::Failed).await;
    assert_eq!(audit(&client).await.unwrap().len(), 0);

    upload(&client, &schema(1, &[])).await.unwrap();
    client.timers().retry(ITEM, "{s1}/daily").await.unwrap();
    let timer = wait_for_timer(&client, false, |it| it.last.is_some() && !it.has_failed()).await;
    assert_eq!((timer.due, audit(&client).await.unwrap().len()), (due.after(DAY_MS), 1));
    cluster.stop().await;
}

#[tokio::test]
async fn deployment_by_another_principal_keeps_the_key_scope() {
    let (cluster, admin) = start(&[], 4).await;
    let own = ["deploy:item", "call:item*", "read:@table/item/*", "write:@table/item/*"];
    let owner = tenant(&cluster, &admin, "owner", &own).await.client;
    let wider = tenant(&cluster, &admin, "wider", &["deploy:*", "read:*", "write:*"]).await.client;
    let outsider = tenant(&cluster, &admin, "outsider", &["deploy:other"]).await.client;
    upload(&owner, &schema(1, &["by_color"])).await.unwrap();
    let direct = edited_component(&schema(1, &[]), "itembroken", "itemfailed");
    let mut deployments = vec![(&admin, direct), (&admin, component(&schema(2, &[])))];
    deployments.extend([3, 4].map(|version| (&wider, component(&schema(version, &[])))));
    for (deployer, component) in deployments {
        deployer.functions().upload(ITEM, component).await.unwrap();
        let outside = owner.call(ITEM, "put", "secret", &["secret".into()]).await;
        assert_fails(outside, FunctionFault, "key scope");
        execute(&owner, 1, NextId, vec!["s1".into()]).await.unwrap();
    }
    let aliases = admin.functions().list().await.unwrap();
    assert!(aliases.iter().map(|alias| alias.name.as_str()).eq([ITEM]), "{aliases:?}");
    assert_eq!(outsider.tables().jobs().await.unwrap(), []);

    // A job protects the timers of other principals without naming them.
    let pinned = aspen_core::ids::ComponentHash::of(&component(&schema(4, &[])));
    set_timer(&admin, &aspen_core::ids::ComponentRef::Hash(pinned).to_string(), DAY_MS).await;
    let error = upload(&owner, &schema(5, &[])).await.unwrap_err().to_string();
    assert!(error.contains("pending timers") && !error.contains("daily"), "{error}");
    cluster.stop().await;
}

#[tokio::test]
async fn enabling_access_control_keeps_idempotency_keys() {
    let (cluster, admin) = start(&[], 0).await;
    let next = async |client: &Client, key| {
        execute(&client.with_idempotency_key(key).unwrap(), 1, NextId, vec!["s1".into()])
            .await
            .unwrap()
    };
    assert_eq!(next(&admin, "before").await, 1.into());
    let service = tenant(&cluster, &admin, "service", &["call:item"]).await.client;
    for (client, id) in [(&admin, 2), (&service, 3)] {
        assert_eq!(next(client, "before").await, 1.into());
        assert_eq!(next(client, "after").await, id.into());
    }
    cluster.stop().await;
}

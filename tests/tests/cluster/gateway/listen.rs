//! Live queries as notifications.

use aspen_client::{AccessChange, Name, Ticket};
use aspen_tests::guests::component;

use super::driver::Site;
use crate::cluster::tenants::tenant;

#[tokio::test]
async fn listener_receives_results_and_errors_between_transactions() {
    let site = Site::start().await;
    site.client.functions().upload("bank", component("bank")).await.unwrap();
    let mut listener = site.connect().await;
    let mut writer = site.connect().await;
    assert_eq!(listener.values("LISTEN news").await, "42601");
    assert_eq!(listener.query(r#"LISTEN "bank.balance('ada')""#).await, "C LISTEN|Z I");
    assert_eq!(
        listener.reply().await,
        r#"A bank.balance('ada') {"error":{"code":"P0001","message":"#.to_string()
            + r#""the function returned an error: no account ada","detail":"no account ada"}}"#
    );
    writer.query("CALL bank.open('ada', 5)").await;
    assert_eq!(listener.reply().await, r#"A bank.balance('ada') {"value":"5"}"#);

    let listen = "LISTEN a AS SELECT * FROM wire.total($1)";
    assert_eq!(listener.with_parameter(listen, 0, 0, b"a").await, "C LISTEN");
    assert_eq!(listener.reply().await, r#"A a {"value":"0"}"#);
    listener.query("BEGIN").await;
    writer.query("CALL wire.add('a', 1)").await;
    assert_eq!(listener.query("CALL wire.total('a')").await, "T total:20|D 1|C CALL|Z T");
    assert_eq!(listener.query("COMMIT").await, "C COMMIT|Z I");
    assert_eq!(listener.reply().await, r#"A a {"value":"1"}"#);

    listener.query("UNLISTEN a").await;
    writer.query("CALL wire.add('a', 1)").await;
    writer.query("CALL bank.open('ben', 5)").await;
    writer.query("CALL bank.transfer('ada', 'ben', 1)").await;
    assert_eq!(listener.reply().await, r#"A bank.balance('ada') {"value":"4"}"#);
}

#[tokio::test]
async fn slow_listener_skips_to_the_latest_result() {
    const CHANGES: usize = 100;
    let site = Site::start().await;
    let mut slow = site.connect().await;
    let mut prompt = site.connect().await;
    let mut writer = site.connect().await;
    for listener in [&mut slow, &mut prompt] {
        listener.query("LISTEN big AS SELECT * FROM wire.lines('a', 10, 50000)").await;
    }

    // Each result has 500 kB, so all of them are far more than a socket buffers.
    for total in 1..=CHANGES {
        writer.query("CALL wire.add('a', 1)").await;
        while !prompt.reply().await.ends_with(&format!(" {total}\"}}]}}")) {}
    }
    let mut delivered = 1;
    while !slow.reply().await.ends_with(&format!(" {CHANGES}\"}}]}}")) {
        delivered += 1;
    }
    assert!(delivered < CHANGES / 2, "{delivered} results were queued");
}

#[tokio::test]
async fn permissions_of_the_password_apply_until_it_is_revoked() {
    let site = Site::start().await;
    let reader = tenant(&site.cluster, &site.client, "reader", &["query:wire:total"]).await;
    let root: Ticket = site.cluster.ticket().parse().unwrap();
    let ticket = |secret| Ticket::new(root.cluster(), root.nodes().to_vec(), secret).unwrap();
    let password = ticket(Some(reader.secret)).to_string();

    // The administrator's client is already connected, and must not be used for another password.
    site.connect().await;
    let mut driver = site.login(&password).await.unwrap();
    assert_eq!(driver.values("SELECT wire.total('a')").await, "0");
    assert_eq!(driver.values("CALL wire.add('a', 1)").await, "42501");
    assert_eq!(driver.values(r#"LISTEN "wire.first_line('a')""#).await, "42501");
    assert_eq!(driver.values("SET ROLE admin").await, "22023");
    assert_eq!(driver.query(r#"LISTEN "wire.total('a')""#).await, "C LISTEN|Z I");
    assert_eq!(driver.reply().await, r#"A wire.total('a') {"value":"0"}"#);

    let other_cluster = Ticket::new(1, root.nodes().to_vec(), root.secret().cloned()).unwrap();
    let unknown = ticket(Some(aspen_client::Secret::generate()));
    for wrong in
        ["".into(), ticket(None).to_string(), other_cluster.to_string(), unknown.to_string()]
    {
        assert_eq!(site.login(&wrong).await.err().unwrap(), "F 28P01|closed");
    }

    let revoke = AccessChange::RemovePrincipal { principal: Name::new("reader").unwrap() };
    site.client.admin().change_access(revoke).await.unwrap();
    site.connect().await.query("CALL wire.add('a', 1)").await;
    assert!(driver.reply().await.contains(r#"{"error":{"code":"42501""#));
    assert_eq!(driver.reply().await, r#"A wire.total('a') {"ended":true}"#);
    assert_eq!(driver.values("SELECT wire.total('a')").await, "42501");
}

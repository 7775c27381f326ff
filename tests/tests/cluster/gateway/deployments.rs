//! Prepared statements while the component changes.

use aspen_client::tables::Allow;
use aspen_tests::guests::component;
use pgwire::messages::extendedquery::Sync;

use super::driver::{Site, bind, execute, messages, parse};

/// Returns a component with a name replaced by another of the same length.
fn renamed(guest: &str, old: &str, new: &str) -> Vec<u8> {
    let mut bytes = component(guest);
    for start in 0..bytes.len() - old.len() {
        if bytes[start..].starts_with(old.as_bytes()) {
            bytes[start..][..new.len()].copy_from_slice(new.as_bytes());
        }
    }
    bytes
}

#[tokio::test]
async fn statement_follows_a_deployment_or_reports_its_changed_result() {
    let site = Site::start().await;
    let functions =
        site.client.functions().allowing(Allow { signatures: true, ..Allow::default() });
    functions.upload("bank", component("bank")).await.unwrap();
    let mut driver = site.connect().await;
    driver.query("CALL bank.open('ada', 10)").await;
    driver.query("CALL bank.open('ben', 10)").await;
    let prepare = messages![
        parse("transfer", "CALL bank.transfer('ada', 'ben', 1)"),
        parse("balance", "SELECT bank.balance('ada')"),
        Sync::new()
    ];
    assert_eq!(driver.exchange(&prepare).await, "1|1|Z I");
    let transfer = messages![bind("transfer", &[]), execute(), Sync::new()];
    let balance = messages![bind("balance", &[]), execute(), Sync::new()];
    assert_eq!(driver.exchange(&transfer).await, "2|D 9,11|C CALL|Z I");

    // Whether the gateway learns of the change before or after the call, its error must be true.
    functions.upload("bank", renamed("bank", "to-balance", "to-capital")).await.unwrap();
    let left = match &*driver.exchange(&transfer).await {
        "2|E 0A000|Z I" => 9,
        "2|E 08007|Z I" => {
            assert_eq!(driver.error(b'D'), r#"{"from_balance":"8","to_capital":"12"}"#);
            8
        }
        other => panic!("{other}"),
    };
    assert_eq!(driver.exchange(&transfer).await, "2|E 0A000|Z I");
    assert_eq!(driver.error(b'R'), "RevalidateCachedQuery");
    assert_eq!(driver.exchange(&balance).await, format!("2|D {left}|C SELECT 1|Z I"));
    assert!(driver.query("CALL bank.transfer('ada', 'ben', 1)").await.contains("to_capital"));

    // A new function is usable at once, and a removed one is not.
    functions.upload("bank", component("wire")).await.unwrap();
    assert_eq!(driver.values("CALL bank.add('a', 1)").await, "1");
    assert_eq!(driver.exchange(&balance).await, "2|E 42883|Z I");
    functions.remove_alias("bank").await.unwrap();
    assert_eq!(driver.values("CALL bank.add('a', 1)").await, "42883");
}

#[tokio::test]
async fn repeat_has_null_for_a_field_that_is_newer_than_its_outcome() {
    let site = Site::start().await;
    let functions =
        site.client.functions().allowing(Allow { signatures: true, ..Allow::default() });
    functions.upload("bank", component("bank")).await.unwrap();
    let mut driver = site.connect().await;
    driver.query("CALL bank.open('ada', 10)").await;
    driver.query("CALL bank.open('ben', 10)").await;
    let keyed = "CALL bank.transfer('ada', 'ben', 1, idempotency_key => 'rent')";
    assert_eq!(driver.values(keyed).await, "9,11");

    functions.upload("bank", renamed("bank", "to-balance", "to-capital")).await.unwrap();
    // A call that does not fit makes the gateway fetch the new signatures.
    assert_eq!(driver.values("CALL bank.absent()").await, "42883");
    assert!(driver.query(keyed).await.contains("to_capital"));
    assert_eq!(driver.row, [Some("9".into()), None]);
    assert_eq!(driver.values("SELECT bank.balance('ada')").await, "9");
}

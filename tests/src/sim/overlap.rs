//! Calls on one account meet in a group that has no reservations.
//!
//! A coordinator does not read remote keys again for such a group, unless its members overlap.
//! Random workloads rarely reach this case: where calls overlap, their groups already reserve keys.

use std::time::Duration;

use aspen_client::{Client, Val};
use aspen_core::entry::Command;
use madsim::time::sleep;

use super::site::{Site, retry_until_ok};

/// Enough tags that the coordinator's node lacks a replica for some of them.
const TAGS: u64 = 8;
/// More groups than reserve their keys after contention.
const QUIET_GROUPS: usize = 6;
const CENTS: u64 = 1_000;

/// Runs the scenario on five nodes.
pub async fn overlap_in_a_group(site: &Site<'_>, client: &Client) {
    retry_until_ok(|| client.functions().upload("bank", site.components["bank"].clone())).await;
    let open = async |name: &str| call(client, "open", name, vec![]).await;
    let pay = async |from: &str, to: &str| call(client, "transfer", from, vec![to.into()]).await;
    open("{home}first").await;
    open("{home}shared").await;
    let proposals = &site.cluster.network.proposals;
    let delay = async || {
        proposals.hold(Some(|_, it| matches!(it, Command::Prepare(_))));
        sleep(Duration::from_millis(150)).await;
        proposals.hold(None);
    };
    for tag in 0..TAGS {
        let [x, y, z] = &["x", "y", "z"].map(|name| format!("{{{tag}}}{name}"));
        futures::join!(open(x), open(y), open(z));
        for _ in 0..QUIET_GROUPS {
            pay("{home}first", x).await;
            sleep(Duration::from_millis(20)).await;
        }
        // After a slow group, the next one waits for its predecessor and collects both calls.
        futures::join!(delay(), pay("{home}first", x));
        sleep(Duration::from_millis(20)).await;
        let both = async {
            sleep(Duration::from_millis(50)).await;
            futures::join!(pay("{home}shared", y), pay("{home}shared", z));
        };
        futures::join!(delay(), pay("{home}first", x), both);
    }
    let left = client.get("account/{home}shared").await.unwrap().unwrap().value;
    assert_eq!(left.as_bytes(), (CENTS - 2 * TAGS).to_le_bytes(), "bank: a debit is lost");
}

/// Opens an account with [`CENTS`], or transfers one cent from it.
async fn call(client: &Client, function: &str, account: &str, payee: Vec<Val>) {
    let amount = Val::U64(if payee.is_empty() { CENTS } else { 1 });
    let args = [vec![account.into()], payee, vec![amount]].concat();
    client.call("bank", function, format!("account/{account}"), &args).await.unwrap();
}

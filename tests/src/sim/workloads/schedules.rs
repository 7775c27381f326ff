//! Scheduled calls: one recurring and many one-time.

use std::time::Duration;

use aspen_client::{CallEndKind, Client, Error, ErrorKind, FirstRun, ScheduledCall, Val};
use madsim::time::{Instant, sleep};

use crate::sim::invariants::acknowledged::Tally;
use crate::sim::site::{RunningWorkload, Site, Worker, is_outage, retry_until_ok};

const TAG: &str = "{schedule}";
/// The initial balance, which is more than a run can transfer.
const CENTS: u64 = 1 << 40;
/// Timeout for the last scheduled call, allowing for clock jumps.
const RUN_WAIT: Duration = Duration::from_secs(60);

pub async fn prepare(client: &Client, site: &Site<'_>) {
    let component = &site.components["bank"];
    retry_until_ok(|| client.functions().upload("scheduled", component.clone())).await;
    for (name, cents) in [("source", CENTS), ("again", 0), ("once", 0)] {
        let args = [Val::String(account(name)), Val::U64(cents)];
        // An earlier attempt whose response was lost may have opened the account already.
        retry_until_ok(async || match client.call("scheduled", "open", TAG, &args).await {
            Err(error) if error.kind() == ErrorKind::FunctionError => Ok(()),
            other => other.map(|_| ()),
        })
        .await;
    }
    let every = Some(Duration::from_secs(1));
    retry_until_ok(async || {
        match client
            .functions()
            .schedule("again", transfer("again"), FirstRun::After(0), every)
            .await
        {
            Ok(_) => Ok(()),
            // An earlier attempt whose response was lost created the schedule. Recreating it would
            // reset its run count.
            Err(error) => match client.functions().schedules().await {
                Ok(all) if all.iter().any(|(name, _)| name.as_str() == "again") => Ok(()),
                _ => Err(error),
            },
        }
    })
    .await;
}

fn account(name: &str) -> String {
    format!("{TAG}/{name}")
}

/// A transfer of one cent.
fn transfer(to: &str) -> ScheduledCall {
    let args = [Val::String(account("source")), Val::String(account(to)), Val::U64(1)];
    ScheduledCall::new("scheduled", "transfer", TAG, &args).expect("the call is within all limits")
}

async fn cents(client: &Client, name: &str) -> Result<u64, Error> {
    let found = client.get(format!("account/{}", account(name))).await?;
    let found = found.expect("the account is open");
    Ok(u64::from_le_bytes(found.value.as_bytes().try_into().expect("8 bytes")))
}

pub fn start(site: &Site<'_>) -> RunningWorkload {
    let once = Tally::default();
    let work = |once: Tally| site.client(move |worker| work(worker, once));
    let clients = vec![work(once.clone()), work(once.clone())];
    let check = move |client: Client| -> aspen_net::BoxFuture<()> {
        Box::pin(async move {
            retry_until_ok(|| look(&client)).await;
            retry_until_ok(|| client.functions().unschedule("again", TAG)).await;
            // All one-time schedules run once entry time has advanced by a few seconds.
            let begun = Instant::now();
            while !retry_until_ok(|| client.functions().schedules()).await.is_empty() {
                assert!(begun.elapsed() < RUN_WAIT, "schedules: a due schedule did not run");
                sleep(Duration::from_millis(200)).await;
            }
            once.check("scheduled calls", retry_until_ok(|| cents(&client, "once")).await);
        })
    };
    RunningWorkload { clients, check: Box::new(check) }
}

/// Checks that the account reflects every run of the recurring call.
async fn look(client: &Client) -> Result<(), Error> {
    let before = runs(client).await?;
    let cents = cents(client, "again").await?;
    let after = runs(client).await?;
    assert!(
        before <= cents && cents <= after,
        "schedules: {cents} calls ran, but the count was {before} before and {after} after"
    );
    Ok(())
}

async fn runs(client: &Client) -> Result<u64, Error> {
    let all = client.functions().schedules().await?;
    let again = all.iter().find(|(name, _)| name.as_str() == "again");
    let (_, again) = again.expect("schedules: a recurring schedule disappeared");
    if let Some(last) = &again.last {
        assert_eq!(last.ended, Ok(CallEndKind::Returned), "schedules: a run failed");
        assert!(last.time < again.due, "schedules: the next run is not after the last one");
    }
    Ok(again.runs)
}

async fn work(worker: Worker, once: Tally) {
    for turn in 0.. {
        if !worker.continues().await {
            return;
        }
        if rand::random_range(0..4) == 0 {
            // Ignore failed reads, which do not indicate a violation.
            let _ = look(&worker.client).await;
            continue;
        }
        let name = format!("once-{}-{turn}", worker.number);
        let first = FirstRun::After(rand::random_range(0..3_000));
        once.sent();
        match worker.client.functions().schedule(&name, transfer("once"), first, None).await {
            Ok(due) => {
                once.acknowledged();
                worker.log(format_args!("{name} is due at {due}"));
            }
            Err(error) if is_outage(&error) => worker.log(format_args!("{name}: unknown")),
            Err(error) => panic!("schedules: a request had an unexpected result: {error}"),
        }
    }
}

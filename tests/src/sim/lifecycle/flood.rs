//! Under the space alarm, a client sends more of one kind of state than a disk's reserve holds.
//!
//! The cluster may accept or refuse it. `machines.rs` checks that no disk fills up.

use std::time::Duration;

use aspen_client::{Client, Error, FirstRun, KeyRange, ReadAt, Refusal, Val};
use futures::future::join_all;
use madsim::time::sleep;

use super::applications::PROBE;
use super::machines::DISK_BYTES;

/// The prefix of everything that a flood writes. It has one tag, and therefore one alarm.
pub const FLOOD: &str = "{flood}";

/// The key whose value a flood replaces, and the size of that value.
pub const PAGE: &str = "page/{flood}";
pub const PAGE_BYTES: usize = 50_000;

/// How much a flood tries to store: one and a half times the margin of the reserve.
const FLOOD_BYTES: usize = DISK_BYTES as usize / 4 * 3 / 2;

/// The size of a round of requests, and the pause after it. This is 4 MB per second.
const ROUND_BYTES: usize = 200_000;
const ROUND_PAUSE: Duration = Duration::from_millis(50);

/// The size of a timer's argument.
const ARGUMENT_BYTES: usize = 3_900;

#[derive(Clone, Copy, Debug)]
enum Growth {
    Keys,
    /// Replacing a value by one of the same size, which grows the change log.
    Changes,
    Timers,
    /// The results that are stored under idempotency keys.
    Outcomes,
    /// Deletes of long keys that do not exist, which only grow the Raft log.
    Deletes,
}

/// Sends rounds until one is refused altogether, or the alarm is cleared.
pub async fn flood(client: &Client, variant: u8) -> Result<(), Error> {
    let all = [Growth::Keys, Growth::Changes, Growth::Timers, Growth::Outcomes];
    let growth =
        if variant / 16 % 5 == 2 { Growth::Deletes } else { all[usize::from(variant) % all.len()] };
    let bytes = match growth {
        Growth::Timers => ARGUMENT_BYTES,
        // A change holds the old value and the new one.
        Growth::Changes => 2 * PAGE_BYTES,
        Growth::Keys | Growth::Outcomes | Growth::Deletes => PAGE_BYTES,
    };

    // An open view keeps the state's write-ahead log from being truncated.
    let _view = if variant / 8 % 2 == 1 {
        let view = client.snapshot(&[KeyRange::all()], ReadAt::Snapshot).await?;
        view.get(PAGE).await?;
        Some(view)
    } else {
        None
    };

    // The leaders learn of the alarm from their pings.
    sleep(Duration::from_secs(1)).await;
    for _ in 0..FLOOD_BYTES / ROUND_BYTES {
        if !is_alarmed(client).await {
            break;
        }
        let results = join_all((0..ROUND_BYTES / bytes).map(|_| grow(client, growth))).await;
        if results.iter().all(Result::is_err) {
            return results.into_iter().collect();
        }
        sleep(ROUND_PAUSE).await;
    }
    Ok(())
}

async fn is_alarmed(client: &Client) -> bool {
    let put = client.put(format!("{FLOOD}{}", rand::random::<u64>()), "").await;
    put.is_err_and(|error| matches!(error.refusal(), Some(Refusal::DiskFull { .. })))
}

async fn grow(client: &Client, growth: Growth) -> Result<(), Error> {
    let name = format!("{FLOOD}{}", rand::random::<u64>());
    let value = vec![rand::random::<u8>(); PAGE_BYTES];
    match growth {
        // A leader refuses a large write without proposing it, unless it also deletes.
        Growth::Keys => {
            client.transaction().put(&name, value).delete(FLOOD).commit().await.map(drop)
        }
        Growth::Changes => {
            client.transaction().put(PAGE, value).delete(FLOOD).commit().await.map(drop)
        }
        Growth::Timers => {
            let args = [Val::String("x".repeat(ARGUMENT_BYTES))];
            let first = FirstRun::After(3_600_000);
            client.timers().set(PROBE, &name, "disarm", &args, first, None).await.map(drop)
        }
        Growth::Deletes => {
            let mut transaction = client.transaction();
            for number in 0..PAGE_BYTES / 1_000 {
                transaction = transaction.delete(format!("{name}/{number:0950}"));
            }
            transaction.commit().await.map(drop)
        }
        Growth::Outcomes => {
            let client = client.with_idempotency_key_for(&name, Duration::from_secs(10))?;
            let value = &value;
            let once = client.transact_once(&name, |transaction| async move {
                transaction.delete(FLOOD);
                Ok(value.clone())
            });
            once.await.map(drop)
        }
    }
}

//! Consumers: change data capture with exactly-once processing, even across crashes.
//!
//! ```text
//! {consumer/mailer}cursor   position in the change log; advances atomically with the effects
//! {consumer/mailer}owner    exists while a worker is active; attached to a lease
//! ```
//!
//! Guarantees that the effects of each change are committed in order and exactly once. Every commit
//! checks that the cursor is unchanged, so one of two competing workers conflicts, regardless of
//! clocks. The lease only avoids wasted work. Out of scope: external side effects. If a worker
//! crashes between such an effect and its commit, the change is redelivered. Receivers can
//! deduplicate by shard and revision.
//!
//! ```no_run
//! # async fn example(client: aspen_client::Client) -> Result<(), aspen_client::ConsumerError> {
//! use aspen_client::{ConsumerOptions, KeyRange, TransactionOutcome};
//! let orders = KeyRange::prefix("order/");
//! let mut totals = client.consumer("totals", orders, ConsumerOptions::default())?;
//! loop {
//!     let set = totals.next().await?;
//!     let seen = client.get("orders").await?;
//!     let stored = seen.as_ref().map(|it| String::from_utf8_lossy(it.value.as_bytes()));
//!     let before: usize = stored.and_then(|it| it.parse().ok()).unwrap_or(0);
//!     let count = before + set.changes.len();
//!     let effects = client.transaction().read("orders", &seen).write("orders", count.to_string());
//!     let TransactionOutcome::Committed(_) = totals.commit(effects).await? else { continue };
//! }
//! # }
//! ```

mod paused;
mod progress;

use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::change::ChangeSet;
use aspen_core::ids::Version;
use aspen_core::key::{Key, KeyRange};
use aspen_core::protocol::{TokenError, WatchToken};
use aspen_core::transaction::OperationResult;
use snafu::{OptionExt, ensure};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::arguments::{to_key, to_name};
use crate::client::Client;
use crate::error::*;
use crate::leases::Lease;
use crate::transaction::{ClientTransaction, TransactionOutcome};
use crate::watch::{Watch, WatchFrom, WatchOptions};
use crate::writes::Commit;

pub use paused::PausedConsumer;
pub use progress::ConsumerProgress;

/// The key prefix of all consumers.
const TAG: &str = "{consumer/";

/// An idle cursor moves after this many takeover times, before the change log drops its position.
const QUIET_TAKEOVERS: u32 = 6;

/// The maximum time before an idle cursor is advanced.
const QUIET_MAX: Duration = Duration::from_secs(60);

/// The options of a consumer.
#[derive(Clone, Debug)]
pub struct ConsumerOptions {
    /// The start position of a new consumer. An existing consumer resumes from its cursor.
    pub from: WatchFrom,
    /// Include the previous record with each change.
    pub before: bool,
    /// The takeover delay after a worker stops without calling [`Consumer::close`].
    pub takeover: Duration,
}

impl Default for ConsumerOptions {
    /// Starts now, omits previous records, and takes over after 10 s.
    fn default() -> Self {
        Self { from: WatchFrom::Now, before: false, takeover: Duration::from_secs(10) }
    }
}

/// One worker of a consumer. Among workers with the same name, one receives changes while the
/// others stand by.
pub struct Consumer {
    client: Client,
    range: KeyRange,
    options: ConsumerOptions,
    cursor: Key,
    owner: Key,
    /// The lease of the last turn, which may outlive it.
    lease: Option<Lease>,
    turn: Option<Turn>,
}

/// A worker's period of ownership.
struct Turn {
    watch: Watch,
    /// The cursor's version, which changes when another worker takes over.
    version: Version,
    /// The cursor's position.
    place: WatchToken,
    /// When the cursor last moved.
    moved: Instant,
    reported: PendingChanges,
    kept_alive: JoinHandle<()>,
}

/// The state of the change sets delivered since the cursor last moved.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PendingChanges {
    /// There are none.
    Done,
    Open,
    /// Their effects conflicted.
    Refused,
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.kept_alive.abort();
    }
}

impl Client {
    /// Returns a worker for the consumer `name` on `range`. Naming rules are the same as for
    /// functions.
    pub fn consumer(
        &self,
        name: &str,
        range: impl Into<KeyRange>,
        options: ConsumerOptions,
    ) -> Result<Consumer, ConsumerError> {
        let key = |part| to_key(format!("{TAG}{name}}}{part}"));
        let (cursor, owner) = (key("cursor")?, key("owner")?);
        to_name(name)?;
        let (client, range) = (self.clone(), range.into());
        Ok(Consumer { client, range, options, cursor, owner, lease: None, turn: None })
    }
}

impl Consumer {
    /// Returns the next change set, waiting until this worker is active and a change is available.
    ///
    /// Can be retried after an error. If this worker loses ownership before committing, the change
    /// set is redelivered to the new owner.
    pub async fn next(&mut self) -> Result<ChangeSet, ConsumerError> {
        loop {
            let turn = match &mut self.turn {
                Some(turn) => turn,
                None => {
                    let turn = self.take_turn().await?;
                    self.turn.insert(turn)
                }
            };
            if turn.reported == PendingChanges::Refused {
                let from = WatchFrom::Token(turn.place.clone());
                turn.watch = watch(&self.client, &self.range, &self.options, from).await?;
                turn.reported = PendingChanges::Done;
            }
            // Counted from the last move, so that neither a cancelled call nor the commits of other
            // consumers restart the wait.
            let is_idle = turn.reported == PendingChanges::Done;
            let quiet = self.options.takeover.saturating_mul(QUIET_TAKEOVERS).min(QUIET_MAX);
            let quiet = if is_idle { quiet.saturating_sub(turn.moved.elapsed()) } else { quiet };
            match timeout(quiet, turn.watch.next()).await {
                Ok(Ok(set)) => {
                    if let Some(set) = without_consumers(set) {
                        turn.reported = PendingChanges::Open;
                        return Ok(set);
                    }
                }
                Ok(Err(error)) => {
                    // The next call reads the cursor again, which an operator may have removed.
                    self.turn.take_if(|_| matches!(error, RequestError::Compacted { .. }));
                    return Err(error.into());
                }
                Err(_) if is_idle => {
                    self.commit(self.client.transaction()).await?;
                }
                Err(_) => {}
            }
        }
    }

    /// Atomically commits `effects` and acknowledges all change sets delivered so far.
    ///
    /// If the effects conflict, nothing is committed. Either commit different effects, or call
    /// [`Self::next`] to have the change sets redelivered.
    pub async fn commit(
        &mut self,
        effects: ClientTransaction,
    ) -> Result<TransactionOutcome, ConsumerError> {
        // Take the turn out, because the cursor's state is unknown after an error.
        let mut turn = self.turn.take().context(TakenOverSnafu)?;
        let place = turn.watch.token();
        let is_checked = !is_injected(Bug::UncheckedCursor);
        let effects = if is_checked { effects.read(&self.cursor, turn.version) } else { effects };
        let effects = match is_injected(Bug::CursorApart) {
            true => match effects.commit().await? {
                TransactionOutcome::Committed(_) => {
                    self.client.transaction().read(&self.cursor, turn.version)
                }
                conflict => return Ok(conflict),
            },
            false => effects,
        };
        let effects = effects.write(&self.cursor, place.to_string());
        let outcome = effects.commit().await?;
        match &outcome {
            TransactionOutcome::Committed(commit) => {
                (turn.version, turn.place) = (last_version(commit)?, place);
                (turn.moved, turn.reported) = (Instant::now(), PendingChanges::Done);
            }
            TransactionOutcome::Conflict { keys, .. } => {
                let is_taken = keys.iter().any(|conflict| conflict.key == self.cursor);
                ensure!(!is_taken, TakenOverSnafu);
                turn.reported = PendingChanges::Refused;
            }
        }
        self.turn = Some(turn);
        Ok(outcome)
    }

    /// Releases ownership so that another worker can take over immediately.
    pub async fn close(mut self) {
        self.end_turn().await;
    }

    async fn end_turn(&mut self) {
        self.turn = None;
        if let Some(lease) = self.lease.take() {
            // If this fails, the lease expires anyway.
            let _ = self.client.revoke_lease(lease).await;
        }
    }

    /// Waits until no other worker is active.
    async fn take_turn(&mut self) -> Result<Turn, ConsumerError> {
        self.end_turn().await;
        let owner = KeyRange::from(self.owner.as_bytes()..).up_to(&self.owner, false);
        loop {
            // Start watching before reading the owner, so that its release is not missed.
            let mut ends = self.client.watch(owner.clone(), WatchOptions::default()).await?;
            if let Some(turn) = self.try_turn().await? {
                return Ok(turn);
            }
            while ends.next().await?.changes.iter().any(|change| change.after.is_some()) {}
        }
    }

    /// Acquires ownership unless another worker holds it.
    async fn try_turn(&mut self) -> Result<Option<Turn>, ConsumerError> {
        while self.client.get(&self.owner).await?.is_none() {
            let seen = self.client.get(&self.cursor).await?;
            let from = match &seen {
                Some(cursor) => {
                    let place = place_of(cursor.value.as_bytes())?;
                    ensure!(place.cluster() == self.client.cluster_id(), PausedSnafu);
                    WatchFrom::Token(place)
                }
                None => self.options.from.clone(),
            };
            let watch = watch(&self.client, &self.range, &self.options, from).await?;
            let place = watch.token();
            ensure!(*watch.range() == self.range, OtherRangeSnafu { cursor: self.cursor.clone() });
            let takeover = self.options.takeover;
            let lease = self.client.grant_lease(&self.owner, takeover).await?;
            self.lease = Some(lease);
            let taken = self.client.transaction().read(&self.cursor, &seen).absent(&self.owner);
            let taken = taken.write_expiring(&self.owner, "", lease.into());
            let taken = taken.write(&self.cursor, place.to_string());
            if let TransactionOutcome::Committed(commit) = taken.commit().await? {
                let version = last_version(&commit)?;
                let kept_alive = tokio::spawn(keep_alive(self.client.clone(), lease, takeover / 3));
                return Ok(Some(Turn {
                    watch,
                    version,
                    place,
                    moved: Instant::now(),
                    reported: PendingChanges::Done,
                    kept_alive,
                }));
            }
            self.end_turn().await;
        }
        Ok(None)
    }
}

async fn watch(
    client: &Client,
    range: &KeyRange,
    options: &ConsumerOptions,
    from: WatchFrom,
) -> Result<Watch, RequestError> {
    let options = WatchOptions { from, before: options.before, keys_only: false };
    client.watch(range.clone(), options).await
}

async fn keep_alive(client: Client, lease: Lease, every: Duration) {
    loop {
        sleep(every).await;
        // If the lease has expired, the next commit detects any takeover.
        let _ = client.keep_alive(lease).await;
    }
}

fn place_of(cursor: &[u8]) -> Result<WatchToken, Invalid> {
    let text = std::str::from_utf8(cursor).map_err(|_| TokenError::Corrupt)?;
    Ok(text.parse()?)
}

/// Returns the version created by a transaction's last write.
fn last_version(commit: &Commit) -> Result<Version, RequestError> {
    match commit.results.last() {
        Some(OperationResult::Written { version }) => Ok(*version),
        _ => ProtocolSnafu.fail(),
    }
}

/// Filters out consumer keys. Otherwise two consumers would react to each other's cursors forever.
fn without_consumers(mut set: ChangeSet) -> Option<ChangeSet> {
    set.changes.retain(|change| !is_of_consumer(change.key.as_bytes()));
    (!set.changes.is_empty()).then_some(set)
}

fn is_of_consumer(key: &[u8]) -> bool {
    key.starts_with(TAG.as_bytes()) && (key.ends_with(b"}cursor") || key.ends_with(b"}owner"))
}

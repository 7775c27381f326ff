//! Consumers: programs that act on every change once, however often they are killed.
//!
//! ```text
//! {consumer/mailer}cursor   the place in the changes; a commit moves it together with the effects
//! {consumer/mailer}owner    there while a worker has its turn, on a lease
//! ```
//!
//! Promises that the effects which workers commit follow the changes, each once: every commit expects the cursor as
//! the worker left it, so of two workers one meets a conflict, whatever their clocks say. The lease only saves the
//! others the work. Leaves out effects outside of the store: a worker that is killed between such an effect and the
//! commit has the change told again. The shard and the revision of a change set name it, for a receiver that remembers.
//!
//! ```no_run
//! # async fn example(client: aspen_client::Client) -> Result<(), aspen_client::ConsumerError> {
//! use aspen_client::{ConsumerOptions, KeyRange, TransactionOutcome};
//! let mut totals = client.consumer("totals", KeyRange::prefix("order/"), ConsumerOptions::default())?;
//! loop {
//!     let set = totals.next().await?;
//!     let seen = client.get("orders").await?;
//!     let count = seen.as_ref().map_or(0, |_| 1) + set.changes.len();
//!     let effects = client.transaction().read("orders", &seen).write("orders", count.to_string());
//!     let TransactionOutcome::Committed(_) = totals.commit(effects).await? else { continue };
//! }
//! # }
//! ```

mod paused;
mod progress;

use std::time::Duration;

use aspen_core::change::ChangeSet;
use aspen_core::defect::{Defect, is_planted};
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

/// The beginning of the keys of all consumers.
const TAG: &str = "{consumer/";

/// An idle cursor moves after this many takeover times, before the change log drops its position.
const QUIET_TAKEOVERS: u32 = 6;

/// The longest time for which an idle cursor stays.
const QUIET_MAX: Duration = Duration::from_secs(60);

/// The options of a consumer.
#[derive(Clone, Debug)]
pub struct ConsumerOptions {
    /// The place at which a new consumer begins. One that has a cursor goes on there.
    pub from: WatchFrom,
    /// Tell the records before the changes too.
    pub before: bool,
    /// The time after which another worker takes over from one that stopped without [`Consumer::close`].
    pub takeover: Duration,
}

impl Default for ConsumerOptions {
    /// From now on, without records before; takes over after 10 s.
    fn default() -> Self {
        Self { from: WatchFrom::Now, before: false, takeover: Duration::from_secs(10) }
    }
}

/// One worker of a consumer. Workers with the same name take turns: one of them is told changes, the others wait.
pub struct Consumer {
    client: Client,
    range: KeyRange,
    options: ConsumerOptions,
    cursor: Key,
    owner: Key,
    /// The lease of the last turn: it may go on after the turn.
    lease: Option<Lease>,
    turn: Option<Turn>,
}

/// The turn of a worker.
struct Turn {
    watch: Watch,
    /// The version of the cursor. Another worker's turn begins with a new one.
    version: Version,
    /// The place that the cursor has.
    place: WatchToken,
    /// When the cursor last moved.
    moved: Instant,
    told: PendingChanges,
    kept_alive: JoinHandle<()>,
}

/// The state of the change sets that were told since the cursor moved.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PendingChanges {
    /// There are none.
    Done,
    Open,
    /// Their effects met a conflict.
    Refused,
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.kept_alive.abort();
    }
}

impl Client {
    /// Returns a worker of the consumer `name`, for the changes of `range`. The names are those of functions.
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
    /// Returns the next change set. Waits until it is this worker's turn, and for as long as nothing changes.
    ///
    /// After an error it can be called again. If the last one was not committed and the turn has ended meanwhile, the
    /// worker whose turn it is has it told again.
    pub async fn next(&mut self) -> Result<ChangeSet, ConsumerError> {
        loop {
            let turn = match &mut self.turn {
                Some(turn) => turn,
                None => {
                    let turn = self.take_turn().await?;
                    self.turn.insert(turn)
                }
            };
            if turn.told == PendingChanges::Refused {
                let from = WatchFrom::Token(turn.place.clone());
                turn.watch = watch(&self.client, &self.range, &self.options, from).await?;
                turn.told = PendingChanges::Done;
            }
            // Counted from the last move, so that neither a cancelled call nor the commits of other
            // consumers restart the wait.
            let is_idle = turn.told == PendingChanges::Done;
            let quiet = self.options.takeover.saturating_mul(QUIET_TAKEOVERS).min(QUIET_MAX);
            let quiet = if is_idle { quiet.saturating_sub(turn.moved.elapsed()) } else { quiet };
            match timeout(quiet, turn.watch.next()).await {
                Ok(Ok(set)) => {
                    if let Some(set) = without_consumers(set) {
                        turn.told = PendingChanges::Open;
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

    /// Commits `effects`, and with them that every change set told so far is done. Several may be done at once.
    ///
    /// After a conflict of the effects nothing is done: commit others for the same change sets, or have them told again
    /// by [`Self::next`].
    pub async fn commit(
        &mut self,
        effects: ClientTransaction,
    ) -> Result<TransactionOutcome, ConsumerError> {
        // Taken, for after an error nobody knows what the cursor is.
        let mut turn = self.turn.take().context(TakenOverSnafu)?;
        let place = turn.watch.token();
        let is_checked = !is_planted(Defect::UncheckedCursor);
        let effects = if is_checked { effects.read(&self.cursor, turn.version) } else { effects };
        let effects = match is_planted(Defect::CursorApart) {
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
                (turn.moved, turn.told) = (Instant::now(), PendingChanges::Done);
            }
            TransactionOutcome::Conflict { keys, .. } => {
                let is_taken = keys.iter().any(|conflict| conflict.key == self.cursor);
                ensure!(!is_taken, TakenOverSnafu);
                turn.told = PendingChanges::Refused;
            }
        }
        self.turn = Some(turn);
        Ok(outcome)
    }

    /// Ends this worker's turn, so that another worker goes on at once.
    pub async fn close(mut self) {
        self.end_turn().await;
    }

    async fn end_turn(&mut self) {
        self.turn = None;
        if let Some(lease) = self.lease.take() {
            // Without an answer it ends by itself.
            let _ = self.client.revoke_lease(lease).await;
        }
    }

    /// Waits until no other worker has its turn.
    async fn take_turn(&mut self) -> Result<Turn, ConsumerError> {
        self.end_turn().await;
        let owner = KeyRange::from(self.owner.as_bytes()..).up_to(&self.owner, false);
        loop {
            // Begins before the owner is looked up, so the end of its turn is not missed.
            let mut ends = self.client.watch(owner.clone(), WatchOptions::default()).await?;
            if let Some(turn) = self.try_turn().await? {
                return Ok(turn);
            }
            while ends.next().await?.changes.iter().any(|change| change.after.is_some()) {}
        }
    }

    /// Takes the turn, unless another worker has it.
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
                    told: PendingChanges::Done,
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
        // If the lease has ended, a commit tells whether another worker took over.
        let _ = client.keep_alive(lease).await;
    }
}

fn place_of(cursor: &[u8]) -> Result<WatchToken, Invalid> {
    let text = std::str::from_utf8(cursor).map_err(|_| TokenError::Damaged)?;
    Ok(text.parse()?)
}

/// Returns the version that the last write of a transaction made.
fn last_version(commit: &Commit) -> Result<Version, RequestError> {
    match commit.results.last() {
        Some(OperationResult::Written { version }) => Ok(*version),
        _ => ProtocolSnafu.fail(),
    }
}

/// Leaves out the keys of consumers: two that were told each other's cursors would never rest.
fn without_consumers(mut set: ChangeSet) -> Option<ChangeSet> {
    set.changes.retain(|change| !is_of_consumer(change.key.as_bytes()));
    (!set.changes.is_empty()).then_some(set)
}

fn is_of_consumer(key: &[u8]) -> bool {
    key.starts_with(TAG.as_bytes()) && (key.ends_with(b"}cursor") || key.ends_with(b"}owner"))
}

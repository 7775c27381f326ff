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

mod paused;
mod progress;

use std::fmt;
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::change::ChangeSet;
use aspen_core::ids::Version;
use aspen_core::key::{CONSUMER_PREFIX, Key, KeyRange};
use aspen_core::transaction::OperationResult;
use aspen_protocol::{TokenError, WatchToken};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::arguments::{to_key, to_name};
use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::leases::Lease;
use crate::transaction::ClientTransaction;
use crate::watch::{Watch, WatchFrom, WatchOptions};
use crate::writes::Commit;

pub use aspen_core::key::is_consumer_key;
pub use paused::PausedConsumer;
pub use progress::ConsumerProgress;

/// The key prefix of all consumers.
const TAG: &str = CONSUMER_PREFIX;

/// Number of takeover timeouts after which an idle cursor is advanced, so that its position stays
/// within the retained part of the change log.
const IDLE_TAKEOVERS: u32 = 6;

/// The maximum time before an idle cursor is advanced.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// The options of a consumer.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ConsumerOptions {
    /// The start position of a new consumer. An existing consumer resumes from its cursor.
    pub from: WatchFrom,
    /// Include the previous record with each change.
    pub before: bool,
    /// How long other workers wait before taking over from a worker that stopped without calling
    /// [`Consumer::close`].
    pub takeover_timeout: Duration,
}

impl Default for ConsumerOptions {
    /// By default, a consumer starts at the current position, omits previous records, and has a
    /// takeover timeout of 10 s.
    fn default() -> Self {
        Self { from: WatchFrom::Now, before: false, takeover_timeout: Duration::from_secs(10) }
    }
}

impl ConsumerOptions {
    /// Sets [`from`](field@Self::from).
    #[must_use]
    pub fn from(self, from: WatchFrom) -> Self {
        Self { from, ..self }
    }

    /// Sets [`before`](field@Self::before).
    #[must_use]
    pub fn before(self, before: bool) -> Self {
        Self { before, ..self }
    }

    /// Sets [`takeover_timeout`](field@Self::takeover_timeout).
    #[must_use]
    pub fn takeover_timeout(self, takeover_timeout: Duration) -> Self {
        Self { takeover_timeout, ..self }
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
    /// The lease from this worker's most recent period as owner. It may still be live after
    /// ownership ends.
    lease: Option<Lease>,
    ownership: Option<Ownership>,
}

/// A worker's period of ownership.
struct Ownership {
    watch: Watch,
    /// The cursor's version, which changes when another worker takes over.
    version: Version,
    /// The cursor's position.
    position: WatchToken,
    /// When the cursor last moved.
    moved: Instant,
    reported: PendingChanges,
    kept_alive: JoinHandle<()>,
}

/// The state of the change sets delivered since the cursor last moved.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PendingChanges {
    /// No change sets are pending.
    Done,
    Open,
    /// Committing the effects of the pending change sets failed with a conflict.
    Conflicted,
}

impl Drop for Ownership {
    fn drop(&mut self) {
        self.kept_alive.abort();
    }
}

impl Client {
    /// Returns a worker for the consumer `name` on `range`. Naming rules are the same as for
    /// functions.
    ///
    /// ```no_run
    /// # async fn example(client: aspen_client::Client) -> Result<(), aspen_client::Error> {
    /// use aspen_client::{ConsumerOptions, ErrorKind, KeyRange};
    /// let orders = KeyRange::prefix("order/");
    /// let mut totals = client.consumer("totals", orders, ConsumerOptions::default())?;
    /// loop {
    ///     let set = totals.recv().await?;
    ///     let seen = client.get("orders").await?;
    ///     let stored = seen.as_ref().map(|it| String::from_utf8_lossy(it.value.as_bytes()));
    ///     let before: usize = stored.and_then(|it| it.parse().ok()).unwrap_or(0);
    ///     let count = before + set.changes.len();
    ///     let effects = client.transaction().expect("orders", &seen);
    ///     match totals.commit(effects.put("orders", count.to_string())).await {
    ///         Err(error) if error.kind() != ErrorKind::Conflict => return Err(error),
    ///         _ => {} // After a conflict, the change set is redelivered.
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// `InvalidArgument` if the name is invalid.
    pub fn consumer(
        &self,
        name: &str,
        range: impl Into<KeyRange>,
        options: ConsumerOptions,
    ) -> Result<Consumer, Error> {
        let key = |part| to_key(format!("{TAG}{name}}}{part}"));
        let cursor = key("cursor")?;
        let owner = key("owner")?;
        to_name(name)?;
        let client = self.clone();
        let range = range.into();
        Ok(Consumer { client, range, options, cursor, owner, lease: None, ownership: None })
    }
}

impl Consumer {
    /// Returns the next change set, waiting until this worker is active and a change is available.
    ///
    /// The call can be retried after an error. If this worker loses ownership before committing,
    /// the change set is redelivered to the new owner.
    ///
    /// # Errors
    /// `FailedPrecondition` if the consumer is paused, was taken over or has a different range.
    /// `Compacted` if the requested history is no longer retained.
    pub async fn recv(&mut self) -> Result<ChangeSet, Error> {
        loop {
            let ownership = match &mut self.ownership {
                Some(ownership) => ownership,
                None => {
                    let ownership = self.acquire().await.map_err(Error::in_read)?;
                    self.ownership.insert(ownership)
                }
            };
            if ownership.reported == PendingChanges::Conflicted {
                let from = WatchFrom::Token(ownership.position.clone());
                ownership.watch = watch(&self.client, &self.range, &self.options, from).await?;
                ownership.reported = PendingChanges::Done;
            }
            // Measure idle time from when the cursor last advanced, so that canceled calls and
            // other consumers' commits do not reset the timer.
            let is_idle = ownership.reported == PendingChanges::Done;
            let quiet = self.options.takeover_timeout.saturating_mul(IDLE_TAKEOVERS).min(IDLE_MAX);
            let quiet =
                if is_idle { quiet.saturating_sub(ownership.moved.elapsed()) } else { quiet };
            match timeout(quiet, ownership.watch.recv()).await {
                Ok(Ok(set)) => {
                    if let Some(set) = without_consumers(set) {
                        ownership.reported = PendingChanges::Open;
                        return Ok(set);
                    }
                }
                Ok(Err(error)) => {
                    // The next call reads the cursor again, which an operator may have removed.
                    self.ownership.take_if(|_| error.kind() == ErrorKind::Compacted);
                    return Err(error);
                }
                Err(_) if is_idle => {
                    self.commit(self.client.transaction()).await.map_err(Error::in_read)?;
                }
                Err(_) => {}
            }
        }
    }

    /// Atomically commits `effects` and acknowledges all change sets delivered so far.
    ///
    /// If the effects conflict, nothing is committed. Either commit different effects, or call
    /// [`Self::recv`] to have the change sets redelivered.
    ///
    /// # Errors
    /// `Conflict` if the effects conflict, and `FailedPrecondition` if another worker has taken
    /// over. After `OutcomeUnknown`, [`Self::recv`] redelivers the changes only if the commit was
    /// not applied.
    pub async fn commit(&mut self, effects: ClientTransaction) -> Result<Commit, Error> {
        // Move the ownership out of `self`, because the cursor's state is unknown after an error.
        let mut ownership = self.ownership.take().ok_or_else(|| {
            Error::precondition(
                "cannot commit: no change set is pending; receive one before each commit or retry",
            )
        })?;
        let position = ownership.watch.token();
        let is_checked = !is_injected(Bug::UncheckedCursor);
        let effects =
            if is_checked { effects.expect(&self.cursor, ownership.version) } else { effects };
        let outcome = async {
            let mut effects = effects;
            if is_injected(Bug::NonAtomicCursor) {
                effects.commit().await?;
                effects = self.client.transaction().expect(&self.cursor, ownership.version);
            }
            effects.put(&self.cursor, position.to_string()).commit().await
        };
        let outcome = outcome.await;
        match &outcome {
            Ok(commit) => {
                (ownership.version, ownership.position) = (last_version(commit)?, position);
                (ownership.moved, ownership.reported) = (Instant::now(), PendingChanges::Done);
            }
            Err(error) if error.kind() != ErrorKind::Conflict => return outcome,
            Err(error) => {
                let is_taken = error.conflicts().iter().any(|conflict| conflict.key == self.cursor);
                if is_taken {
                    return Err(taken_over());
                }
                ownership.reported = PendingChanges::Conflicted;
            }
        }
        self.ownership = Some(ownership);
        outcome
    }

    /// Releases ownership so that another worker can take over immediately.
    pub async fn close(mut self) {
        self.release().await;
    }

    async fn release(&mut self) {
        self.ownership = None;
        if let Some(lease) = self.lease.take() {
            // If this fails, the lease expires anyway.
            let _ = self.client.leases().revoke(lease).await;
        }
    }

    /// Waits until no other worker is active.
    async fn acquire(&mut self) -> Result<Ownership, Error> {
        self.release().await;
        let owner = KeyRange::from(self.owner.as_bytes()..).up_to(&self.owner, false);
        loop {
            // Start watching before reading the owner, so that its release is not missed.
            let mut ends = self.client.watch(owner.clone(), WatchOptions::default()).await?;
            if let Some(ownership) = self.try_acquire().await? {
                return Ok(ownership);
            }
            while ends.recv().await?.changes.iter().any(|change| change.after.is_some()) {}
        }
    }

    /// Acquires ownership unless another worker holds it.
    async fn try_acquire(&mut self) -> Result<Option<Ownership>, Error> {
        while self.client.get(&self.owner).await?.is_none() {
            let seen = self.client.get(&self.cursor).await?;
            let from = match &seen {
                Some(cursor) => {
                    let position = parse_cursor(cursor.value.as_bytes())?;
                    if position.cluster() != self.client.cluster_id() {
                        return Err(Error::precondition(
                            "consumer is paused after a restore or an import; run \
                             `aspen cluster unpause`",
                        ));
                    }
                    WatchFrom::Token(position)
                }
                None => self.options.from.clone(),
            };
            let watch = watch(&self.client, &self.range, &self.options, from).await?;
            let position = watch.token();
            if *watch.range() != self.range {
                return Err(Error::precondition(format!(
                    "cursor {} belongs to a different range; delete it or rename the consumer",
                    self.cursor
                )));
            }
            let takeover = self.options.takeover_timeout;
            let lease = self.client.leases().grant_to_consumer(&self.owner, takeover).await?;
            self.lease = Some(lease);
            let taken =
                self.client.transaction().expect(&self.cursor, &seen).expect_absent(&self.owner);
            let taken = taken.put_expiring(&self.owner, "", lease.into());
            let taken = taken.put(&self.cursor, position.to_string());
            let taken = taken.commit().await;
            if !taken.as_ref().is_err_and(|error| error.kind() == ErrorKind::Conflict) {
                let version = last_version(&taken?)?;
                let kept_alive = tokio::spawn(keep_alive(self.client.clone(), lease, takeover / 3));
                return Ok(Some(Ownership {
                    watch,
                    version,
                    position,
                    moved: Instant::now(),
                    reported: PendingChanges::Done,
                    kept_alive,
                }));
            }
            self.release().await;
        }
        Ok(None)
    }
}

async fn watch(
    client: &Client,
    range: &KeyRange,
    options: &ConsumerOptions,
    from: WatchFrom,
) -> Result<Watch, Error> {
    let options = WatchOptions::default().from(from).before(options.before);
    client.watch(range.clone(), options).await
}

async fn keep_alive(client: Client, lease: Lease, every: Duration) {
    loop {
        sleep(every).await;
        // If the lease has expired, the next commit detects any takeover.
        let _ = client.leases().keep_alive(lease).await;
    }
}

fn parse_cursor(cursor: &[u8]) -> Result<WatchToken, Error> {
    let text = std::str::from_utf8(cursor).map_err(|_| TokenError::Corrupt)?;
    Ok(text.parse()?)
}

/// Returns the version created by a transaction's last write.
fn last_version(commit: &Commit) -> Result<Version, Error> {
    match commit.results.last() {
        Some(OperationResult::Written { version }) => Ok(*version),
        _ => Err(Error::bad_outcome()),
    }
}

/// Filters out changes to the keys in which consumers store their state. Otherwise two consumers
/// would react to each other's cursors forever.
fn without_consumers(mut set: ChangeSet) -> Option<ChangeSet> {
    set.changes.retain(|change| !is_consumer_key(change.key.as_bytes()));
    (!set.changes.is_empty()).then_some(set)
}

impl fmt::Debug for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consumer").field("cursor", &self.cursor).finish_non_exhaustive()
    }
}

fn taken_over() -> Error {
    Error::precondition(
        "another worker has taken over this consumer; uncommitted changes will be redelivered",
    )
}

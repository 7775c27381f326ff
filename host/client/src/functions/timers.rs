//! Timers: function calls that the cluster makes later, once or repeatedly.
//!
//! A timer is identified by a component and a name. Functions set timers in the same namespace.

use std::time::Duration;

use aspen_core::entry::{Command, Outcome};
use aspen_core::ids::{ShardId, Timestamp};
use aspen_core::key::Key;
use aspen_core::state::{FirstRun, NewTimer, Timer, TimerFilter, TimerId, TimerPage};
use aspen_core::val::Val;
use aspen_protocol::request;
use futures::stream::{self, Stream, StreamExt, TryStreamExt};

use crate::arguments::to_key;
use crate::client::Client;
use crate::client::layouts::Reroutes;
use crate::error::Error;
use crate::functions::calls::{to_call, to_component};
use crate::handles::Timers;

impl<'a> Timers<'a> {
    /// Sets a timer that calls `function` at `first`, and then at intervals of `every` (at least
    /// one second). Replaces the component's timer with this name. Returns the first due time.
    ///
    /// The name is also the call's routing key. `component` is an alias, resolved on each run, or
    /// `sha256:` and a hash. Each run takes effect exactly once, with this client as the caller.
    ///
    /// ```no_run
    /// # async fn example(client: aspen_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let (now, every) = (aspen_client::FirstRun::After(0), std::time::Duration::from_secs(60));
    /// let args = ["tea".into()];
    /// client.timers().set("shop", "{tea}/restock", "restock", &args, now, Some(every)).await?;
    /// client.timers().cancel("shop", "{tea}/restock").await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// `NotFound` if the component does not exist; `InvalidArgument` if the interval is out of
    /// range. A wrong function or argument makes the timer fail when it is due.
    pub async fn set(
        self,
        component: &str,
        name: impl AsRef<[u8]>,
        function: &str,
        args: &[Val],
        first: FirstRun,
        every: Option<Duration>,
    ) -> Result<Timestamp, Error> {
        let call = to_call(to_component(component)?, function, name, args, vec![])?;
        let every_ms = every.map(|every| u64::try_from(every.as_millis()).unwrap_or(u64::MAX));
        let name = call.key.clone();
        match self.propose(&name, &Command::SetTimer(NewTimer { call, first, every_ms })).await? {
            Outcome::TimerSet { due } => Ok(due),
            _ => Err(Error::bad_outcome()),
        }
    }

    /// Deletes a timer. Returns false if it does not exist.
    pub async fn cancel(self, component: &str, name: impl AsRef<[u8]>) -> Result<bool, Error> {
        let id = id_of(component, name)?;
        has_changed(self.propose(&id.name.clone(), &Command::CancelTimer(id)).await?)
    }

    /// Makes a failed timer fire again, with the rights of its author. Returns false if the timer
    /// does not exist or has not failed.
    pub async fn retry(self, component: &str, name: impl AsRef<[u8]>) -> Result<bool, Error> {
        let id = id_of(component, name)?;
        has_changed(self.propose(&id.name.clone(), &Command::RetryTimer(id)).await?)
    }

    /// Resumes the timers that a restore paused. Returns false if none were paused. Requires the
    /// `admin` permission.
    pub async fn unpause(self) -> Result<bool, Error> {
        let resumed = self.client.update_all_shards(|client, shard| async move {
            has_changed(client.must_propose(shard, &Command::Unpause).await?)
        });
        Ok(resumed.await?.contains(&true))
    }

    /// Returns the selected timers, shard by shard. Each page is read linearizably, and no timer is
    /// returned twice. Without a component, requires the `admin` or `backup` permission.
    pub fn scan(self, filter: TimerFilter) -> impl Stream<Item = Result<Timer, Error>> + 'a {
        let scan = TimerScan {
            origin: self.client.clone(),
            filter,
            position: Position::first(self.client),
            earlier: vec![],
        };
        let pages = stream::try_unfold(scan, |mut scan| async move {
            let Some(timers) = scan.next_page().await? else { return Ok::<_, Error>(None) };
            Ok(Some((stream::iter(timers).map(Ok::<Timer, Error>), scan)))
        });
        pages.try_flatten().boxed()
    }

    /// Returns the first `limit` timers of [`Self::scan`], sorted by component and name.
    pub async fn list(self, filter: TimerFilter, limit: usize) -> Result<Vec<Timer>, Error> {
        let mut timers: Vec<Timer> = self.scan(filter).take(limit).try_collect().await?;
        timers.sort_by_cached_key(Timer::id);
        Ok(timers)
    }

    /// Proposes a command on the shard of a timer's name.
    async fn propose(self, name: &Key, command: &Command) -> Result<Outcome, Error> {
        let propose = |client: Client| async move {
            client.must_propose(client.router().shard(name.as_bytes()), command).await
        };
        self.client.rerouting(propose).await
    }
}

/// A scan of the timers. After a reshard it starts again, and skips what it has already passed.
struct TimerScan {
    /// The client that opened the scan.
    origin: Client,
    filter: TimerFilter,
    position: Position,
    /// How far the scan had come under each earlier layout.
    earlier: Vec<Position>,
}

/// The position of a [`TimerScan`] under one layout.
struct Position {
    /// The client, pinned to that layout.
    client: Client,
    shard: ShardId,
    /// The last record that was read on `shard`.
    after: Option<Key>,
}

impl TimerScan {
    /// Returns the next timers, possibly none, or `None` at the end.
    async fn next_page(&mut self) -> Result<Option<Vec<Timer>>, Error> {
        let mut reroutes = Reroutes::default();
        let TimerPage { mut timers, next } = loop {
            let shard = self.position.shard;
            if !self.position.client.router().has(shard) {
                return Ok(None);
            }
            let after = self.position.after.clone();
            let request = request::Timers { shard, filter: self.filter.clone(), after };
            let page = self.position.client.send(shard, request).await;
            match page {
                Err(error) if reroutes.retries(&self.origin, &error) => {
                    let first = Position::first(&self.origin);
                    self.earlier.push(std::mem::replace(&mut self.position, first));
                }
                page => break page?,
            }
        };

        if next.is_none() {
            self.position.shard = ShardId::new(self.position.shard.get() + 1);
        }
        self.position.after = next;
        timers.retain(|timer| !self.earlier.iter().any(|position| position.has_passed(timer)));
        Ok(Some(timers))
    }
}

impl Position {
    fn first(origin: &Client) -> Position {
        Position { client: origin.pinned(), shard: ShardId::new(0), after: None }
    }

    fn has_passed(&self, timer: &Timer) -> bool {
        let Ok(key) = timer.id().key() else { return false };
        let shard = self.client.router().shard(key.as_bytes());
        shard < self.shard || (shard == self.shard && Some(key) <= self.after)
    }
}

fn id_of(component: &str, name: impl AsRef<[u8]>) -> Result<TimerId, Error> {
    Ok(TimerId { component: to_component(component)?, name: to_key(name)? })
}

fn has_changed(outcome: Outcome) -> Result<bool, Error> {
    match outcome {
        Outcome::TimerChanged { existed } => Ok(existed),
        _ => Err(Error::bad_outcome()),
    }
}

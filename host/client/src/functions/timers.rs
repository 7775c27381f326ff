//! Timers: function calls that the cluster makes later, once or repeatedly.
//!
//! A timer is identified by a component and a name. Functions set timers in the same namespace.

use std::time::Duration;

use aspen_core::entry::{Command, Outcome};
use aspen_core::ids::{ShardId, Timestamp};
use aspen_core::state::{FirstRun, NewTimer, Timer, TimerFilter, TimerId};
use aspen_core::val::Val;
use aspen_protocol::request;
use futures::stream::{self, Stream, StreamExt, TryStreamExt};

use crate::arguments::to_key;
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
        let shard = self.client.router().shard(call.key.as_bytes());
        let command = Command::SetTimer(NewTimer { call, first, every_ms });
        match self.client.must_propose(shard, &command).await? {
            Outcome::TimerSet { due } => Ok(due),
            _ => Err(Error::bad_outcome()),
        }
    }

    /// Deletes a timer. Returns false if it does not exist.
    pub async fn cancel(self, component: &str, name: impl AsRef<[u8]>) -> Result<bool, Error> {
        let (shard, id) = self.locate(component, name)?;
        self.change(shard, Command::CancelTimer(id)).await
    }

    /// Makes a failed timer fire again, with the rights of its author. Returns false if the timer
    /// does not exist or has not failed.
    pub async fn retry(self, component: &str, name: impl AsRef<[u8]>) -> Result<bool, Error> {
        let (shard, id) = self.locate(component, name)?;
        self.change(shard, Command::RetryTimer(id)).await
    }

    /// Resumes the timers that a restore paused. Returns false if none were paused. Requires the
    /// `admin` permission.
    pub async fn unpause(self) -> Result<bool, Error> {
        let resumed = self.client.update_all_shards(|shard| self.change(shard, Command::Unpause));
        Ok(resumed.await?.contains(&true))
    }

    /// Returns the selected timers, shard by shard. Each page is read linearizably. Without a
    /// component, requires the `admin` or `backup` permission.
    pub fn scan(self, filter: TimerFilter) -> impl Stream<Item = Result<Timer, Error>> + 'a {
        let pages = move |shard| {
            let first = request::Timers { shard, filter: filter.clone(), after: None };
            stream::try_unfold(Some(first), move |request| async move {
                let Some(request) = request else { return Ok::<_, Error>(None) };
                let filter = request.filter.clone();
                let page = self.client.send(shard, request).await?;
                let next = page.next.map(|it| request::Timers { shard, filter, after: Some(it) });
                Ok(Some((stream::iter(page.timers).map(Ok), next)))
            })
        };
        stream::iter(self.client.router().all()).flat_map(pages).try_flatten().boxed()
    }

    /// Returns the first `limit` timers of [`Self::scan`], sorted by component and name.
    pub async fn list(self, filter: TimerFilter, limit: usize) -> Result<Vec<Timer>, Error> {
        let mut timers: Vec<Timer> = self.scan(filter).take(limit).try_collect().await?;
        timers.sort_by_cached_key(Timer::id);
        Ok(timers)
    }

    fn locate(self, component: &str, name: impl AsRef<[u8]>) -> Result<(ShardId, TimerId), Error> {
        let id = TimerId { component: to_component(component)?, name: to_key(name)? };
        Ok((self.client.router().shard(id.name.as_bytes()), id))
    }

    async fn change(self, shard: ShardId, command: Command) -> Result<bool, Error> {
        match self.client.must_propose(shard, &command).await? {
            Outcome::TimerChanged { existed } => Ok(existed),
            _ => Err(Error::bad_outcome()),
        }
    }
}

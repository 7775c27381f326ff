//! Schedules: one-time or recurring function calls that the cluster runs automatically.

use std::collections::BTreeSet;
use std::time::Duration;

use aspen_core::entry::{Command, Outcome};
use aspen_core::function::Call;
use aspen_core::ids::{Name, Timestamp};
use aspen_core::state::{FirstRun, NewSchedule, Schedule};
use aspen_core::val::Val;
use aspen_protocol::request;

use crate::arguments::{to_key, to_name};
use crate::error::Error;
use crate::functions::calls::{to_call, to_component};
use crate::handles::Functions;

/// The call that a schedule makes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduledCall(Call);

impl ScheduledCall {
    /// Creates a call on the shard that owns `key`. `component` is an alias, resolved on each run,
    /// or `sha256:` and a hash.
    pub fn new(
        component: &str,
        function: &str,
        key: impl AsRef<[u8]>,
        args: &[Val],
    ) -> Result<Self, Error> {
        to_call(to_component(component)?, function, key, args, vec![]).map(Self)
    }
}

impl Functions<'_> {
    /// Schedules a call to run at `first` and then at intervals of `every` (at least one second),
    /// or only once if `every` is `None`. Replaces any schedule with that name on the key's shard.
    /// Returns the entry time of the first run.
    ///
    /// Each run is applied exactly once, in its own entry, with this client as the caller. Runs
    /// missed while the shard has no leader are coalesced into one. A run that aborts or faults
    /// writes nothing and does not cancel later runs. The function sees only its shard's keys.
    ///
    /// ```no_run
    /// # async fn example(client: aspen_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    /// use aspen_client::{FirstRun, ScheduledCall};
    /// let sweep = ScheduledCall::new("inventory", "restock", "stock", &[])?;
    /// let every = Duration::from_secs(60);
    /// client.functions().schedule("restock", sweep, FirstRun::After(0), Some(every)).await?;
    /// for (name, schedule) in client.functions().schedules().await? {
    ///     println!("{name}: {} runs, the next at {}", schedule.runs, schedule.due);
    /// }
    /// client.functions().unschedule("restock", "stock").await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// `NotFound` if the component does not exist; `InvalidArgument` if the interval is out of
    /// range.
    pub async fn schedule(
        self,
        name: &str,
        call: ScheduledCall,
        first: FirstRun,
        every: Option<Duration>,
    ) -> Result<Timestamp, Error> {
        let name = to_name(name)?;
        let every_ms = every.map(|every| u64::try_from(every.as_millis()).unwrap_or(u64::MAX));
        let shard = self.client.router().shard(call.0.key.as_bytes());
        let new = NewSchedule { name, call: call.0, first, every_ms };
        match self.client.must_propose(shard, &Command::Schedule(new)).await? {
            Outcome::Scheduled { due } => Ok(due),
            _ => Err(Error::bad_outcome()),
        }
    }

    /// Cancels a schedule on the shard that owns `key`. Returns false if it does not exist.
    pub async fn unschedule(self, name: &str, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        let name = to_name(name)?;
        let shard = self.client.router().shard(to_key(key)?.as_bytes());
        match self.client.must_propose(shard, &Command::Unschedule { name }).await? {
            Outcome::Unscheduled { existed } => Ok(existed),
            _ => Err(Error::bad_outcome()),
        }
    }

    /// Resumes the schedules paused by a restore and returns their names. Missed runs are
    /// coalesced.
    pub async fn unpause_schedules(self) -> Result<Vec<Name>, Error> {
        let mut paused = self.schedules().await?;
        paused.retain(|(_, schedule)| schedule.is_paused());
        let shards =
            paused.iter().map(|(_, it)| self.client.router().shard(it.call.key.as_bytes()));
        for (done, shard) in shards.collect::<BTreeSet<_>>().into_iter().enumerate() {
            let result = self.client.must_propose(shard, &Command::Unpause).await;
            result.map_err(|error| error.partial_if(done > 0))?;
        }
        Ok(paused.into_iter().map(|(name, _)| name).collect())
    }

    /// Returns all schedules, sorted by name. The read of each shard is linearizable.
    pub async fn schedules(self) -> Result<Vec<(Name, Schedule)>, Error> {
        let of_shard = async |shard| self.client.send(shard, request::Schedules { shard }).await;
        let found = self.client.read_all_shards(of_shard).await?;
        let mut all: Vec<(Name, Schedule)> = found.into_iter().flatten().collect();
        all.sort_by(|(one, _), (other, _)| one.cmp(other));
        Ok(all)
    }
}

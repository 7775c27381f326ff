//! Schedules: one-time or recurring function calls that the cluster runs automatically.
//!
//! ```no_run
//! # async fn example(client: aspen_client::Client) -> Result<(), Box<dyn std::error::Error>> {
//! use std::time::Duration;
//! use aspen_client::{FirstRun, ScheduledCall};
//! let sweep = ScheduledCall::new("inventory", "give-back", "stock", &[])?;
//! let every = Duration::from_secs(60);
//! client.schedule("give-back", sweep, FirstRun::After(0), Some(every)).await?;
//! for (name, schedule) in client.schedules().await? {
//!     println!("{name}: {} runs, the next at {}", schedule.runs, schedule.due);
//! }
//! client.unschedule("give-back", "stock").await?;
//! # Ok(()) }
//! ```

use std::collections::BTreeSet;
use std::time::Duration;

use aspen_core::function::Call;
use aspen_core::ids::{Name, Timestamp};
use aspen_core::protocol::{Command, Outcome, Request, Response};
use aspen_core::state::{FirstRun, NewSchedule, Schedule};
use aspen_core::val::Val;

use crate::arguments::{to_key, to_name};
use crate::client::Client;
use crate::error::*;
use crate::functions::calls::{to_call, to_component};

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
    ) -> Result<Self, Invalid> {
        to_call(to_component(component)?, function, key, args, vec![]).map(Self)
    }
}

impl Client {
    /// Schedules a call to run at `first` and then at intervals of `every` (at least one second),
    /// or only once if `every` is `None`. Replaces any schedule with that name on the key's shard.
    /// Returns the entry time of the first run.
    ///
    /// Each run is applied exactly once, in its own entry, with this client as the caller. Runs
    /// missed while the shard has no leader are coalesced into one. A run that aborts or faults
    /// writes nothing and does not cancel later runs. The function sees only its shard's keys.
    pub async fn schedule(
        &self,
        name: &str,
        call: ScheduledCall,
        first: FirstRun,
        every: Option<Duration>,
    ) -> Result<Timestamp, WriteError> {
        let name = to_name(name)?;
        let every_ms = every.map(|every| u64::try_from(every.as_millis()).unwrap_or(u64::MAX));
        let shard = self.router().shard(call.0.key.as_bytes());
        let new = NewSchedule { name, call: call.0, first, every_ms };
        match self.must_propose(shard, &Command::Schedule(new)).await? {
            Outcome::Scheduled { due } => Ok(due),
            _ => Err(RequestError::Protocol.into()),
        }
    }

    /// Cancels a schedule on the shard that owns `key`. Returns false if it does not exist.
    pub async fn unschedule(&self, name: &str, key: impl AsRef<[u8]>) -> Result<bool, WriteError> {
        let name = to_name(name)?;
        let shard = self.router().shard(to_key(key)?.as_bytes());
        match self.must_propose(shard, &Command::Unschedule { name }).await? {
            Outcome::Unscheduled { existed } => Ok(existed),
            _ => Err(RequestError::Protocol.into()),
        }
    }

    /// Resumes the schedules paused by a restore and returns their names. Missed runs are
    /// coalesced.
    pub async fn unpause_schedules(&self) -> Result<Vec<Name>, WriteError> {
        let mut paused = self.schedules().await?;
        paused.retain(|(_, schedule)| schedule.is_paused());
        let shards = paused.iter().map(|(_, it)| self.router().shard(it.call.key.as_bytes()));
        for shard in shards.collect::<BTreeSet<_>>() {
            self.must_propose(shard, &Command::Unpause).await?;
        }
        Ok(paused.into_iter().map(|(name, _)| name).collect())
    }

    /// Returns all schedules, sorted by name. Linearizable per shard.
    pub async fn schedules(&self) -> Result<Vec<(Name, Schedule)>, RequestError> {
        let of_shard = async |shard| match self.ask(shard, &Request::Schedules { shard }).await? {
            Response::Schedules(schedules) => Ok(schedules),
            _ => ProtocolSnafu.fail(),
        };
        let found = self.ask_all_shards(of_shard).await?;
        let mut all: Vec<(Name, Schedule)> = found.into_iter().flatten().collect();
        all.sort_by(|(one, _), (other, _)| one.cmp(other));
        Ok(all)
    }
}

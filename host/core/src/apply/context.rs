//! [`Context`]: the environment in which an entry is applied.

use crate::entry::Entry;
use crate::ids::{Caller, Fuel, Owner, ProfileId, ShardId, Timestamp};
use crate::key::Key;
use crate::placement::ShardRouter;
use crate::refusal::Refusal;
use crate::state::Header;
use crate::transaction::{Operation, Read, Transact, read_keys};

/// The shard, timestamp and settings used to apply an entry.
#[derive(Clone, Copy, Debug)]
pub struct Context {
    pub shard: ShardId,
    /// The layout in the shard's header.
    pub router: ShardRouter,
    /// The entry time at which the command is applied.
    pub time: Timestamp,
    /// A random number from the entry.
    pub seed: u64,
    /// The client that sent the request.
    pub caller: Caller,
    /// The owner of any resources that the entry allocates.
    pub owner: Owner,
    /// The settings with which functions run.
    pub profile: ProfileId,
    /// The fuel after which a call is preempted.
    pub quantum: Option<Fuel>,
    /// When the command was first proposed. Its writes wait only for earlier reservations.
    pub priority: Timestamp,
}

impl Context {
    /// Returns the context of an entry. The clock in `header` must be at the entry's time.
    pub fn new(shard: ShardId, header: &Header, entry: &Entry) -> Context {
        Context {
            shard,
            router: header.router,
            time: header.clock,
            seed: entry.seed,
            caller: entry.caller,
            owner: entry.owner(),
            profile: header.profile,
            quantum: entry.quantum,
            priority: entry.stamp,
        }
    }

    /// Returns `WrongShard` if the transaction touches another shard.
    pub(crate) fn check_transact(&self, transact: &Transact) -> Result<(), Refusal> {
        let keys = transact.operations().filter_map(Operation::key);
        self.check_reads(&transact.reads).and_then(|()| self.check_shard(keys))
    }

    /// Returns `WrongShard` if a read targets another shard. A range read that does not specify a
    /// shard is assumed to target this one.
    pub(crate) fn check_reads(&self, reads: &[Read]) -> Result<(), Refusal> {
        let foreign = reads.iter().find_map(|read| match read {
            Read::Range { shard, .. } => shard.filter(|shard| *shard != self.shard),
            Read::Key { .. } => None,
        });
        foreign.map_or_else(
            || self.check_shard(read_keys(reads)),
            |shard| Err(Refusal::WrongShard { shard }),
        )
    }

    /// Returns `WrongShard` if a key belongs to another shard.
    pub(crate) fn check_shard<'a>(
        &self,
        mut keys: impl Iterator<Item = &'a Key>,
    ) -> Result<(), Refusal> {
        if self.router.shards() == 1 {
            return Ok(());
        }
        let home = |key: &Key| self.router.shard(key.as_bytes());
        let foreign = keys.find_map(|key| Some(home(key)).filter(|shard| *shard != self.shard));
        foreign.map_or(Ok(()), |shard| Err(Refusal::WrongShard { shard }))
    }
}

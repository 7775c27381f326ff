//! Marks: a moment, and the changes up to it, so that a program knows when a watch has told them all.
//!
//! Promises that no change of the moment or before it is still to come once a watch has told the revisions of the mark.
//! A mark costs each shard an entry of its log, unless the shard has later entries anyway.

use aspen_core::defect::{Defect, is_planted};
use aspen_core::ids::{Revision, ShardId, Timestamp};
use aspen_core::key::KeyRange;
use aspen_core::protocol::{Request, Response};
use futures::future::try_join_all;

use crate::client::Client;
use crate::error::*;

/// A moment, and the changes of a range up to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mark {
    /// Commit time.
    pub time: Timestamp,
    /// The revision of each shard above which all changes are later.
    revisions: Vec<(ShardId, Revision)>,
}

impl Client {
    /// Returns a mark for a range: not before anything that was committed when this was called.
    pub async fn mark(&self, range: impl Into<KeyRange>) -> Result<Mark, RequestError> {
        let range = range.into();
        let shards = self.shards_of(&range);
        let time = async |shard| match self.ask(shard, &Request::Time { shard }).await? {
            Response::Time(time) => Ok(time),
            _ => ProtocolSnafu.fail(),
        };
        let times = try_join_all(shards.iter().copied().map(time)).await?;
        let time = times.into_iter().max().unwrap_or_default();
        let pass = async |shard| {
            let passed = Request::Passed { shard, range: range.clone(), time };
            match self.ask(shard, &passed).await? {
                Response::Passed { revision } => Ok((shard, revision)),
                _ => ProtocolSnafu.fail(),
            }
        };
        let revisions = try_join_all(shards.into_iter().map(pass)).await?;
        Ok(Mark { time, revisions })
    }
}

impl Mark {
    /// Returns the number of commits that the shards of the range have had.
    pub fn commits(&self) -> u64 {
        self.revisions.iter().map(|(_, revision)| revision.get()).sum()
    }

    /// Returns whether the mark needs no later revision of this shard than the one that was told.
    pub(super) fn is_reached(&self, shard: ShardId, told: Revision) -> bool {
        is_planted(Defect::MarkOvertakes)
            || self.revisions.iter().all(|(of, revision)| *of != shard || *revision <= told)
    }
}

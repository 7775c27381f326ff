//! Verification: comparing the whole state of all replicas of a shard, as of one log entry.
//!
//! Guarantees that all hashes are taken at the same entry, and that every replica in the placement
//! map is reported with a hash or an error. The shard remains available while each replica reads
//! its state once. Out of scope: repair, and corruption of the log, which has its own checksums.

use std::collections::BTreeMap;
use std::time::Duration;

use aspen_core::ids::{LogIndex, NodeId, ShardId};
use aspen_core::placement::Placement;
use aspen_core::state::{StateHash, Verification};
use aspen_core::sync::Mutex;
use aspen_net::{Backoff, PeerAddr};
use aspen_protocol::{ClusterInfo, request};
use futures::future::join_all;
use snafu::Snafu;
use tokio::time::{Instant, sleep};

use crate::error::Error;
use crate::handles::Admin;

/// Initial polling interval. It doubles up to [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// See [`PAUSE_MIN`].
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// The hashes of all replicas of a shard, as of one entry.
#[derive(Debug)]
pub struct ShardVerification {
    pub shard: ShardId,
    /// The entry at which the states were hashed.
    pub index: LogIndex,
    /// The result for each replica, identified by its node.
    pub replicas: Vec<ReplicaVerification>,
}

/// The hash of one replica.
#[derive(Debug)]
pub struct ReplicaVerification {
    /// The node that has the replica.
    pub node: NodeId,
    /// The node's address, in the form `hex@host:port`.
    pub address: String,
    /// The hash of the replica's entire state, or the reason that no hash is available.
    pub found: Result<StateHash, VerificationError>,
}

/// Why a replica has no hash.
#[derive(Debug, Snafu)]
pub enum VerificationError {
    /// The node did not respond.
    #[snafu(display("node is unreachable: {last}"))]
    NotReached {
        /// The failure of the last attempt.
        last: String,
    },
    /// The replica applied no entries within the client's timeout.
    #[snafu(display("replica is lagging; its last applied entry is {}", applied.get()))]
    Lags {
        /// The last entry that the replica has applied.
        applied: LogIndex,
    },
    /// The replica read no keys within the timeout, because its node is busy verifying other
    /// replicas.
    #[snafu(display("replica made no progress in {waited:?}"))]
    Stalled {
        /// The longest time that the client waits.
        waited: Duration,
    },
    /// The replica restarted, skipped the entry via a snapshot, or has since started two other
    /// verifications.
    #[snafu(display("replica restarted or installed a snapshot; run the verification again"))]
    Gone,
    /// The replica failed or found a corrupt row.
    #[snafu(display("replica failed: {reason}"))]
    ReplicaFailed {
        /// The node's error message.
        reason: String,
    },
}

/// Verification progress for a shard, summed over its replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerifyProgress {
    pub shard: ShardId,
    /// Number of keys read so far.
    pub keys: u64,
    /// Total number of keys, where known.
    pub of: u64,
}

impl ShardVerification {
    /// Returns the hash shared by a majority of replicas. The majority is calculated over all
    /// replicas, including those that reported no hash.
    pub fn majority(&self) -> Option<&StateHash> {
        let hashes = || self.replicas.iter().filter_map(|replica| replica.found.as_ref().ok());
        let count = |hash: &StateHash| hashes().filter(|other| *other == hash).count();
        hashes().find(|hash| count(hash) > self.replicas.len() / 2)
    }

    /// Returns the nodes whose hash differs from the majority's. If there is no majority and the
    /// hashes disagree, returns all nodes with a hash.
    pub fn differing(&self) -> Vec<NodeId> {
        let hashes = || {
            let hash =
                |replica: &ReplicaVerification| Some((replica.node, *replica.found.as_ref().ok()?));
            self.replicas.iter().filter_map(hash)
        };
        let majority = self.majority();
        let is_split = hashes().zip(hashes().skip(1)).any(|((_, one), (_, next))| one != next);
        let differs = |hash: &StateHash| is_split && majority != Some(hash);
        hashes().filter(|(_, hash)| differs(hash)).map(|(node, _)| node).collect()
    }

    /// Returns true if every replica has a hash, and all hashes are equal.
    pub fn is_equal(&self) -> bool {
        let has_hash = |replica: &ReplicaVerification| replica.found.is_ok();
        self.replicas.iter().all(has_hash) && self.differing().is_empty()
    }
}

impl Admin<'_> {
    /// Compares the replicas of every shard, one shard at a time.
    pub async fn verify(self) -> Result<Vec<ShardVerification>, Error> {
        let mut all = vec![];
        // The client may not have noticed a reshard yet.
        self.cluster().await?;
        for shard in self.client.router().all() {
            all.push(self.verify_shard(shard, |_| {}).await?);
        }
        Ok(all)
    }

    /// Compares one shard's replicas and reports progress. Has no overall timeout, but gives up on
    /// a replica that makes no progress within the client's timeout. Starts over if a replica moves
    /// in the meantime, unless it has already found different hashes.
    pub async fn verify_shard(
        self,
        shard: ShardId,
        report: impl Fn(VerifyProgress),
    ) -> Result<ShardVerification, Error> {
        loop {
            let index = self.client.send(shard, request::Verify { shard }).await?;
            let map = self.wait_for_placement(|_| true).await?;
            let verified = self.collect_hashes(shard, index, &map.placement, &report).await?;
            if !verified.differing().is_empty() || !self.has_moved(&verified, &map).await {
                return Ok(verified);
            }
        }
    }

    /// Returns true if a replica has a map in which the shard has moved since `used`. A node
    /// deletes its replica only after it has received such a map.
    async fn has_moved(self, verified: &ShardVerification, used: &ClusterInfo) -> bool {
        let link = self.client.link();
        let requests = verified.replicas.iter().map(async |replica| match replica.found {
            Err(VerificationError::NotReached { .. }) => None,
            _ => link.send_to_node(&replica.address.parse().ok()?, request::Cluster).await.ok(),
        });
        let moves = |map: &ClusterInfo| map.placement.replicas(verified.shard).map(|it| it.changes);
        let mut maps = join_all(requests).await.into_iter().flatten();
        let Some(newer) = maps.find(|map| moves(map) > moves(used)) else { return false };
        link.observe_epoch(newer.epoch);
        true
    }

    /// Waits for each replica in `placement` to hash its state as of `index`.
    async fn collect_hashes(
        self,
        shard: ShardId,
        index: LogIndex,
        placement: &Placement,
        report: impl Fn(VerifyProgress),
    ) -> Result<ShardVerification, Error> {
        let nodes = placement.replicas(shard).ok_or_else(Error::protocol)?.now.iter();
        let nodes = nodes.filter_map(|node| Some((*node, placement.address(*node)?)));
        let progress = Mutex::new(BTreeMap::new());
        let reported = |node: NodeId, keys: u64, of: u64| {
            let mut progress = progress.lock();
            progress.insert(node, (keys, of));
            let sum = progress.values().fold((0, 0), |sum, (keys, of)| (sum.0 + keys, sum.1 + of));
            report(VerifyProgress { shard, keys: sum.0, of: sum.1 });
        };
        let requests = nodes.map(async |(node, address)| {
            let found = match address.parse() {
                Ok(at) => {
                    self.verified(shard, index, &at, |keys, of| reported(node, keys, of)).await
                }
                Err(_) => NotReachedSnafu { last: "invalid node address" }.fail(),
            };
            ReplicaVerification { node, address: address.to_string(), found }
        });
        Ok(ShardVerification { shard, index, replicas: join_all(requests).await })
    }

    /// Polls a replica until it has computed its state hash. Retries once if the node does not
    /// respond.
    async fn verified(
        self,
        shard: ShardId,
        index: LogIndex,
        address: &PeerAddr,
        report: impl Fn(u64, u64),
    ) -> Result<StateHash, VerificationError> {
        let request = request::Verified { shard, index };
        let limit = self.client.link().timeout();
        let mut before = None;
        let mut since = Instant::now();
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let mut is_unresponsive = false;
        loop {
            let found = match self.client.link().send_to_node(address, request.clone()).await {
                Ok(found) => Some(found),

                Err(error) if is_unresponsive => return Err(not_reached(error)),
                Err(_) => None,
            };
            is_unresponsive = found.is_none();
            match found {
                Some(Verification::Done(hash)) => {
                    report(hash.keys, hash.keys);
                    return Ok(hash);
                }
                Some(Verification::Unknown) => return GoneSnafu.fail(),
                Some(Verification::Failed { reason }) => {
                    return ReplicaFailedSnafu { reason }.fail();
                }
                Some(Verification::Running { keys, of }) => report(keys, of),
                Some(Verification::Behind { .. }) | None => {}
            }
            if found.is_some() && found != before {
                (before, since) = (found, Instant::now());
            }
            if since.elapsed() >= limit {
                return match before {
                    Some(Verification::Behind { applied }) => LagsSnafu { applied }.fail(),
                    _ => StalledSnafu { waited: limit }.fail(),
                };
            }
            sleep(backoff.pause()).await;
        }
    }
}

fn not_reached(error: Error) -> VerificationError {
    VerificationError::NotReached { last: error.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `found` holds the first hash byte of each replica, or `None` if unreachable. The other
    /// arguments are the expected results.
    fn check(found: &[Option<u8>], majority: Option<u8>, differing: &[u64], is_equal: bool) {
        let replica = |(at, first): (usize, &Option<u8>)| ReplicaVerification {
            node: NodeId::new(at as u64 + 1),
            address: String::new(),
            found: match first {
                Some(first) => Ok(StateHash { hash: [*first; 32], keys: 1, bytes: 1 }),
                None => NotReachedSnafu { last: "down" }.fail(),
            },
        };
        let replicas = found.iter().enumerate().map(replica).collect();
        let verified =
            ShardVerification { shard: ShardId::new(0), index: LogIndex::new(1), replicas };
        assert_eq!(verified.majority().map(|hash| hash.hash[0]), majority, "{found:?}");
        let ids: Vec<u64> = verified.differing().iter().map(|node| node.get()).collect();
        assert_eq!(ids, differing, "{found:?}");
        assert_eq!(verified.is_equal(), is_equal, "{found:?}");
    }

    #[test]
    fn verify_reports_the_minority_or_all_replicas_if_there_is_no_majority() {
        check(&[Some(1)], Some(1), &[], true);
        check(&[Some(1), Some(1), Some(1)], Some(1), &[], true);
        check(&[Some(1), Some(2), Some(1)], Some(1), &[2], false);
        check(&[Some(1), Some(1), None], Some(1), &[], false);
        // If only one of three replicas reports a hash, the result is inconclusive, but two
        // different hashes prove divergence.
        check(&[Some(1), None, None], None, &[], false);
        check(&[Some(1), None, Some(2)], None, &[1, 3], false);
        check(&[Some(1), Some(2)], None, &[1, 2], false);
        check(&[Some(1), Some(2), Some(3)], None, &[1, 2, 3], false);
        check(&[Some(2), Some(1), Some(1), Some(1), Some(3)], Some(1), &[1, 5], false);
        check(&[None, None, None], None, &[], false);
    }
}

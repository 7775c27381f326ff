//! Replicas that applied the same entries have the same digest, and end up with identical rows.

use std::collections::BTreeMap;

use aspen_client::{Client, ReplicaVerification, VerificationError};
use aspen_core::digest::Digest;
use aspen_core::ids::{LogIndex, NodeId, ShardId};
use aspen_protocol::ReplicaStatus;

/// The first digest observed for each entry.
#[derive(Default)]
pub struct Replicas {
    digests: BTreeMap<(ShardId, LogIndex), Digest>,
    /// The digests of the deliberately divergent replica.
    others: BTreeMap<(ShardId, LogIndex), Digest>,
}

impl Replicas {
    /// Compares a replica with those seen before.
    pub fn look(&mut self, node: NodeId, status: &ReplicaStatus) {
        let ReplicaStatus { shard, applied, digest, failed, .. } = status;
        // Skip failed replicas: their state is either frozen or already known to be wrong.
        if failed.is_some() {
            return;
        }
        let first = *self.digests.entry((*shard, *applied)).or_insert(*digest);
        assert_eq!(
            first, *digest,
            "replicas: {node} diverged from another replica at {shard} {applied}"
        );
    }

    /// Records the digest of a deliberately divergent replica.
    pub fn note(&mut self, _node: NodeId, status: &ReplicaStatus) {
        self.others.insert((status.shard, status.applied), status.digest);
    }

    /// Returns where the deliberately divergent replica diverged: the last entry seen to match, and
    /// the first later entry seen to differ. (Installing a snapshot may have made it match again.)
    pub fn parted(&self, shard: ShardId) -> (LogIndex, Option<LogIndex>) {
        let (mut equal, mut first) = (LogIndex::default(), None);
        for ((of, index), digest) in &self.others {
            match self.digests.get(&(*of, *index)) {
                Some(other) if *of == shard && other == digest => (equal, first) = (*index, None),
                Some(_) if *of == shard => first = first.or(Some(*index)),
                _ => {}
            }
        }
        (equal, first)
    }
}

/// Maximum number of verification attempts per shard. Retries are needed because messages are still
/// being lost, a replica is skipped after two missed responses, and a lagging replica may skip the
/// verification entry by installing a snapshot.
const ASKED_MAX: usize = 10;

/// Asks every replica to read and hash its entire state.
///
/// # Panics
/// Panics if a replica has different or corrupt rows, or never responds.
pub async fn stored_alike(client: &Client, shards: u16) {
    for shard in (0..shards).map(ShardId::new) {
        let mut asked = 0;
        loop {
            asked += 1;
            let verified = client.admin().verify_shard(shard, |_| {}).await;
            let verified = verified.unwrap_or_else(|error| panic!("replicas: {error}"));
            if verified.is_equal() {
                break;
            }
            let may_deliver_later = |replica: &ReplicaVerification| {
                matches!(
                    replica.found,
                    Ok(_) | Err(VerificationError::NotReached { .. } | VerificationError::Gone)
                )
            };
            let is_asked_again =
                verified.replicas.iter().all(may_deliver_later) && asked < ASKED_MAX;
            let is_alike = verified.differing().is_empty() && is_asked_again;
            assert!(is_alike, "replicas: stored states differ: {verified:?}");
        }
    }
}

//! Compares a replica's digests with those of the other voters.
//!
//! ```text
//! entry      1 .. 63  64 .. 127  128 ..
//! n1         a        b          c
//! n2         a        b          c        two of the three voters have c at 128:
//! n3         a        b          x        n3 stops and reports where it diverged
//! ```
//!
//! Guarantees that a replica stops only when a quorum agrees on a different digest for an entry
//! that the replica has applied. Digests are chained, so a divergence is permanent and can be
//! detected at the latest common entry. Searching back to the last known match finds the entry at
//! which the divergence began. A lagging or restarted replica has fewer digests but never wrong
//! ones. If no quorum agrees (with two voters, or with unresponsive peers), the correct replica
//! cannot be identified, so the status shows a warning and service continues. Out of scope: the
//! marker file and repair (`aspen-store`).
//!
//! The same comparison confirms snapshots. A diverged replica must not send its state to a lagging,
//! new or recovering replica, because together they would outvote the correct replica. A snapshot
//! is therefore valid only once a quorum agrees on its digest. Until then, the log retains the
//! entries that others need.

use std::collections::BTreeMap;

use aspen_core::digest::Digest;
use aspen_core::ids::NodeId;
use aspen_store::Divergence;
use futures::future::join_all;

use crate::limits::DIGESTS_PER_REQUEST_MAX;
use crate::peer::{DigestReply, PeerReplica};
use crate::replica::digest_verdict::{Verdict, compare_digests};
use crate::replica::parts::Replica;

/// The results of one replica's comparisons so far.
///
/// Earlier digests are lost on restart. A divergence is still detected after a restart, but the
/// entry at which it began cannot be determined, so no local snapshot is trusted. The node's other
/// shards keep running.
#[derive(Default)]
pub struct DigestCheck {
    /// The last entry at which a quorum including this replica had the same digest.
    agreed: Option<u64>,
    /// The last entry at which all voters had the same digest. No comparison is needed until more
    /// entries are applied.
    settled: Option<u64>,
}

/// The entries to compare and the voters that responded.
struct Comparison {
    /// The latest entry applied by this replica and a quorum of peers, if enough peers respond.
    common: u64,
    /// The latest entry applied by a quorum including this replica, if enough peers respond.
    nearest: u64,
    peers: Vec<PeerDigests>,
}

/// A responding voter and its digests at the requested entries.
struct PeerDigests {
    id: NodeId,
    connection: PeerReplica,
    asked: Vec<u64>,
    digests: DigestReply,
}

impl DigestCheck {
    /// Runs one comparison and quarantines the replica if it has diverged.
    pub async fn run(&mut self, replica: &Replica) {
        if let Some(divergence) = self.compare(replica).await {
            replica.quarantine(divergence).await;
        }
    }

    /// Returns true if all voters had the same digest at the last locally applied entry.
    pub fn is_settled(&self, replica: &Replica) -> bool {
        let newest = replica.reader.digest_window().map(|(_, newest)| newest);
        newest.is_none() || newest == self.settled
    }

    /// Confirms the state up to the latest entry at which this replica and `needed` peers agree. If
    /// digests differ or too few peers respond, the state remains unconfirmed, and other replicas
    /// catch up from the previous snapshot and the log.
    fn confirm(&mut self, replica: &Replica, comparison: &Comparison, needed: usize) {
        let at = comparison.nearest;
        let Some(own) = own(replica, at) else { return };
        let equal = comparison.peers.iter().filter(|peer| peer.after(at) == Some(own)).count();
        if equal >= needed {
            self.agreed = self.agreed.max(Some(at));
            replica.reader.confirm(at);
        }
    }

    async fn compare(&mut self, replica: &Replica) -> Option<Divergence> {
        let (_, newest) = replica.reader.digest_window()?;
        let me = NodeId::new(*replica.raft.node_id());
        let members = replica.members();
        let (voters, needed, ours) = votes(me, &members);
        if voters == ours {
            // There are no peers to compare with.
            (self.agreed, self.settled) = (Some(newest), Some(newest));
            replica.reader.confirm(newest);
            return None;
        }
        let is_other_voter = |id: NodeId, votes: bool| votes && id != me;
        let asked = members.iter().filter(|(id, (_, votes))| is_other_voter(**id, *votes));
        let asked = asked.map(|(id, (address, _))| (*id, replica.net.peer(address))).collect();
        let comparison = exchange_digests(asked, newest, needed, needed - ours).await?;
        self.confirm(replica, &comparison, needed - ours);
        let Comparison { common: at, peers, .. } = comparison;
        let own = own(replica, at)?;
        let others: Vec<_> =
            peers.iter().filter_map(|peer| Some((peer.id, peer.after(at)?))).collect();
        if others.is_empty() {
            return None;
        }
        match compare_digests(own, ours, &others, needed) {
            Verdict::Equal => {
                let all = others.len() + ours == voters;
                self.settled = Some(at).filter(|_| at == newest && all);
                replica.warn(None);
                None
            }
            Verdict::Split { other, is_majority } => {
                replica.warn(Some(warning(at, own, other, is_majority, voters)));
                None
            }
            Verdict::Outvoted { theirs, others } => {
                let addresses = members.into_iter().filter(|(id, _)| *id != me);
                let mut found = Divergence {
                    index: at,
                    agreed: self.agreed.filter(|agreed| *agreed < at),
                    own,
                    theirs,
                    others: others as u64,
                    voters: voters as u64,
                    members: addresses.map(|(_, (address, _))| address).collect(),
                };
                if let Some(peer) = peers.iter().find(|peer| peer.after(at) == Some(theirs)) {
                    narrow(&mut found, replica, peer).await;
                }
                Some(found)
            }
        }
    }
}

/// Returns this replica's digest after an entry, if it is still in memory.
fn own(replica: &Replica, entry: u64) -> Option<Digest> {
    replica.reader.digests(&[entry]).first().copied().flatten()
}

/// Returns the voter count, the quorum size, and this replica's number of votes.
fn votes(me: NodeId, members: &BTreeMap<NodeId, (String, bool)>) -> (usize, usize, usize) {
    let voters = members.values().filter(|(_, votes)| *votes).count();
    let ours = members.get(&me).is_some_and(|(_, votes)| *votes);
    (voters, voters / 2 + 1, usize::from(ours))
}

/// Chooses the entries at which to compare digests: the latest that this replica has in common with
/// `many` peers, and the latest it has in common with `few` peers. `newest` is this replica's last
/// applied entry. Returns `None` if no peer responds.
async fn exchange_digests(
    asked: Vec<(NodeId, PeerReplica)>,
    newest: u64,
    many: usize,
    few: usize,
) -> Option<Comparison> {
    let peers = request_digests(asked, vec![newest]).await;
    let mut reach: Vec<u64> =
        peers.iter().filter_map(|peer| Some(peer.digests.window?.1)).collect();
    reach.sort_unstable_by(|a, b| b.cmp(a));
    let reached_by = |others: usize| {
        let last = reach.get(others.min(reach.len()).checked_sub(1)?)?;
        Some(newest.min(*last))
    };
    let common = reached_by(many)?;
    let nearest = reached_by(few)?;
    if common == newest {
        return Some(Comparison { common, nearest, peers });
    }
    let again = peers.into_iter().map(|peer| (peer.id, peer.connection)).collect();
    Some(Comparison { common, nearest, peers: request_digests(again, vec![common, nearest]).await })
}

fn warning(
    at: u64,
    own: Digest,
    (id, theirs): (NodeId, Digest),
    is_majority: bool,
    voters: usize,
) -> String {
    if is_majority {
        format!("{id} diverged: at entry {at} it has digest {theirs}, but a majority has {own}")
    } else {
        format!(
            "differs from {id} at entry {at}: this replica has digest {own}, but {id} has \
             {theirs}; no majority of {voters} voters agrees on one state"
        )
    }
}

impl PeerDigests {
    /// Returns the voter's digest at one of the requested entries.
    fn after(&self, entry: u64) -> Option<Digest> {
        let position = self.asked.iter().position(|asked| *asked == entry)?;
        self.digests.at.get(position).copied().flatten()
    }
}

/// Requests digests from all peers concurrently and returns the responses.
async fn request_digests(peers: Vec<(NodeId, PeerReplica)>, at: Vec<u64>) -> Vec<PeerDigests> {
    let asked = peers.into_iter().map(async |(id, connection)| {
        let digests = connection.digests(at.clone()).await?;
        Some(PeerDigests { id, connection, asked: at.clone(), digests })
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Narrows down the start of the divergence within the digests that both replicas retain. Each
/// round samples several entries, so three rounds cover all retained digests.
async fn narrow(found: &mut Divergence, replica: &Replica, peer: &PeerDigests) {
    loop {
        let kept = |window: Option<(u64, u64)>| window.map_or(u64::MAX, |(oldest, _)| oldest);
        let both = kept(replica.reader.digest_window()).max(kept(peer.digests.window));
        let from = found.agreed.map_or(0, |agreed| agreed + 1).max(both);
        let at = between(from, found.index);
        if at.is_empty() {
            return;
        }
        let Some(theirs) = peer.connection.digests(at.clone()).await else { return };
        let own = replica.reader.digests(&at);
        let pairs = at.into_iter().zip(own.into_iter().zip(theirs.at));
        let known = pairs.filter_map(|(index, (own, theirs))| Some((index, own?, theirs?)));
        let before = (found.index, found.agreed);
        for (index, own, theirs) in known {
            if own != theirs {
                (found.index, found.own, found.theirs) = (index, own, theirs);
                break;
            }
            found.agreed = Some(index);
        }
        if before == (found.index, found.agreed) {
            return;
        }
    }
}

/// Returns evenly spaced indexes in `from..to`, including the first and last.
fn between(from: u64, to: u64) -> Vec<u64> {
    let Some(span) = to.checked_sub(from).filter(|span| *span > 0) else { return vec![] };
    let count = span.min(DIGESTS_PER_REQUEST_MAX as u64);
    let last = (count - 1).max(1);
    (0..count).map(|n| from + (span - 1) * n / last).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_samples_both_ends_and_the_interior() {
        assert!(between(5, 5).is_empty() && between(9, 5).is_empty());
        assert_eq!(between(5, 6), [5]);
        assert_eq!(between(5, 9), [5, 6, 7, 8]);
        let wide = between(100, 65_636);
        assert_eq!(
            (wide.len(), wide[0], wide[DIGESTS_PER_REQUEST_MAX - 1]),
            (DIGESTS_PER_REQUEST_MAX, 100, 65_635)
        );
        assert!(wide.is_sorted_by(|a, b| a < b));
    }
}

//! Pins the names and order of all peer messages. The order defines the wire format.
//!
//! Append new variants at the end and list them in this file. Reordering variants breaks
//! compatibility between versions. Out of scope: types from other crates.

use aspen_tests::serialized::names;

use super::*;

#[test]
fn peer_message_variants_keep_their_order() {
    let check = |found: &[&str], wanted: &str| assert_eq!(found.join(" "), wanted);
    check(names::<Envelope>(), "cluster shard message");
    check(
        names::<PeerMessage>(),
        "Append AppendNext ConfirmLeader \
         Vote PreVote TransferLeader Snapshot SnapshotPart ReadIndex Digests Map Host \
         LeadCount Leader Compile Profiles Moved Clock Confirmed Access Protocol Reverted Ping \
         Dial",
    );
    check(names::<PeerError>(), "OtherCluster NoShard Malformed Stopped Promised NotMember");
    check(names::<LeaderRequest>(), "Propose Settle Read Members View Snapshot ChangedKeys");
    check(
        names::<LeaderReply>(),
        "Outcome Settled Read Members View NotLeader Unavailable Snapshot ChangedKeys",
    );
    check(names::<ViewStep>(), "Hold Pin Confirm Close Unlock Unpin");
    check(names::<ViewReply>(), "Done Locked Full Lost");
    check(names::<ComponentSource>(), "Compiled Bytes Parts");
    check(names::<CompileReply>(), "Ready Missing Uncompilable Busy");
    check(names::<SnapshotChunk>(), "vote meta bytes checksum offset data");
    check(names::<SnapshotProgress>(), "More Installed");
    check(names::<SnapshotPartRequest>(), "at_least checksum offset");
    check(names::<SnapshotPart>(), "meta bytes checksum data");
    check(names::<DigestReply>(), "window at");
    check(names::<PlacementMap>(), "epoch placement");
}

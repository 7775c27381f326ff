//! Switches a shard's profile, for when a new version of Aspen changes function costs or limits.
//!
//! Guarantees that the switch is proposed only after every member of the group confirms that it
//! supports the profile. A node without that support, because it was downgraded or joined later,
//! stops applying at that entry and reports an error (`core/apply`). Out of scope: when to switch.
//! The operator decides, and may want to downgrade before then.

use aspen_core::codec::decode;
use aspen_core::ids::{Caller, NodeId, ProfileId, ShardId};
use aspen_core::protocol::{Command, ErrorReply, Outcome, Response};
use futures::future::join_all;

use crate::context::{NodeContext, led_and_ready};

/// Switches `shard` to `profile`. Runs on the shard's leader.
pub async fn switch_profile(
    node: &NodeContext,
    shard: ShardId,
    profile: ProfileId,
) -> Result<Response, ErrorReply> {
    let home = led_and_ready(node, shard).await?;
    if home.reader.status().header.profile == profile {
        return Ok(Response::ProfileSwitched);
    }
    let known = async |(member, (address, _)): (NodeId, (String, bool))| {
        let profiles = match member == node.id() {
            true => Some(node.functions().profiles()),
            false => home.net.peer(&address).profiles().await,
        };
        (member, profiles)
    };
    for (member, profiles) in join_all(home.members().into_iter().map(known)).await {
        let Some(profiles) = profiles else {
            let reason = format!("{member} does not say whether it can run {profile}");
            return Err(ErrorReply::Unavailable { reason });
        };
        if !profiles.contains(&profile) {
            let reason = format!("{member} cannot run {profile}: install a newer version there");
            return Err(ErrorReply::Invalid { reason });
        }
    }
    let switch = home.encoded_entry(Caller::LOCAL, None, Command::SwitchProfile(profile));
    let outcome = home.propose(switch).await?;
    match decode(&outcome) {
        Ok(Outcome::ProfileSwitched { .. }) => Ok(Response::ProfileSwitched),
        _ => Err(ErrorReply::OutcomeUnknown),
    }
}

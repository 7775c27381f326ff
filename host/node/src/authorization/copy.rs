//! This node's copy of the access list.
//!
//! The list is a value of the system group ([`crate::system`]). Promises that the node says it serves by a list only when no
//! request runs any more that began with other permissions.

use std::sync::Weak;

use aspen_core::access::ACCESS_KEY;
use tokio::time::{Instant, sleep, timeout};

use crate::authorization::{budgets, mark};
use crate::context::NodeContext;
use crate::limits::{ACCESS_SETTLE_WAIT, SERVED_AGAIN};
use crate::system::{self, SystemValue, stored};

/// Begins with the list that the node has on its disk, or with the knowledge that there was none.
pub fn begin(node: &NodeContext) {
    if look_at_list(node) && node.access().grants().epoch() == 0 && mark::exists(node) {
        node.access().grants().note_known(Instant::now());
    }
}

/// Keeps the copy equal to the system group's state.
pub async fn follow(node: Weak<NodeContext>) {
    let look = |node: &NodeContext| {
        look_at_list(node);
        budgets::look(node);
    };
    system::follow(node, look).await;
}

/// Takes over the list that the state has, if it is newer than the copy. Returns false if the list cannot be read: nobody may
/// take that for no list.
pub fn look_at_list(node: &NodeContext) -> bool {
    let found = stored(node, ACCESS_KEY);
    if let Ok(Some(SystemValue { epoch, value })) = &found {
        node.access().grants().set(*epoch, value);
    }
    found.inspect_err(|fault| tracing::error!("the access list cannot be read: {fault}")).is_ok()
}

/// Returns true if this node serves clients by the list of `epoch`, or of a later one, alone; waits a moment for that.
pub async fn is_settled(node: &NodeContext, epoch: u64) -> bool {
    let until = Instant::now() + ACCESS_SETTLE_WAIT;
    loop {
        look_at_list(node);
        let is_settled = node.access().grants().are_settled(epoch);
        if is_settled && epoch > 0 {
            // Whoever renews the copy may be about to write the file.
            let renewing = node.access().grants().renewing.lock();
            let Ok(_renewing) = timeout(ACCESS_SETTLE_WAIT, renewing).await else { return false };
            let removed = mark::remove(node);
            return removed.inspect_err(|error| tracing::error!("{error}")).is_ok();
        }
        if is_settled || Instant::now() >= until {
            return is_settled;
        }
        sleep(SERVED_AGAIN).await;
    }
}

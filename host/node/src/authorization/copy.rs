//! This node's copy of the access list.
//!
//! The list is stored in the system group ([`crate::system`]). Guarantees that the node reports a
//! list as enforced only after all requests that started with different permissions have finished.

use std::sync::Weak;

use aspen_core::access::ACCESS_KEY;
use tokio::time::{Instant, sleep, timeout};

use crate::authorization::{budgets, mark};
use crate::context::NodeContext;
use crate::limits::{ACCESS_SETTLE_WAIT, SERVED_AGAIN};
use crate::system::{self, SystemValue, stored};

/// Initializes the copy from the list on disk, or from the record that no list existed.
pub fn begin(node: &NodeContext) {
    if look_at_list(node) && node.access().grants().epoch() == 0 && mark::exists(node) {
        node.access().grants().note_known(Instant::now());
    }
}

/// Keeps the copy in sync with the system group's state.
pub async fn follow(node: Weak<NodeContext>) {
    let look = |node: &NodeContext| {
        look_at_list(node);
        budgets::look(node);
    };
    system::follow(node, look).await;
}

/// Loads the stored list if it is newer than the copy. Returns false if the list is unreadable,
/// which callers must not treat as the absence of a list.
pub fn look_at_list(node: &NodeContext) -> bool {
    let found = stored(node, ACCESS_KEY);
    if let Ok(Some(SystemValue { epoch, value })) = &found {
        node.access().grants().set(*epoch, value);
    }
    found.inspect_err(|fault| tracing::error!("the access list cannot be read: {fault}")).is_ok()
}

/// Waits briefly until this node uses only the list from `epoch` or later. Returns true if it does.
pub async fn is_settled(node: &NodeContext, epoch: u64) -> bool {
    let until = Instant::now() + ACCESS_SETTLE_WAIT;
    loop {
        look_at_list(node);
        let is_settled = node.access().grants().are_settled(epoch);
        if is_settled && epoch > 0 {
            // A task that is refreshing the copy may be about to write the file.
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

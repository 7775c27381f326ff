//! This node's copy of the access list.
//!
//! The list is stored in the system group ([`system`]). Guarantees that the node reports a
//! list as enforced only after all requests that started with different permissions have finished.

use std::path::PathBuf;
use std::sync::Weak;
use std::time::Duration;

use aspen_core::access::ACCESS_KEY;
use tokio::time::{Instant, sleep, timeout};

use crate::access::budgets;
use crate::access::control::AccessControl;
use crate::config::directory::{remove_file, replace};
use crate::error::DirectoryError;
use crate::limits::POLL_INTERVAL;
use crate::replication::system::{SystemValue, stored};
use crate::replication::{LocalNode, system};

/// When a node is asked to confirm an access list change, how long it waits for requests that
/// started under the old permissions to finish. The affected clients are disconnected immediately.
const ACCESS_SETTLE_WAIT: Duration = Duration::from_secs(1);

/// Initializes the local copy from the access list on disk, or from the marker file if there was no
/// list.
pub async fn load_at_startup(access: &AccessControl) {
    if reload_list(access).await && access.grants.epoch() == 0 && has_marker(&access.node) {
        access.grants.mark_current(Instant::now());
    }
}

/// Keeps the local copy of the access list in sync with the system group's state.
pub async fn follow(node: Weak<LocalNode>, access: Weak<AccessControl>) {
    let reload = move |_| {
        let access = access.upgrade();
        async move {
            let Some(access) = access else { return };
            reload_list(&access).await;
            budgets::reload(&access).await;
        }
    };
    system::follow(node, reload).await;
}

/// Loads the stored list if it is newer than the copy. Returns false if the list is unreadable,
/// which callers must not treat as the absence of a list.
pub async fn reload_list(access: &AccessControl) -> bool {
    let found = stored(&access.node, ACCESS_KEY).await;
    if let Ok(Some(SystemValue { epoch, value })) = &found {
        access.grants.set(*epoch, value);
    }
    found.inspect_err(|fault| tracing::error!("cannot read the access list: {fault}")).is_ok()
}

/// Waits briefly until this node uses only the list from `epoch` or later. Returns false if the
/// wait times out.
pub async fn is_settled(access: &AccessControl, epoch: u64) -> bool {
    let until = Instant::now() + ACCESS_SETTLE_WAIT;
    loop {
        reload_list(access).await;
        let is_settled = access.grants.are_settled(epoch);
        if is_settled && epoch > 0 {
            // A task that is refreshing the copy may be about to write the marker file.
            let renewing = access.grants.renewing.lock();
            let Ok(_renewing) = timeout(ACCESS_SETTLE_WAIT, renewing).await else { return false };
            let removed = remove_marker(&access.node);
            return removed.inspect_err(|error| tracing::error!("{error}")).is_ok();
        }
        if is_settled || Instant::now() >= until {
            return is_settled;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The marker file records that the cluster had no access list. If it exists, the node serves
/// clients as soon as it starts. Otherwise it first queries the system group, because a list may
/// have been created while it was down.
///
/// Guarantees that a node removes the marker file before acknowledging a list. No permission is
/// revoked until every node has acknowledged a list (`change.rs`).
const MARKER_TEXT: &str = "The cluster had no access list when this node last checked.\n";

fn marker_path(node: &LocalNode) -> PathBuf {
    node.opener().states.join("no-access-list")
}

/// Returns true if the marker file exists.
pub fn has_marker(node: &LocalNode) -> bool {
    marker_path(node).exists()
}

/// Writes the marker file.
pub fn write_marker(node: &LocalNode) -> Result<(), DirectoryError> {
    if has_marker(node) { Ok(()) } else { replace(&marker_path(node), MARKER_TEXT.as_bytes()) }
}

/// Durably removes the marker file, even if an earlier attempt already unlinked it.
pub fn remove_marker(node: &LocalNode) -> Result<(), DirectoryError> {
    remove_file(&marker_path(node))
}

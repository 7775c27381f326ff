//! A view for a consistent scan: opened once, held by the nodes that pinned it, closed at the end.
//!
//! Guarantees that dropping or closing a view notifies the nodes. If that message is lost, the view
//! times out. Out of scope: how views are made consistent (`aspen-node`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aspen_core::ids::{ShardId, ViewId};
use aspen_core::key::KeyRange;
use aspen_core::protocol::{At, ErrorReply, Page, Request, Response, ScanRequest, ViewInfo};
use aspen_net::PeerAddr;
use futures::future::try_join_all;
use snafu::{OptionExt, ensure};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::client::Client;
use crate::error::*;

/// Delay before retrying an unresponsive node, whose connection may have broken.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A view of all shards of a scan.
pub struct OpenView {
    holders: BTreeMap<ShardId, Holder>,
    /// Dropped when the scan ends.
    in_use: oneshot::Sender<()>,
    closed: JoinHandle<()>,
}

/// The view of one shard, and the node that holds it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Holder {
    view: ViewId,
    node: PeerAddr,
}

impl OpenView {
    /// Opens a view of `range`, which spans `shards`.
    pub async fn open(
        client: &Client,
        range: &KeyRange,
        shards: &[ShardId],
    ) -> Result<OpenView, RequestError> {
        let shard = if let [only] = shards { *only } else { ShardId::new(0) };
        let request = Request::OpenView { shard, range: range.clone() };
        Self::new(client, shards, ask(client, shard, request).await?)
    }

    /// Opens a historical view of `range`, which spans `shards`.
    pub async fn open_historical(
        client: &Client,
        range: &KeyRange,
        shards: &[ShardId],
        at: At,
    ) -> Result<OpenView, RequestError> {
        ensure!(shards.len() == 1 || matches!(at, At::Time(_)), RevisionOfManySnafu);
        let open = async |shard: &ShardId| -> Result<_, RequestError> {
            Ok((*shard, Holder::of_history(client, *shard, range, at).await?))
        };
        let holders = try_join_all(shards.iter().map(open)).await?;
        Self::new(client, shards, holders.into_iter().collect())
    }

    fn new(
        client: &Client,
        shards: &[ShardId],
        holders: BTreeMap<ShardId, Holder>,
    ) -> Result<OpenView, RequestError> {
        // A node closes its part on all shards.
        let views: BTreeSet<Holder> = holders.values().copied().collect();
        let (in_use, over) = oneshot::channel::<()>();
        let client = client.clone();
        let closed = tokio::spawn(async move {
            // Nothing is ever sent: dropping the sender is the signal.
            let _: Result<(), _> = over.await;
            for Holder { view, node } in views {
                // A node that misses this closes the view after an idle timeout.
                let _: Result<Response, _> =
                    client.link().ask_node(&node, &Request::CloseView { view }).await;
            }
        });
        let opened = OpenView { holders, in_use, closed };
        ensure!(shards.iter().all(|shard| opened.holders.contains_key(shard)), ProtocolSnafu);
        Ok(opened)
    }

    /// Returns the holder of `shard`, one of the shards that the view was opened for.
    pub fn holder(&self, shard: ShardId) -> Holder {
        self.holders[&shard]
    }

    /// Closes the view and waits until the nodes are notified.
    pub async fn close(self) {
        drop(self.in_use);
        // The task fails only when the runtime ends.
        let _: Result<(), _> = self.closed.await;
    }
}

/// Asks the leader of `shard` to open a view. Returns the node that holds the view of each shard.
async fn ask(
    client: &Client,
    shard: ShardId,
    request: Request,
) -> Result<BTreeMap<ShardId, Holder>, RequestError> {
    let opened = client.ask(shard, &request).await.map_err(|error| error.about(shard))?;
    let Response::View(ViewInfo { view, parts }) = opened else {
        return ProtocolSnafu.fail();
    };
    let part = |(shard, address): (ShardId, String)| {
        let node = address.parse().ok()?;
        Some((shard, Holder { view, node }))
    };
    parts.into_iter().map(part).collect::<Option<_>>().context(ProtocolSnafu)
}

impl Holder {
    /// Opens a historical view of `range` on one shard.
    pub async fn of_history(
        client: &Client,
        shard: ShardId,
        range: &KeyRange,
        at: At,
    ) -> Result<Holder, RequestError> {
        let request = Request::OpenHistorical { shard, range: range.clone(), at };
        ask(client, shard, request).await?.remove(&shard).context(ProtocolSnafu)
    }

    /// Reads one page of the view.
    pub async fn page(self, client: &Client, scan: ScanRequest) -> Result<Page, RequestError> {
        let shard = scan.shard;
        let request = Request::Scan(ScanRequest { view: Some(self.view), ..scan });
        let (mut asked_before, begun) = (false, Instant::now());
        loop {
            match client.link().ask_node(&self.node, &request).await {
                Ok(Response::Page(page)) => return Ok(page),
                Ok(_) => return ProtocolSnafu.fail(),
                Err(RequestError::Refused { refused: ErrorReply::ViewLost }) => {
                    return ViewLostSnafu { shard }.fail();
                }
                Err(RequestError::Refused { refused: ErrorReply::OverBudget { wait_ms } })
                    if begun.elapsed() + Duration::from_millis(wait_ms) < client.link().limit() =>
                {
                    tokio::time::sleep(Duration::from_millis(wait_ms)).await;
                    continue;
                }
                Err(RequestError::Unreachable { .. }) if asked_before => {
                    return ViewLostSnafu { shard }.fail();
                }
                Err(RequestError::Unreachable { .. }) => asked_before = true,
                Err(error) => return Err(error),
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

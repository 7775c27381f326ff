//! The view used by a consistent scan. The nodes that pinned it keep it open until the scan ends.
//!
//! Guarantees that dropping or closing a view notifies the nodes. If that message is lost, the view
//! times out. Out of scope: how views are made consistent (`aspen-node`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aspen_core::ids::{ShardId, ViewId};
use aspen_core::key::KeyRange;
use aspen_core::view::{At, Page};
use aspen_net::PeerAddr;
use aspen_protocol::{ErrorReply, ScanRequest, TypedRequest, ViewInfo, request};
use futures::future::{join_all, try_join_all};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::client::Client;
use crate::error::{Error, ErrorKind};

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
    ) -> Result<OpenView, Error> {
        let shard = if let [only] = shards { *only } else { ShardId::new(0) };
        let request = request::OpenView { shard, range: range.clone() };
        Self::new(client, shards, send(client, shard, request).await?)
    }

    /// Opens a historical view of `range`, which spans `shards`.
    pub async fn open_historical(
        client: &Client,
        range: &KeyRange,
        shards: &[ShardId],
        at: At,
    ) -> Result<OpenView, Error> {
        if shards.len() > 1 && matches!(at, At::Revision(_)) {
            return Err(Error::revision_spans_shards());
        }
        let open = async |shard: &ShardId| -> Result<_, Error> {
            Ok((*shard, Holder::open_historical(client, *shard, range, at).await?))
        };
        let holders = try_join_all(shards.iter().map(open)).await?;
        Self::new(client, shards, holders.into_iter().collect())
    }

    fn new(
        client: &Client,
        shards: &[ShardId],
        holders: BTreeMap<ShardId, Holder>,
    ) -> Result<OpenView, Error> {
        // One request closes the view on all of a node's shards.
        let views: BTreeSet<Holder> = holders.values().copied().collect();
        let (in_use, over) = oneshot::channel::<()>();
        let client = client.clone();
        let closed = tokio::spawn(async move {
            // Nothing is ever sent: dropping the sender is the signal.
            let _: Result<(), _> = over.await;
            let link = client.link();
            let close = |Holder { view, node }| async move {
                link.send_to_node(&node, request::CloseView { view }).await
            };
            // A node that misses this request closes the view after an idle timeout.
            join_all(views.into_iter().map(close)).await;
        });
        let opened = OpenView { holders, in_use, closed };
        if !shards.iter().all(|shard| opened.holders.contains_key(shard)) {
            return Err(Error::protocol());
        }
        Ok(opened)
    }

    /// Returns the node that holds the view of `shard`, which must be one of the shards that the
    /// view was opened for.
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
async fn send(
    client: &Client,
    shard: ShardId,
    request: impl TypedRequest<Reply = ViewInfo>,
) -> Result<BTreeMap<ShardId, Holder>, Error> {
    let opened = client.send(shard, request).await.map_err(|error| error.about(shard))?;
    let ViewInfo { view, parts } = opened;
    let part = |(shard, address): (ShardId, String)| {
        let node = address.parse().ok()?;
        Some((shard, Holder { view, node }))
    };
    parts.into_iter().map(part).collect::<Option<_>>().ok_or_else(Error::protocol)
}

impl Holder {
    /// Opens a historical view of `range` on one shard.
    pub async fn open_historical(
        client: &Client,
        shard: ShardId,
        range: &KeyRange,
        at: At,
    ) -> Result<Holder, Error> {
        let request = request::OpenHistorical { shard, range: range.clone(), at };
        send(client, shard, request).await?.remove(&shard).ok_or_else(Error::protocol)
    }

    /// Reads one page of the view.
    pub async fn page(self, client: &Client, scan: ScanRequest) -> Result<Page, Error> {
        let shard = scan.shard;
        let request = ScanRequest { view: Some(self.view), ..scan };
        let mut has_failed = false;
        let started = Instant::now();
        loop {
            let error = match client.link().send_to_node(&self.node, request.clone()).await {
                Ok(page) => return page.map_err(|_| Error::protocol()),
                Err(error) => error,
            };
            let pause = match error.reply() {
                Some(ErrorReply::OverBudget { wait_ms }) => {
                    let wait = Duration::from_millis(*wait_ms);
                    if started.elapsed() + wait >= client.link().timeout() {
                        return Err(error);
                    }
                    wait
                }
                _ if error.kind() != ErrorKind::Unavailable => return Err(error.about(shard)),
                _ if has_failed => return Err(Error::from(ErrorReply::ViewLost).about(shard)),
                _ => {
                    has_failed = true;
                    RETRY_PAUSE
                }
            };
            tokio::time::sleep(pause).await;
        }
    }
}

//! The view used by a consistent scan. The nodes that pinned it keep it open until the scan ends.
//!
//! Guarantees that dropping or closing a view notifies the nodes. If that message is lost, the view
//! times out. Out of scope: how views are made consistent (`aspen-node`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use aspen_core::ids::{ShardId, ViewId};
use aspen_core::key::KeyRange;
use aspen_core::sync::Mutex;
use aspen_core::view::{At, Page};
use aspen_net::PeerAddr;
use aspen_protocol::{ErrorReply, ScanRequest, TypedRequest, ViewInfo, request};
use futures::future::join_all;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::options::ReadAt;

/// Delay before retrying an unresponsive node, whose connection may have broken.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A view of all shards of a scan.
pub struct OpenView {
    parts: BTreeMap<ShardId, Arc<ShardView>>,
    /// Dropped when the scan ends.
    in_use: oneshot::Sender<()>,
    closed: JoinHandle<()>,
}

/// One shard's part of a view.
pub struct ShardView {
    /// `None` if each page opens and closes a view of its own.
    holder: Mutex<Option<Holder>>,
    /// What a historical view shows. If the view is lost, the shard's leader can open it again.
    history: Option<(KeyRange, At)>,
    /// Keeps concurrent reads from each opening a replacement.
    reopening: tokio::sync::Mutex<()>,
}

/// The view of one shard, and the node that holds it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Holder {
    view: ViewId,
    node: PeerAddr,
}

impl OpenView {
    /// Opens the view of `range` that `at` needs, if any. The range spans `shards`.
    pub async fn open_at(
        client: &Client,
        range: &KeyRange,
        shards: &[ShardId],
        at: ReadAt,
    ) -> Result<Option<OpenView>, Error> {
        match at.historical() {
            _ if shards.is_empty() => Ok(None),
            Some(at) => Self::open_historical(client, range, shards, at).await.map(Some),
            None if at == ReadAt::Snapshot => Self::open(client, range, shards).await.map(Some),
            None => Ok(None),
        }
    }

    async fn open(
        client: &Client,
        range: &KeyRange,
        shards: &[ShardId],
    ) -> Result<OpenView, Error> {
        let shard = if let [only] = shards { *only } else { ShardId::new(0) };
        let request = request::OpenView { shard, range: range.clone() };
        Self::new(client, shards, send(client, shard, request).await?, None)
    }

    async fn open_historical(
        client: &Client,
        range: &KeyRange,
        shards: &[ShardId],
        at: At,
    ) -> Result<OpenView, Error> {
        if shards.len() > 1 && matches!(at, At::Revision(_)) {
            return Err(Error::revision_spans_shards());
        }
        let (client, range, shards) = (client.clone(), range.clone(), shards.to_vec());
        // A task of its own closes the views that were opened, if one fails or the scan is dropped.
        let opened = tokio::spawn(async move {
            let open = |shard: &ShardId| Holder::open_historical(&client, *shard, &range, at);
            let results = join_all(shards.iter().map(open)).await;
            let (mut holders, mut failure) = (BTreeMap::new(), None);
            for (shard, result) in shards.iter().zip(results) {
                match result {
                    Ok(holder) => drop(holders.insert(*shard, holder)),
                    Err(error) => failure = failure.or(Some(error)),
                }
            }
            let view = Self::new(&client, &[], holders, Some((range, at)))?;
            let Some(error) = failure else { return Ok(view) };
            view.close().await;
            Err(error)
        });
        opened.await.map_err(|_| Error::protocol())?
    }

    fn new(
        client: &Client,
        shards: &[ShardId],
        holders: BTreeMap<ShardId, Holder>,
        history: Option<(KeyRange, At)>,
    ) -> Result<OpenView, Error> {
        let part = |(shard, holder)| {
            let holder = Mutex::new(Some(holder));
            let reopening = tokio::sync::Mutex::new(());
            (shard, Arc::new(ShardView { holder, history: history.clone(), reopening }))
        };
        let parts: BTreeMap<_, _> = holders.into_iter().map(part).collect();
        let to_close = parts.clone();
        let (in_use, over) = oneshot::channel::<()>();
        let client = client.clone();
        let closed = tokio::spawn(async move {
            // Nothing is ever sent: dropping the sender is the signal.
            let _: Result<(), _> = over.await;
            // One request closes the view on all of a node's shards.
            let views: BTreeSet<Holder> = to_close.values().filter_map(|it| it.holder()).collect();
            let link = client.link();
            let close = |Holder { view, node }| async move {
                link.send_to_node(&node, request::CloseView { view }).await
            };
            // A node that misses this request closes the view after an idle timeout.
            join_all(views.into_iter().map(close)).await;
        });
        let opened = OpenView { parts, in_use, closed };
        if !shards.iter().all(|shard| opened.parts.contains_key(shard)) {
            return Err(Error::protocol());
        }
        Ok(opened)
    }

    /// Returns the view of a shard, if it is one of those that the view was opened for.
    pub fn part(&self, shard: ShardId) -> Option<Arc<ShardView>> {
        self.parts.get(&shard).cloned()
    }

    /// Closes the view and waits until the nodes are notified.
    pub async fn close(self) {
        drop(self.in_use);
        // The task fails only when the runtime ends.
        let _: Result<(), _> = self.closed.await;
    }
}

impl ShardView {
    /// Returns a historical view that occupies a node only while a page is being read.
    pub fn transient(range: KeyRange, at: At) -> Arc<ShardView> {
        let reopening = tokio::sync::Mutex::new(());
        Arc::new(ShardView { holder: Mutex::new(None), history: Some((range, at)), reopening })
    }

    /// Reads one page of the view.
    pub async fn page(&self, client: &Client, scan: ScanRequest) -> Result<Page, Error> {
        let Some(holder) = self.holder() else {
            let (_, at) = self.history.as_ref().ok_or_else(Error::protocol)?;
            // A task of its own closes the view even if the scan is dropped.
            let page = tokio::spawn(Holder::only_page(client.clone(), scan, *at));
            return page.await.map_err(|_| Error::protocol())?;
        };
        let page = holder.page(client, scan.clone()).await;
        let is_lost = page.as_ref().is_err_and(|it| it.reply() == Some(&ErrorReply::ViewLost));
        let Some((range, at)) = self.history.as_ref().filter(|_| is_lost) else { return page };
        let turn = self.reopening.lock().await;
        let holder = match self.holder().filter(|current| *current != holder) {
            Some(reopened) => reopened,
            None => Holder::open_historical(client, scan.shard, range, *at).await?,
        };
        *self.holder.lock() = Some(holder);
        drop(turn);
        holder.page(client, scan).await
    }

    fn holder(&self) -> Option<Holder> {
        *self.holder.lock()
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
    async fn open_historical(
        client: &Client,
        shard: ShardId,
        range: &KeyRange,
        at: At,
    ) -> Result<Holder, Error> {
        let request = request::OpenHistorical { shard, range: range.clone(), at };
        send(client, shard, request).await?.remove(&shard).ok_or_else(Error::protocol)
    }

    async fn only_page(client: Client, scan: ScanRequest, at: At) -> Result<Page, Error> {
        let holder = Self::open_historical(&client, scan.shard, &scan.range, at).await?;
        let page = holder.page(&client, scan).await;
        // A node that misses this request closes the view after an idle timeout.
        let _ = client
            .link()
            .send_to_node(&holder.node, request::CloseView { view: holder.view })
            .await;
        page
    }

    async fn page(self, client: &Client, scan: ScanRequest) -> Result<Page, Error> {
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

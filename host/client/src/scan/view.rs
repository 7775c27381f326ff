//! The view used by a consistent scan. The nodes that pinned it keep it open until the scan ends.
//!
//! Guarantees that dropping or closing a view notifies the nodes. If that message is lost, the view
//! times out. An open view outlives a reshard. If a historical view is lost afterward, a successor
//! on the new shards shows the same point in time (`undo.rs`). Out of scope: how views are made
//! consistent (`aspen-node`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aspen_core::ids::{LeaseId, ShardId, Timestamp, ViewId};
use aspen_core::key::KeyRange;
use aspen_core::placement::ShardLayout;
use aspen_core::state::LeaseImage;
use aspen_core::sync::Mutex;
use aspen_core::view::{At, Page};
use aspen_net::PeerAddr;
use aspen_protocol::{
    Consistency, ErrorReply, LeaseFilter, LeasePage, ScanRequest, TypedRequest, ViewInfo, request,
};
use futures::future::join_all;
use tokio::sync::{OnceCell, oneshot};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::options::ReadAt;
use crate::scan::undo::Undo;

/// Delay before retrying an unresponsive node, whose connection may have broken.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Keeps a view and its successors open.
pub struct OpenView {
    view: Arc<View>,
    /// Dropped when the scan ends.
    in_use: oneshot::Sender<()>,
    closed: JoinHandle<()>,
}

/// A view of a range on the shards of one layout.
pub struct View {
    /// The client, pinned to the layout of `parts`.
    client: Client,
    range: KeyRange,
    kind: Kind,
    parts: BTreeMap<ShardId, Part>,
    /// The switch to this layout, if the view shows an earlier point in time.
    switch: Option<ShardLayout>,
    undo: OnceCell<Undo>,
    /// The same view under a later layout.
    successor: OnceLock<Arc<View>>,
}

/// What a view shows, and for how long it occupies the nodes.
#[derive(Clone, Copy)]
enum Kind {
    /// The state that the nodes pinned. It cannot be opened again.
    Pinned,
    /// An earlier state. If a part is lost, the shard's leader can open it again.
    Historical(At),
    /// Like `Historical`, but each page opens and closes a view of its own.
    Transient(At),
}

/// One shard's part of a view.
#[derive(Default)]
struct Part {
    /// `None` until the part is opened.
    holder: Mutex<Option<Holder>>,
    /// Keeps concurrent reads from each opening the part.
    opening: tokio::sync::Mutex<()>,
}

/// The view of one shard, and the node that holds it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Holder {
    view: ViewId,
    node: PeerAddr,
}

impl OpenView {
    /// Opens the view of `range` that `at` needs, if any. The range spans `shards` in the layout to
    /// which `client` is pinned.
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
        let holders = send(client, shard, request).await?;

        let mut view = View::new(client, range, &[], Kind::Pinned);
        for (shard, holder) in holders {
            view.parts.insert(shard, Part { holder: Mutex::new(Some(holder)), ..Part::default() });
        }
        let is_complete = shards.iter().all(|shard| view.parts.contains_key(shard));
        let open = Self::new(view);
        if is_complete { Ok(open) } else { Err(Error::protocol()) }
    }

    async fn open_historical(
        client: &Client,
        range: &KeyRange,
        shards: &[ShardId],
        at: At,
    ) -> Result<OpenView, Error> {
        let view = View::new(client, range, shards, Kind::Historical(at));
        // A revision from before the switch belongs to the earlier layout, which `Undo` checks.
        if shards.len() > 1 && matches!(at, At::Revision(_)) && view.switch.is_none() {
            return Err(Error::revision_spans_shards());
        }
        let open = Self::new(view);
        // A task of its own closes the views that were opened, if one fails or the scan is dropped.
        let opened = tokio::spawn(async move {
            let view = open.view();
            let Err(error) = view.open_parts().await else { return Ok(open) };
            open.close().await;
            Err(error)
        });
        opened.await.map_err(|_| Error::protocol())?
    }

    fn new(view: View) -> OpenView {
        let view = Arc::new(view);
        let to_close = view.clone();
        let (in_use, over) = oneshot::channel::<()>();
        let closed = tokio::spawn(async move {
            // Nothing is ever sent: dropping the sender is the signal.
            let _: Result<(), _> = over.await;
            let holders = to_close.holders();
            let link = to_close.client.link();
            let close = |Holder { view, node }| async move {
                link.send_to_node(&node, request::CloseView { view }).await
            };
            // A node that misses this request closes the view after an idle timeout.
            join_all(holders.into_iter().map(close)).await;
        });
        OpenView { view, in_use, closed }
    }

    /// Returns the view that new scans should read: the latest successor, if there is one.
    pub fn view(&self) -> Arc<View> {
        let mut view = &self.view;
        while let Some(successor) = view.successor.get() {
            view = successor;
        }
        view.clone()
    }

    /// Closes the view and waits until the nodes are notified.
    pub async fn close(self) {
        drop(self.in_use);
        // The task fails only when the runtime ends.
        let _: Result<(), _> = self.closed.await;
    }
}

impl View {
    fn new(client: &Client, range: &KeyRange, shards: &[ShardId], kind: Kind) -> View {
        View {
            client: client.clone(),
            range: range.clone(),
            kind,
            parts: shards.iter().map(|shard| (*shard, Part::default())).collect(),
            switch: kind.at().and_then(|at| Undo::switch_after(client, range, at)),
            undo: OnceCell::new(),
            successor: OnceLock::new(),
        }
    }

    /// Returns a historical view that occupies a node only while a page is being read. `client`
    /// must be pinned.
    pub fn transient(client: &Client, range: &KeyRange, at: At) -> Arc<View> {
        Arc::new(View::new(client, range, &[], Kind::Transient(at)))
    }

    /// Returns the client that is pinned to the view's layout.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the same view under a later layout, which is that of `client` unless another scan
    /// has asked first. Its parts are opened when they are read.
    pub fn successor(&self, client: &Client) -> Arc<View> {
        let successor = self.successor.get_or_init(|| {
            Arc::new(View::new(client, &self.range, &client.shards_of(&self.range), self.kind))
        });
        successor.clone()
    }

    /// Reads one page of the view.
    pub async fn page(&self, mut scan: ScanRequest) -> Result<Page, Error> {
        let Some(undo) = self.undo().await? else { return self.stored_page(scan).await };
        // Changes are undone by their keys.
        scan.fields = None;
        loop {
            let Page { items, more, keys, .. } = self.stored_page(scan.clone()).await?;
            let last = items.last().filter(|_| more).map(|item| item.key.clone());
            let covered = match &last {
                Some(last) => scan.range.up_to(last, scan.reverse),
                None => scan.range.clone(),
            };
            let items = undo.apply(&scan, &covered, items)?;
            match last {
                // All of these keys were created later, and only the last page may be empty.
                Some(last) if items.is_empty() => {
                    scan.range = scan.range.beyond(&last, scan.reverse);
                    scan.limit = scan.limit.saturating_mul(2);
                }
                _ => return Ok(Page { revision: undo.revision(), items, more, keys }),
            }
        }
    }

    /// Returns a shard's leases in the view, and that shard's time when the listing began.
    pub async fn leases(&self, shard: ShardId) -> Result<(Timestamp, Vec<LeaseImage>), Error> {
        let holder = self.holder(shard, None).await?;
        let list = async |after| {
            let request = request::Leases { shard, after, filter: LeaseFilter::View(holder.view) };
            holder.send(&self.client, shard, request).await
        };
        let LeasePage { time, mut leases, mut more, .. } = list(LeaseId::NONE).await?;
        while more && let Some(last) = leases.last() {
            let page = list(last.lease).await?;
            leases.extend(page.leases);
            more = page.more;
        }
        Ok((time, leases))
    }

    /// Keeps the nodes from closing the view as idle. The next page reports any error.
    pub async fn touch(self: Arc<Self>) {
        let mut reads = vec![];
        for shard in self.parts.keys() {
            reads.push(self.stored_page(empty_page(*shard, &self.range)));
        }
        join_all(reads).await;
    }

    /// Returns the changes to undo, if the view shows a point in time before its layout.
    async fn undo(&self) -> Result<Option<&Undo>, Error> {
        let Some((at, switch)) = self.kind.at().zip(self.switch) else { return Ok(None) };
        // The future is boxed because it is large and rarely needed.
        let read = Box::pin(Undo::read(&self.client, &self.range, at, switch));
        self.undo.get_or_try_init(|| read).await.map(Some)
    }

    /// Returns the point in time that the shards serve, or `None` if they have pinned the view.
    fn stored_at(&self) -> Option<At> {
        self.switch.map(|switch| At::Revision(switch.revision)).or(self.kind.at())
    }

    /// Reads one page as its shard serves it.
    async fn stored_page(&self, scan: ScanRequest) -> Result<Page, Error> {
        if let (Kind::Transient(_), Some(at)) = (self.kind, self.stored_at()) {
            // A task of its own closes the view even if the scan is dropped.
            let page = tokio::spawn(Holder::only_page(self.client.clone(), scan, at));
            return page.await.map_err(|_| Error::protocol())?;
        }
        let holder = self.holder(scan.shard, None).await?;
        match holder.page(&self.client, scan.clone()).await {
            Err(error) if error.reply() == Some(&ErrorReply::ViewLost) => {}
            page => return page,
        }
        let reopened = self.holder(scan.shard, Some(holder)).await?;
        reopened.page(&self.client, scan).await
    }

    /// Opens every part. Waits for all shards, so that none opens its part after an error.
    async fn open_parts(&self) -> Result<(), Error> {
        self.undo().await?;
        let mut holders = vec![];
        for shard in self.parts.keys() {
            holders.push(self.holder(*shard, None));
        }
        for holder in join_all(holders).await {
            holder?;
        }
        Ok(())
    }

    /// Returns the holder of a shard's part. Opens the part unless it has one other than `lost`.
    async fn holder(&self, shard: ShardId, lost: Option<Holder>) -> Result<Holder, Error> {
        let part = self.parts.get(&shard).ok_or_else(Error::protocol)?;
        let _turn = part.opening.lock().await;
        let current = *part.holder.lock();
        if let Some(holder) = current
            && current != lost
        {
            return Ok(holder);
        }

        let at = self.stored_at().ok_or_else(|| Error::from(ErrorReply::ViewLost).about(shard))?;
        let holder = Holder::open_historical(&self.client, shard, &self.range, at).await?;
        *part.holder.lock() = Some(holder);
        Ok(holder)
    }

    /// Returns the holders of this view and its successors. One request closes a view on all of a
    /// node's shards, so each is listed once.
    fn holders(&self) -> BTreeSet<Holder> {
        let mut holders = self.successor.get().map(|view| view.holders()).unwrap_or_default();
        for part in self.parts.values() {
            holders.extend(*part.holder.lock());
        }
        holders
    }
}

impl Kind {
    fn at(self) -> Option<At> {
        match self {
            Kind::Pinned => None,
            Kind::Historical(at) | Kind::Transient(at) => Some(at),
        }
    }
}

fn empty_page(shard: ShardId, range: &KeyRange) -> ScanRequest {
    ScanRequest {
        shard,
        range: range.clone(),
        reverse: false,
        keys_only: true,
        fields: None,
        limit: 0,
        bytes: 0,
        reads: vec![],
        consistency: Consistency::Linearizable,
        view: None,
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
        self.send(client, shard, request).await?.map_err(|_| Error::protocol())
    }

    /// Sends a request that reads the view of `shard`.
    async fn send<R: TypedRequest + Clone>(
        self,
        client: &Client,
        shard: ShardId,
        request: R,
    ) -> Result<R::Reply, Error> {
        let mut has_failed = false;
        let started = Instant::now();
        loop {
            let error = match client.link().send_to_node(&self.node, request.clone()).await {
                Ok(reply) => return Ok(reply),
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

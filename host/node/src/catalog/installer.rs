//! [`Installer`]: brings the shards that this node leads to the latest version of the catalog.
//!
//! ```text
//! learn of a version -> read the update -> copy missing components -> compile -> InstallCatalog
//! ```
//!
//! A node learns of a version by polling shard 0, or sooner from someone who waits for it.
//! Guarantees that every shard reaches the latest version while it and shard 0 have a quorum. The
//! installer has no persistent state, so any leader can continue, and two that overlap do no harm.

use std::sync::{Arc, Weak};
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::codec::{decode, encode};
use aspen_core::entry::{Command, Outcome, UploadPart};
use aspen_core::ids::{CatalogVersion, ComponentHash, ShardId};
use aspen_core::refusal::Refusal;
use aspen_core::state::{Catalog, CatalogUpdate};
use aspen_core::sync::Mutex;
use aspen_core::view::HostError;
use aspen_protocol::{ComponentPart, ErrorReply};
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep};

use crate::functions::{compile_everywhere, read_part};
use crate::limits::POLL_INTERVAL;
use crate::peer::{CatalogReply, CatalogRequest, ComponentSource, LeaderReply, LeaderRequest};
use crate::replica::{Replica, failed};
use crate::replication::{LocalNode, PeriodicWork, local_replica, send_to_leader};

/// The interval at which a node asks shard 0 for the version. A change whose client has died takes
/// effect this much later.
const VERSION_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long a leader waits for a version before it reports that its shard still lags.
pub const INSTALL_WAIT: Duration = Duration::from_secs(1);

/// The timeout for reading from shard 0, which covers an election.
const FETCH_WAIT: Duration = Duration::from_secs(10);

/// The pause after a failed installation.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Maximum number of shards for which a node copies and compiles components at a time. This bounds
/// their memory, and leaves the log some capacity for clients.
const CONCURRENT_COPIES_MAX: usize = 4;

/// The installer of one node.
pub struct Installer {
    /// The latest version that this node knows of.
    latest: Mutex<CatalogVersion>,
    /// Starts a pass at once.
    wake: Notify,
    copies: Semaphore,
}

impl Default for Installer {
    fn default() -> Self {
        let copies = Semaphore::new(CONCURRENT_COPIES_MAX);
        Self { latest: Mutex::default(), wake: Notify::new(), copies }
    }
}

impl Installer {
    /// Installs new versions until the node is dropped.
    pub async fn run(self: Arc<Self>, node: Weak<LocalNode>) {
        let mut work = PeriodicWork::new(node, VERSION_POLL_INTERVAL);
        while let Some(node) = work.next_pass_or(self.wake.notified()).await {
            let latest = *self.latest.lock();
            work.start(
                &node,
                |replica| follows_catalog(&node, replica) && installed(replica) < latest,
                |replica| self.clone().step(node.clone(), replica),
            );
        }
    }

    /// Asks shard 0 for the latest version, until the node is dropped.
    pub async fn poll(self: Arc<Self>, node: Weak<LocalNode>) {
        while !is_injected(Bug::UnpolledCatalog) {
            sleep(VERSION_POLL_INTERVAL).await;
            let Some(node) = node.upgrade() else { return };
            let request = CatalogRequest::Installed { at_least: CatalogVersion::EMPTY };
            if node.replicas().any(|replica| follows_catalog(&node, &replica))
                && let Some(CatalogReply::Installed(version, _)) =
                    send(&node, Catalog::SHARD, request, VERSION_POLL_INTERVAL).await
            {
                self.announce(version);
            }
        }
    }

    /// Waits until a shard that this node leads has a version, which must be committed. Returns
    /// false after `limit`; the installation then continues.
    pub async fn wait(&self, replica: &Replica, version: CatalogVersion, limit: Duration) -> bool {
        let until = Instant::now() + limit;
        while installed(replica) < version {
            if Instant::now() >= until {
                return false;
            }
            // This is repeated, because a step for an earlier version may still be running.
            self.announce(version);
            sleep(POLL_INTERVAL).await;
        }
        true
    }

    /// Serves another node's request on a shard's leader.
    pub async fn serve(&self, replica: &Replica, request: CatalogRequest) -> LeaderReply {
        let reply = match request {
            CatalogRequest::Installed { at_least } => {
                if !self.wait(replica, at_least, INSTALL_WAIT).await && !replica.has_quorum() {
                    return LeaderReply::Unavailable;
                }
                Ok(CatalogReply::Installed(installed(replica), replica.reader.entry_time()))
            }
            CatalogRequest::Update { installed } => {
                read_update(replica, installed).await.map(CatalogReply::Update)
            }
            CatalogRequest::Part { component, offset } => {
                read_part(replica, component, offset).await.map(CatalogReply::Part)
            }
        };
        // A replica that cannot be read stops, and reports that in its status.
        reply.map_or(LeaderReply::Unavailable, LeaderReply::Catalog)
    }

    fn announce(&self, version: CatalogVersion) {
        let mut latest = self.latest.lock();
        *latest = version.max(*latest);
        self.wake.notify_one();
    }

    async fn step(self: Arc<Self>, node: Arc<LocalNode>, replica: Arc<Replica>) {
        if let Err(error) = self.install(&node, &replica).await {
            tracing::debug!(shard = %replica.id, "cannot install the catalog yet: {error}");
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Installs the latest version on a shard.
    async fn install(&self, node: &LocalNode, replica: &Replica) -> Result<(), ErrorReply> {
        // A new leader may not have applied the last installation.
        replica.confirm_and_apply().await?;
        let latest = *self.latest.lock();
        if installed(replica) >= latest {
            return Ok(());
        }
        replica.note_installing(installed(replica));
        let update = Arc::new(fetch_update(node, installed(replica), latest).await?);
        if replica.reader.header().needs_whole_catalog(replica.id) {
            self.prepare_components(node, replica, &update).await?;
        }
        let update = Box::new(Arc::unwrap_or_clone(update));
        propose(replica, Command::InstallCatalog(update)).await.map(drop)
    }

    /// Copies the components that an update needs, and compiles those that it activates.
    async fn prepare_components(
        &self,
        node: &LocalNode,
        replica: &Replica,
        update: &Arc<CatalogUpdate>,
    ) -> Result<(), ErrorReply> {
        let shared = update.clone();
        let read = replica
            .reader
            .fetch(move |view, _| Ok((shared.missing_components(view)?, shared.activated(view)?)));
        let (missing, activated) = read.await.map_err(failed)?;
        if missing.is_empty() && activated.is_empty() {
            return Ok(());
        }

        let _permit = self.copies.acquire().await;
        for component in missing {
            let version = update.version;
            store_component(replica, component, version, |offset| {
                fetch_part(node, component, offset)
            })
            .await?;
        }
        for component in activated {
            // The catalog has the component, so it is too late to refuse it. A replica that cannot
            // compile it now tries again at its first call.
            let compiled = compile_everywhere(node, replica, component, ComponentSource::Stored);
            if let Err(error) = compiled.await {
                tracing::warn!(shard = %replica.id, %component, "cannot compile ahead: {error}");
            }
        }
        Ok(())
    }
}

/// Stores a component for `version` on a shard that this node leads. `read` returns the part that
/// starts at an offset.
pub async fn store_component<Read: Future<Output = Result<ComponentPart, ErrorReply>>>(
    replica: &Replica,
    component: ComponentHash,
    version: CatalogVersion,
    read: impl Fn(u64) -> Read,
) -> Result<(), ErrorReply> {
    // A new shard would refuse the part, but only after each attempt has added it to its log.
    let header = replica.reader.header();
    if header.space_alarm.is_some() && !header.router.has(replica.id) {
        return Err(unavailable(Refusal::DISK_FULL));
    }

    let mut offset = 0;
    loop {
        let ComponentPart { total, bytes } = read(offset).await?;
        let part = Command::UploadPart(UploadPart { component, total, offset, bytes });
        // The shard reports where to continue, so a new leader does not start again.
        match propose(replica, part).await? {
            Outcome::PartStored { bytes } if bytes >= total => break,
            Outcome::PartStored { bytes } if bytes > offset => offset = bytes,
            _ => return Err(unavailable(Refusal::UploadIncomplete)),
        }
    }
    propose(replica, Command::StoreComponent { component, version }).await.map(drop)
}

/// Proposes a command. A refusal is an error, after which the caller starts again.
pub async fn propose(replica: &Replica, command: Command) -> Result<Outcome, ErrorReply> {
    let entry = replica.entry(replica.reader.router().layout(), command);
    match decode(&replica.propose(encode(&entry)).await?) {
        Ok(Outcome::Refused(refusal)) => Err(unavailable(refusal)),
        Ok(outcome) => Ok(outcome),
        Err(error) => Err(unavailable(error)),
    }
}

/// Sends a request to a shard's leader. Returns `None` if none responds within `limit`.
pub async fn send(
    node: &LocalNode,
    shard: ShardId,
    request: CatalogRequest,
    limit: Duration,
) -> Option<CatalogReply> {
    match send_to_leader(node, shard, LeaderRequest::Catalog(request), limit).await? {
        LeaderReply::Catalog(reply) => Some(reply),
        _ => None,
    }
}

/// Returns true for a replica that this node must keep up to date. Shard 0 installs each version in
/// the entry that makes it.
fn follows_catalog(node: &LocalNode, replica: &Replica) -> bool {
    if is_injected(Bug::SkipRemovedShards)
        && !replica.reader.header().needs_whole_catalog(replica.id)
    {
        return false;
    }
    replica.id != ShardId::SYSTEM && replica.id != Catalog::SHARD && node.serves(replica.id)
}

fn installed(replica: &Replica) -> CatalogVersion {
    replica.reader.header().installed_catalog(replica.id)
}

/// Returns an update to version `latest` or a later one. Every applied version is committed, so any
/// replica of shard 0 that has one will do.
async fn fetch_update(
    node: &LocalNode,
    installed: CatalogVersion,
    latest: CatalogVersion,
) -> Result<CatalogUpdate, ErrorReply> {
    if let Ok(local) = local_replica(node, Catalog::SHARD)
        && local.reader.header().catalog >= latest
        && let Ok(Some(update)) = read_update(&local, installed).await
    {
        return Ok(*update);
    }
    match send(node, Catalog::SHARD, CatalogRequest::Update { installed }, FETCH_WAIT).await {
        Some(CatalogReply::Update(Some(update))) if update.version >= latest => Ok(*update),
        _ => Err(unavailable("shard 0 has not sent the catalog")),
    }
}

async fn read_update(
    replica: &Replica,
    installed: CatalogVersion,
) -> Result<Option<Box<CatalogUpdate>>, HostError> {
    let read = replica.reader.fetch(move |view, header| {
        let update = Catalog::update(view, &header, installed)?;
        // A restore loads the records before shard 0 installs them.
        Ok((update.version == header.catalog).then(|| update.into()))
    });
    read.await
}

async fn fetch_part(
    node: &LocalNode,
    component: ComponentHash,
    offset: u64,
) -> Result<ComponentPart, ErrorReply> {
    if let Ok(local) = local_replica(node, Catalog::SHARD)
        && let Ok(Some(part)) = read_part(&local, component, offset).await
    {
        return Ok(part);
    }
    match send(node, Catalog::SHARD, CatalogRequest::Part { component, offset }, FETCH_WAIT).await {
        Some(CatalogReply::Part(Some(part))) => Ok(part),
        // A later version may have removed the component. The next update does not need it then.
        _ => Err(unavailable(format_args!("shard 0 has not sent component {component}"))),
    }
}

fn unavailable(reason: impl std::fmt::Display) -> ErrorReply {
    ErrorReply::Unavailable { reason: reason.to_string() }
}

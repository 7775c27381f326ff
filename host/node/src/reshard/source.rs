//! A shard's side of a reshard: sends its state to the targets, and votes on the switch.
//!
//! Guarantees that progress is recorded only after the targets have stored what it covers. All of
//! it is replicated, so any leader can continue, and two that overlap do no harm. Out of scope:
//! what to send (`aspen_core::reshard_export`), and when (`driver.rs`).

use std::collections::BTreeSet;
use std::sync::Arc;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::change::ChangeSet;
use aspen_core::entry::{ReshardStep, SentPage};
use aspen_core::ids::{CatalogVersion, Revision, ShardId};
use aspen_core::key::Key;
use aspen_core::placement::LayoutChange;
use aspen_core::reshard_export::{self, Export};
use aspen_core::state::{Catalog, Header};
use aspen_core::view::HostError;
use aspen_protocol::request::Resharding;
use aspen_protocol::{ErrorReply, ReshardStatus};
use futures::future::try_join_all;
use tokio::time::{Instant, sleep};

use crate::catalog::Installer;
use crate::limits::{
    POLL_INTERVAL, RESHARD_BACKLOG_BYTES, RESHARD_CHANGES_BYTES, RESHARD_STEP_WAIT,
    RESHARD_THROTTLE_MAX,
};
use crate::peer::{ReshardError, ReshardReply, ReshardRequest};
use crate::replica::{Replica, failed};
use crate::replication::{LocalNode, synced_leader};
use crate::reshard::step::{propose, unresponsive};

/// The shard whose lease counter covers the shards outside the layout. Every layout has it, so it
/// outlasts their Raft groups, and a restore raises its counter above those of the old cluster.
pub(super) const LEASE_COUNTER_SHARD: ShardId = ShardId::new(0);

/// One request of the driver.
struct Source<'a> {
    node: &'a LocalNode,
    installer: &'a Installer,
    replica: &'a Replica,
    change: LayoutChange,
}

/// Serves the driver's request on a shard's leader.
pub async fn serve(
    node: &LocalNode,
    installer: &Installer,
    replica: &Replica,
    change: LayoutChange,
    request: ReshardRequest,
) -> Result<ReshardReply, ReshardError> {
    let source = Source { node, installer, replica, change };
    // A new leader may not have applied the driver's last step.
    replica.confirm_and_apply().await.map_err(|_| unresponsive(replica.id))?;
    let reply = match request {
        ReshardRequest::Copy { scans } => source.copy(scans).await,
        ReshardRequest::Prepare { catalog } => source.prepare(catalog).await,
        ReshardRequest::Vote { attempt, catalog } => source.vote(attempt, catalog).await,
        ReshardRequest::CheckQuotas => source.check_quotas().await,
        ReshardRequest::SendLeaseCounter => {
            source.send_lease_counter(change.new_shards()).await.map(|()| ReshardReply::Prepared)
        }
    };
    // Slowing the clients does not help a job that is blocked.
    reply.inspect_err(|_| replica.reshard_throttle.lift())
}

/// Reports a shard's size and its progress.
pub async fn status(
    node: &LocalNode,
    Resharding { shard, plan }: Resharding,
) -> Result<ReshardStatus, ErrorReply> {
    let replica = synced_leader(node, shard).await?;
    let bytes = replica.reader.record_bytes();
    let mut shared_bytes = 0;
    if plan.is_some() && shard == Catalog::SHARD {
        let read = replica
            .reader
            .offload(|reader| reader.read(|view, _| reshard_export::shared_bytes(view)));
        shared_bytes = read.await.map_err(failed)?;
    }
    let status = replica.reader.inspect(move |_, resident, header| {
        let leases = &resident.leases;
        Ok(ReshardStatus {
            keys: header.keys,
            bytes,
            shared_bytes,
            leases: leases.len() as u64,
            split_lease: plan
                .and_then(|change| reshard_export::split_lease(leases, &change, shard)),
            progress: header.reshard,
        })
    });
    status.await.map_err(failed)
}

impl Source<'_> {
    /// Returns the shard's header, if it takes part in this job.
    fn header(&self) -> Result<Header, ReshardError> {
        let header = self.replica.reader.header();
        let is_current = header.reshard.to == self.change.to && header.reshard.is_undecided();
        if is_current { Ok(header) } else { Err(ReshardError::Outdated) }
    }

    fn failed(&self) -> impl Fn(HostError) -> ReshardError + use<> {
        let shard = self.replica.id;
        move |_| unresponsive(shard)
    }

    fn hold(&self) -> Result<Revision, ReshardError> {
        self.replica.reader.status().change_log.hold.ok_or(ReshardError::Outdated)
    }

    /// Sends the next changes, and then the next page of keys if it has caught up.
    async fn copy(&self, scans: bool) -> Result<ReshardReply, ReshardError> {
        let before = self.header()?;
        let after = self.hold()?;
        let through = self.send_changes(after).await?;
        let is_behind = through < before.revision;
        let mut page = None;
        if scans && !is_behind && !before.reshard.is_scanned {
            page = Some(self.send_page().await?);
        }
        let is_scanned = page.as_ref().map_or(before.reshard.is_scanned, |it| it.next.is_none());
        let is_busy = through > after;
        if is_busy || page.is_some() {
            let sent = ReshardStep::Sent { through, page };
            propose(self.node, self.change, self.replica.id, sent).await?;
        }
        // Clients that wait for the copy gain nothing if it pauses.
        let is_busy = is_busy && !self.replica.reshard_throttle.is_on();
        Ok(ReshardReply::Copied { is_scanned, is_behind, is_busy })
    }

    async fn send_page(&self) -> Result<SentPage, ReshardError> {
        let change = self.change;
        let read = self.replica.reader.offload(move |reader| {
            reader.read(|view, header| Export::of_page(view, &header, &change))
        });
        let (export, page) = read.await.map_err(self.failed())?;
        self.send_records(export).await.map(|()| page)
    }

    /// Sends the keys that changed after a revision. Returns the last revision that this covers.
    async fn send_changes(&self, after: Revision) -> Result<Revision, ReshardError> {
        let Self { replica, change, .. } = *self;
        let shard = replica.id;
        let collect = move |(keys, bytes): &mut (BTreeSet<Key>, usize), set: &ChangeSet| {
            let has_capacity = *bytes <= RESHARD_CHANGES_BYTES && set.layout().is_none();
            *bytes += set.bytes();
            let changed = set.changes.iter().map(|it| &it.key).filter(|_| has_capacity);
            keys.extend(
                changed.filter(|it| !change.copies(shard, it.as_bytes()).is_empty()).cloned(),
            );
            has_capacity
        };
        let found = replica.reader.fold_changes(after, (BTreeSet::new(), 0), collect).await;
        let Ok(((keys, bytes), read)) = found.map_err(self.failed())? else {
            let remedy = match replica.reader.header().space_alarm {
                Some(_) => ", because a node is low on disk space: free up space, and",
                None => ":",
            };
            let reason =
                format!("{shard} has discarded changes that were not copied{remedy} reshard again");
            let is_lost = self.hold()? == after;
            return Err(if is_lost {
                ReshardError::Impossible(reason)
            } else {
                ReshardError::Outdated
            });
        };
        self.throttle(read.through.get().saturating_sub(after.get()), bytes);
        let keys: Arc<[Key]> = keys.into_iter().collect();
        let mut sent = 0;
        while sent < keys.len() && !is_injected(Bug::SkipChanges) {
            let keys = keys.clone();
            let read = replica.reader.offload(move |reader| {
                reader.read(|view, header| Export::of_keys(view, &header, &change, &keys[sent..]))
            });
            let (export, count) = read.await.map_err(self.failed())?;
            self.send_records(export).await?;
            sent += count;
        }
        Ok(read.through)
    }

    /// Slows the clients until the next step if their last `writes` were too much for one step, or
    /// would have been. The next writes are assumed to be as large.
    fn throttle(&self, writes: u64, bytes: usize) {
        let throttle = &self.replica.reshard_throttle;
        let allowed = (writes * RESHARD_BACKLOG_BYTES as u64).checked_div(bytes as u64);
        let is_needed = throttle.is_reached() || bytes > RESHARD_BACKLOG_BYTES;
        match allowed.filter(|_| is_needed && !is_injected(Bug::UnthrottledWriters)) {
            Some(allowed) => throttle.limit(allowed.max(1), RESHARD_THROTTLE_MAX),
            None => throttle.lift(),
        }
    }

    async fn send_records(&self, mut export: Export) -> Result<(), ReshardError> {
        if export.has_ttls() {
            let add = self.replica.reader.inspect(move |_, resident, _| {
                export.add_leases(&resident.leases);
                Ok(export)
            });
            export = add.await.map_err(self.failed())?;
        }
        // These have the same revision, so their order does not matter.
        let imports = export.into_imports().map(|(target, import)| {
            propose(self.node, self.change, target, ReshardStep::Import(import))
        });
        try_join_all(imports).await.map(drop)
    }

    /// Does what could make the pause fail or last long.
    async fn prepare(&self, catalog: CatalogVersion) -> Result<ReshardReply, ReshardError> {
        self.header()?;
        self.check_leases().await?;
        self.install(catalog).await?;
        Ok(ReshardReply::Prepared)
    }

    /// Waits until the shard has a version of the catalog.
    async fn install(&self, catalog: CatalogVersion) -> Result<(), ReshardError> {
        if is_injected(Bug::StaleCatalog)
            || self.installer.wait(self.replica, catalog, RESHARD_STEP_WAIT / 2).await
        {
            return Ok(());
        }
        let shard = self.replica.id;
        Err(ReshardError::Blocked(format!("{shard} is still installing the catalog")))
    }

    /// Fails if the keys of a lease would go to different shards.
    async fn check_leases(&self) -> Result<(), ReshardError> {
        let change = self.change;
        let shard = self.replica.id;
        if !change.is_source(shard) {
            return Ok(());
        }
        let split = self.replica.reader.inspect(move |_, resident, _| {
            Ok(reshard_export::split_lease(&resident.leases, &change, shard))
        });
        match split.await.map_err(self.failed())? {
            Some(lease) => Err(ReshardError::Blocked(ReshardStatus::split_lease_message(lease))),
            None => Ok(()),
        }
    }

    /// Reports the first quota without a tag of which the shard would get more than its share.
    async fn check_quotas(&self) -> Result<ReshardReply, ReshardError> {
        self.header()?;
        let reply = self.replica.reader.inspect(|_, resident, _| {
            for quota in resident.quotas.iter() {
                if let Some((unit, used, share)) = quota.next_excess() {
                    let prefix = quota.prefix.clone();
                    return Ok(ReshardReply::OverQuota { prefix, unit, used, share });
                }
            }
            Ok(ReshardReply::Prepared)
        });
        reply.await.map_err(self.failed())
    }

    /// Makes `targets` number their leases above those that this shard has issued or skipped.
    async fn send_lease_counter(
        &self,
        targets: impl Iterator<Item = ShardId>,
    ) -> Result<(), ReshardError> {
        let Self { node, change, .. } = *self;
        let last = self.header()?.last_lease;
        let mut sent = vec![];
        for target in targets {
            sent.push(propose(node, change, target, ReshardStep::SkipLeases { last }));
        }
        try_join_all(sent).await.map(drop)
    }

    /// Sends the state that is not in the change log. Returns true if this shard has counted its
    /// quotas under the next layout.
    async fn send_settings(&self, attempt: u32) -> Result<bool, ReshardError> {
        let Self { node, replica, change, .. } = *self;
        let shard = replica.id;
        self.check_leases().await?;
        let read = replica.reader.inspect(move |_, resident, header| {
            let is_counted = resident.quotas.first_uncounted_next().is_none();
            let mut settings = vec![];
            if change.is_source(shard) {
                settings = reshard_export::settings(resident, &header, &change, attempt);
            }
            Ok((header, is_counted, settings))
        });
        let (header, is_counted, settings) = read.await.map_err(self.failed())?;
        if header.sealed_by() != Some(attempt) || header.reshard.to != change.to {
            return Err(ReshardError::Outdated);
        }

        let sent = settings
            .into_iter()
            .map(|(target, page)| propose(node, change, target, ReshardStep::Settings(page)));
        try_join_all(sent).await.map(|_| is_counted)
    }

    /// Waits until the sealed state is final, and sends what the targets lack of it.
    async fn vote(
        &self,
        attempt: u32,
        catalog: CatalogVersion,
    ) -> Result<ReshardReply, ReshardError> {
        let until = Instant::now() + RESHARD_STEP_WAIT;
        let has_prepares =
            || self.replica.reader.locks().all_prepared().any(|it| it.1.is_prepared());
        while has_prepares() && !is_injected(Bug::SwitchWithPrepares) {
            if Instant::now() >= until || self.header()?.sealed_by() != Some(attempt) {
                return Err(ReshardError::Outdated);
            }
            sleep(POLL_INTERVAL).await;
        }
        // An installation may write descriptors, so it precedes the vote on the revision.
        self.install(catalog).await?;
        let Header { revision, clock, reshard, .. } = self.header()?;
        let changes = async {
            if !self.change.is_source(self.replica.id) {
                return Ok(());
            }
            let mut through = self.hold()?;
            while through < revision {
                let next = self.send_changes(through).await?;
                through = Some(next).filter(|it| *it > through).ok_or(ReshardError::Outdated)?;
            }
            Ok(())
        };
        // The counter of a shard that leaves is final now. It would be lost with the Raft group.
        let keeper = (!self.change.to.has(self.replica.id)).then_some(LEASE_COUNTER_SHARD);
        let counter = self.send_lease_counter(keeper.into_iter());
        let ((), (), is_counted) =
            futures::try_join!(changes, counter, self.send_settings(attempt))?;
        self.replica.reshard_throttle.lift();
        if !is_counted || !reshard.is_scanned {
            return Err(ReshardError::Outdated);
        }
        Ok(ReshardReply::Voted { revision, time: clock })
    }
}

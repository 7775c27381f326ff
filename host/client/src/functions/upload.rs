//! Uploads a component to every shard, in one entry or in parts.
//!
//! Guarantees that the alias points to the component on every shard when [`Functions::upload`]
//! returns. Parts left by an interrupted upload expire after 15 minutes. A component of up to 2 MiB
//! is sent in one entry; a larger one is sent in 1 MiB parts, followed by an entry that assembles
//! them. No parts are sent to a shard that already has the component.

use aspen_core::entry::{Command, Outcome, Upload, UploadPart};
use aspen_core::ids::{ComponentHash, Name, ShardId};
use aspen_core::limits::{COMPONENT_BYTES_MAX, LARGE_COMPONENT_BYTES_MAX, UPLOAD_PART_BYTES_MAX};
use aspen_core::refusal::Refusal;
use bytes::Bytes;

use crate::arguments::to_name;
use crate::client::Client;
use crate::client::requests::update_shards;
use crate::error::Error;
use crate::handles::Functions;
use crate::tables::dependents::Deployment;

/// Maximum number of times to restart an upload whose parts expired on a shard before it completed.
const RESTARTS_MAX: u32 = 2;

/// The progress of an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UploadProgress {
    /// Number of bytes delivered, summed over all shards.
    pub sent: u64,
    /// Total bytes to send: the component size times the shard count.
    pub total: u64,
}

impl Functions<'_> {
    /// Stores a component on every shard and points `name` to it. Registers the component's
    /// tables, and waits for their index builds and migrations.
    ///
    /// # Errors
    /// `FailedPrecondition` if a table is incompatible, a row violates the new schema, or an
    /// effect is not [allowed](Self::allowing); nothing has changed.
    /// `InvalidArgument` if the component is invalid or too large. `OutcomeUnknown` if some shards
    /// may have been updated; repeat the request to update the remaining shards.
    pub async fn upload(
        self,
        name: &str,
        component: impl Into<Bytes>,
    ) -> Result<ComponentHash, Error> {
        self.upload_with(name, component, |_| {}).await
    }

    /// Like [`Self::upload`], but calls `progress` after each part or whole component is delivered.
    ///
    /// # Errors
    /// `FailedPrecondition` if a table is incompatible, a row violates the new schema, or an
    /// effect is not [allowed](Self::allowing); nothing has changed.
    /// `InvalidArgument` if the component is invalid or too large. `OutcomeUnknown` if some shards
    /// may have been updated; repeat the request to update the remaining shards.
    pub async fn upload_with(
        self,
        name: &str,
        component: impl Into<Bytes>,
        progress: impl Fn(UploadProgress),
    ) -> Result<ComponentHash, Error> {
        let name = to_name(name)?;
        let bytes: Bytes = component.into();
        let limit = LARGE_COMPONENT_BYTES_MAX;
        if bytes.len() > limit {
            return Err(Error::invalid(format!(
                "component is {} bytes; the limit is {limit}",
                bytes.len()
            )));
        }
        let hash = ComponentHash::of(&bytes);
        let bytes = &bytes;
        let progress = &progress;
        let store = |name| async move {
            let name = &name;
            let store = |client: Client| async move {
                client.functions().store(name, bytes, hash, progress).await
            };
            self.client.rerouting(store).await
        };
        let deployment = Deployment { alias: &name, canary: None, allow: self.allow };
        self.deploy_with(deployment, hash, Some(bytes), None, store).await.map(|()| hash)
    }

    async fn store(
        self,
        name: &Name,
        bytes: &Bytes,
        hash: ComponentHash,
        progress: impl Fn(UploadProgress),
    ) -> Result<(), Error> {
        let size = bytes.len() as u64;
        let total = size * self.client.router().all().count() as u64;
        let progress = &progress;
        // Concurrent uploads would only compete for bandwidth and for the compiler.
        let uploaded = update_shards(self.client.router().all().collect(), 1, |shard| async move {
            let before = size * u64::from(shard.get());
            let sent = |sent: u64| progress(UploadProgress { sent: before + sent, total });
            if bytes.len() <= COMPONENT_BYTES_MAX {
                self.upload_whole(shard, name, bytes, hash).await?;
            } else {
                self.upload_parts(shard, name, bytes, hash, sent).await?;
            }
            sent(size);
            Ok::<_, Error>(())
        });
        uploaded.await.map(drop)
    }

    async fn upload_whole(
        self,
        shard: ShardId,
        name: &Name,
        bytes: &Bytes,
        hash: ComponentHash,
    ) -> Result<(), Error> {
        let upload = Upload { name: name.clone(), bytes: bytes.clone() };
        match self.client.must_propose(shard, &Command::Upload(upload)).await? {
            Outcome::Uploaded { component } if component == hash => Ok(()),
            _ => Err(Error::bad_outcome()),
        }
    }

    async fn upload_parts(
        self,
        shard: ShardId,
        name: &Name,
        bytes: &Bytes,
        component: ComponentHash,
        sent: impl Fn(u64),
    ) -> Result<(), Error> {
        let point = Command::Point { name: name.clone(), component, source: None };
        match self.client.propose(shard, &point).await? {
            Outcome::AliasSet => return Ok(()),
            Outcome::Refused(Refusal::ComponentUnknown) => {}
            Outcome::Refused(refusal) => return Err(refusal.into()),
            _ => return Err(Error::bad_outcome()),
        }
        let mut restarts = 0;
        loop {
            self.send_parts(shard, bytes, component, &sent).await?;
            let finish = Command::FinishUpload { name: name.clone(), component };
            match self.client.propose(shard, &finish).await? {
                Outcome::Uploaded { component: uploaded } if uploaded == component => return Ok(()),
                Outcome::AliasSet => return Ok(()),
                // The parts expired during the upload.
                Outcome::Refused(Refusal::UploadIncomplete) if restarts < RESTARTS_MAX => {}
                Outcome::Refused(refusal) => return Err(refusal.into()),
                _ => return Err(Error::bad_outcome()),
            }
            restarts += 1;
        }
    }

    /// Sends the parts that the shard is missing, resuming from the offset that it reports.
    async fn send_parts(
        self,
        shard: ShardId,
        bytes: &Bytes,
        component: ComponentHash,
        sent: impl Fn(u64),
    ) -> Result<(), Error> {
        let total = bytes.len() as u64;
        let mut offset = 0;
        let mut restarts = 0;
        while offset < total {
            let start = offset as usize;
            let end = bytes.len().min(start + UPLOAD_PART_BYTES_MAX);
            let part = UploadPart { component, total, offset, bytes: bytes.slice(start..end) };
            let stored = match self.client.must_propose(shard, &Command::UploadPart(part)).await? {
                Outcome::PartStored { bytes } if bytes <= total => bytes,
                _ => return Err(Error::bad_outcome()),
            };
            if stored <= offset {
                restarts += 1;
                let refusal = Refusal::UploadIncomplete;
                if restarts > RESTARTS_MAX {
                    return Err(refusal.into());
                }
            }
            offset = stored;
            sent(offset);
        }
        Ok(())
    }
}

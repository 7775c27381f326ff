//! Uploads a component to every shard, in one entry or in parts.
//!
//! Guarantees that the alias points to the component on every shard when [`Client::upload`]
//! returns. Parts left by an interrupted upload expire after 15 minutes. A component of up to 2 MiB
//! is sent in one entry; a larger one is sent in 1 MiB parts, followed by an entry that assembles
//! them. No parts are sent to a shard that already has the component.

use aspen_core::ids::{ComponentHash, Name, ShardId};
use aspen_core::limits::{COMPONENT_BYTES_MAX, LARGE_COMPONENT_BYTES_MAX, UPLOAD_PART_BYTES_MAX};
use aspen_core::protocol::{Command, Outcome, Upload, UploadPart};
use aspen_core::refusal::Refusal;
use bytes::Bytes;
use snafu::ensure;

use crate::arguments::to_name;
use crate::client::Client;
use crate::error::*;

/// Maximum number of restarts if a shard's parts expire before the upload completes.
const RESTARTS_MAX: u32 = 2;

/// The progress of an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UploadProgress {
    /// Bytes delivered, summed over all shards.
    pub sent: u64,
    /// Total bytes to send: the component size times the shard count.
    pub total: u64,
}

impl Client {
    /// Stores a component on every shard and points `name` to it.
    pub async fn upload(
        &self,
        name: &str,
        component: impl Into<Bytes>,
    ) -> Result<ComponentHash, WriteError> {
        self.upload_with(name, component, |_| {}).await
    }

    /// Like [`Self::upload`], but calls `progress` after each part or whole component is delivered.
    pub async fn upload_with(
        &self,
        name: &str,
        component: impl Into<Bytes>,
        progress: impl Fn(UploadProgress),
    ) -> Result<ComponentHash, WriteError> {
        let name = to_name(name)?;
        let bytes: Bytes = component.into();
        let limit = LARGE_COMPONENT_BYTES_MAX;
        ensure!(bytes.len() <= limit, ComponentSnafu { bytes: bytes.len(), limit });
        let hash = ComponentHash::of(&bytes);
        let size = bytes.len() as u64;
        let total = size * self.router().all().count() as u64;
        let (name, bytes, progress) = (&name, &bytes, &progress);
        let uploaded = self.on_each_shard(|shard| async move {
            let before = size * u64::from(shard.get());
            let sent = |sent: u64| progress(UploadProgress { sent: before + sent, total });
            if bytes.len() <= COMPONENT_BYTES_MAX {
                self.upload_whole(shard, name, bytes, hash).await?;
            } else {
                self.upload_parts(shard, name, bytes, hash, sent).await?;
            }
            sent(size);
            Ok::<_, WriteError>(())
        });
        uploaded.await.map(|_| hash)
    }

    async fn upload_whole(
        &self,
        shard: ShardId,
        name: &Name,
        bytes: &Bytes,
        hash: ComponentHash,
    ) -> Result<(), WriteError> {
        let upload = Upload { name: name.clone(), bytes: bytes.clone() };
        match self.must_propose(shard, &Command::Upload(upload)).await? {
            Outcome::Uploaded { component } if component == hash => Ok(()),
            _ => Err(RequestError::Protocol.into()),
        }
    }

    async fn upload_parts(
        &self,
        shard: ShardId,
        name: &Name,
        bytes: &Bytes,
        component: ComponentHash,
        sent: impl Fn(u64),
    ) -> Result<(), WriteError> {
        let point = Command::Point { name: name.clone(), component, source: None };
        match self.propose(shard, &point).await? {
            Outcome::Pointed => return Ok(()),
            Outcome::Refused(Refusal::ComponentUnknown) => {}
            Outcome::Refused(refusal) => return RefusalSnafu { refusal }.fail(),
            _ => return Err(RequestError::Protocol.into()),
        }
        let mut restarts = 0;
        loop {
            self.send_parts(shard, bytes, component, &sent).await?;
            let finish = Command::FinishUpload { name: name.clone(), component };
            match self.propose(shard, &finish).await? {
                Outcome::Uploaded { component: uploaded } if uploaded == component => return Ok(()),
                Outcome::Pointed => return Ok(()),
                // The parts expired during the upload.
                Outcome::Refused(Refusal::UploadIncomplete) if restarts < RESTARTS_MAX => {}
                Outcome::Refused(refusal) => return RefusalSnafu { refusal }.fail(),
                _ => return Err(RequestError::Protocol.into()),
            }
            restarts += 1;
        }
    }

    /// Sends the parts that the shard does not have; the shard says where to continue.
    async fn send_parts(
        &self,
        shard: ShardId,
        bytes: &Bytes,
        component: ComponentHash,
        sent: impl Fn(u64),
    ) -> Result<(), WriteError> {
        let total = bytes.len() as u64;
        let (mut offset, mut restarts) = (0, 0);
        while offset < total {
            let start = offset as usize;
            let end = bytes.len().min(start + UPLOAD_PART_BYTES_MAX);
            let part = UploadPart { component, total, offset, bytes: bytes.slice(start..end) };
            let stored = match self.must_propose(shard, &Command::UploadPart(part)).await? {
                Outcome::PartStored { bytes } if bytes <= total => bytes,
                _ => return Err(RequestError::Protocol.into()),
            };
            if stored <= offset {
                restarts += 1;
                let refusal = Refusal::UploadIncomplete;
                ensure!(restarts <= RESTARTS_MAX, RefusalSnafu { refusal });
            }
            offset = stored;
            sent(offset);
        }
        Ok(())
    }
}

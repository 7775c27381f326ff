//! Uploads a component to shard 0, from which the cluster distributes it.
//!
//! A component of up to 2 MiB is sent with its deployment. A larger one is sent first, in parts of
//! 1 MiB, unless the cluster has it. Parts left by an interrupted upload expire after 15 minutes.

use aspen_core::entry::{CatalogChange, Command, Deployment, Outcome, Source, UploadPart};
use aspen_core::ids::ComponentHash;
use aspen_core::limits::{COMPONENT_BYTES_MAX, LARGE_COMPONENT_BYTES_MAX, UPLOAD_PART_BYTES_MAX};
use aspen_core::refusal::Refusal;
use aspen_core::state::Catalog;
use bytes::Bytes;

use crate::arguments::to_name;
use crate::error::{Error, ErrorKind};
use crate::handles::Functions;

/// Maximum number of times to restart an upload whose parts were lost before it completed.
const RESTARTS_MAX: u32 = 2;

/// The progress of an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UploadProgress {
    /// Number of bytes delivered.
    pub sent: u64,
    /// The size of the component in bytes.
    pub total: u64,
}

impl Functions<'_> {
    /// Stores a component and points `name` to it. Registers the component's tables, and waits for
    /// their index builds and migrations. Every call that starts afterward runs the component.
    ///
    /// # Errors
    /// `FailedPrecondition` if the component would break the alias's callers, a table or a timer
    /// and that is not [allowed](Self::allowing), or if a row violates the new schema; nothing has
    /// changed. `InvalidArgument` if the component is invalid or too large. `OutcomeUnknown` if a
    /// shard is unavailable; the cluster completes a committed change by itself.
    pub async fn upload(
        self,
        name: &str,
        component: impl Into<Bytes>,
    ) -> Result<ComponentHash, Error> {
        self.upload_with(name, component, |_| {}).await
    }

    /// Like [`Self::upload`], but calls `progress` after each part is delivered.
    ///
    /// # Errors
    /// The same as [`Self::upload`].
    pub async fn upload_with(
        self,
        name: &str,
        component: impl Into<Bytes>,
        progress: impl Fn(UploadProgress),
    ) -> Result<ComponentHash, Error> {
        let bytes = component.into();
        let deployment = self.deployment(name, &bytes)?;
        let component = deployment.component;
        Box::pin(self.send(deployment, &bytes, progress)).await.map(|()| component)
    }

    /// Has the cluster check an upload, and reports to the observer the schema changes that it
    /// would make. Changes nothing, and reads no rows.
    ///
    /// # Errors
    /// `FailedPrecondition` if the upload would be refused.
    pub async fn plan(self, name: &str, component: impl Into<Bytes>) -> Result<(), Error> {
        let bytes = component.into();
        let deployment = Deployment { is_dry_run: true, ..self.deployment(name, &bytes)? };
        Box::pin(self.send(deployment, &bytes, |_| {})).await
    }

    fn deployment(self, name: &str, bytes: &Bytes) -> Result<Deployment, Error> {
        let alias = to_name(name)?;
        if bytes.len() > LARGE_COMPONENT_BYTES_MAX {
            return Err(Refusal::ComponentTooLarge { bytes: bytes.len() as u64 }.into());
        }
        let is_small = bytes.len() <= COMPONENT_BYTES_MAX;
        Ok(Deployment {
            alias,
            component: ComponentHash::of(bytes),
            source: if is_small { Source::Bytes(bytes.clone()) } else { Source::Stored },
            canary: None,
            allow: self.allow,
            is_dry_run: false,
        })
    }

    async fn send(
        self,
        deployment: Deployment,
        bytes: &Bytes,
        progress: impl Fn(UploadProgress),
    ) -> Result<(), Error> {
        if self.tables.observer.is_some()
            && let Ok(schemas) = aspen_tables::component::schemas(bytes)
        {
            self.announce(&schemas).await;
        }

        // The first attempt shows whether the cluster needs the parts of a large component.
        let component = deployment.component;
        let mut result = self.submit(&deployment).await;
        let mut uploads = 0;
        while deployment.source == Source::Stored && is_unknown(&result) {
            if uploads > RESTARTS_MAX {
                result = Err(Refusal::UploadIncomplete.into());
                break;
            }
            uploads += 1;
            result = match self.send_parts(bytes, component, &progress).await {
                Ok(()) => self.submit(&deployment).await,
                Err(error) => Err(error),
            };
        }

        // Unused parts would count against the client's share until they expire.
        let is_unused = match &result {
            Ok(()) => deployment.is_dry_run,
            Err(error) => {
                !matches!(error.kind(), ErrorKind::OutcomeUnknown | ErrorKind::Unavailable)
            }
        };
        if uploads > 0 && is_unused {
            let _ = self.client.propose(Catalog::SHARD, &Command::AbortUpload(component)).await;
        }
        if result.is_ok() && uploads == 0 {
            let total = bytes.len() as u64;
            progress(UploadProgress { sent: total, total });
        }
        result
    }

    async fn submit(self, deployment: &Deployment) -> Result<(), Error> {
        if !deployment.is_dry_run {
            return self.deploy(deployment.clone()).await;
        }
        match self.tables.submit(&CatalogChange::Deploy(deployment.clone())).await? {
            Outcome::CatalogChanged { .. } => Ok(()),
            Outcome::Refused(refusal) => Err(refusal.into()),
            _ => Err(Error::bad_outcome()),
        }
    }

    /// Sends the parts that shard 0 is missing, resuming from the offset that it reports.
    async fn send_parts(
        self,
        bytes: &Bytes,
        component: ComponentHash,
        progress: impl Fn(UploadProgress),
    ) -> Result<(), Error> {
        let total = bytes.len() as u64;
        let mut offset = 0;
        let mut restarts = 0;
        while offset < total {
            let start = offset as usize;
            let end = bytes.len().min(start + UPLOAD_PART_BYTES_MAX);
            let part = UploadPart { component, total, offset, bytes: bytes.slice(start..end) };
            let stored =
                match self.client.must_propose(Catalog::SHARD, &Command::UploadPart(part)).await? {
                    Outcome::PartStored { bytes } if bytes <= total => bytes,
                    _ => return Err(Error::bad_outcome()),
                };
            if stored <= offset {
                restarts += 1;
                if restarts > RESTARTS_MAX {
                    return Err(Refusal::UploadIncomplete.into());
                }
            }
            offset = stored;
            progress(UploadProgress { sent: offset, total });
        }
        Ok(())
    }
}

fn is_unknown(result: &Result<(), Error>) -> bool {
    matches!(result, Err(error) if error.refusal() == Some(&Refusal::ComponentUnknown))
}

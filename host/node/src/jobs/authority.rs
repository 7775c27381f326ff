//! [`Authority`]: what a job may do, according to the current access list.
//!
//! A job runs on a node, which may access every key. Guarantees that it continues only while its
//! submitter could still start it, and while its component's key scope has the tables that it
//! alters. Out of scope: a job that has committed or failed, which must be able to finish.

use std::sync::Arc;

use aspen_core::access::Grant;
use aspen_core::state::{Job, KeyLimit};
use aspen_protocol::authorize::authorize_job;
use aspen_tables::descriptor::Descriptor;

use crate::access::{self, AccessControl, Author, KnownClient};
use crate::catalog::{CheckError, check_key_scope, key_scope};

/// Proof that a job is authorized. A revocation is not acknowledged while this exists.
pub struct Authority {
    /// The submitter, unless it is unrestricted.
    client: Option<Arc<KnownClient>>,
    /// The keys that the job's component may access, or `None` if it may access all.
    pub scope: Option<KeyLimit>,
}

impl Authority {
    /// Authorizes a job. `tables` are the descriptors of those of its tables that are registered.
    pub async fn of(
        access: &AccessControl,
        job: &Job,
        tables: &[Descriptor],
    ) -> Result<Authority, CheckError> {
        access::ensure_current(access).await?;
        let stopped = format!("the job was stopped while {}", job.state());
        let name = job.principal.as_ref().map_or("its submitter".into(), ToString::to_string);
        let client = match access::author(access, job.principal.as_ref(), job.caller) {
            Author::Unrestricted => None,
            Author::Principal(client) => Some(client),
            Author::Revoked => {
                let reason = format!("{stopped}, because {name} has expired or been removed");
                return Err(CheckError::objection(reason));
            }
        };
        if let Some(client) = &client
            && let Err(needs) = authorize_job(&client.grant, &job.spec)
        {
            let reason = format!("{stopped}, because {name} no longer has the permission {needs}");
            return Err(CheckError::objection(reason));
        }

        let mut scope = None;
        if let Some((alias, target)) = job.spec.alias().zip(job.pending.as_ref()) {
            scope = key_scope(access, alias, target.deployer.as_deref());
            for table in tables.iter().filter(|table| table.is_live()) {
                check_key_scope(alias, scope.as_ref(), &table.name)?;
            }
        }
        Ok(Authority { client, scope })
    }

    /// Returns the permissions of the submitter.
    pub fn grant(&self) -> Grant {
        self.client.as_ref().map_or_else(Grant::admin, |client| client.grant.clone())
    }
}

//! Starts and cancels the jobs that drop tables and indexes.
//!
//! Out of scope: following a job (`catalog.rs`), and running it (`aspen-node`).

use aspen_core::entry::{CatalogChange, Command};
use aspen_core::state::Job;
use aspen_tables::schema::check_name;

use crate::error::Error;
use crate::handles::Tables;

impl Tables<'_> {
    /// Cancels a job, and waits until its changes are undone. For a job that has failed, stops the
    /// health checks from reporting it.
    ///
    /// # Errors
    /// `FailedPrecondition` if the job has switched to the new schema.
    pub async fn cancel(self, id: u64) -> Result<(), Error> {
        let cancel = Command::CancelJob { id, spec: self.job(id).await?.spec.into() };
        self.client.must_propose(Job::SHARD, &cancel).await?;
        let undone = self.follow_job(id, |job| !job.is_running()).await;
        undone.map(drop).map_err(|error| error.partial_if(true))
    }

    /// Drops an index and deletes its entries. Calls that read it fail from then on, and deploying
    /// a component that declares it builds it again.
    ///
    /// # Errors
    /// `NotFound` if the table or the index does not exist. Otherwise as for [`Self::wait`].
    pub async fn drop_index(self, table: &str, index: &str) -> Result<(), Error> {
        check_name(table)?;
        check_name(index)?;
        let change = CatalogChange::DropIndex { table: table.into(), index: index.into() };
        self.change_catalog(change).await
    }

    /// Drops a table and deletes its rows.
    ///
    /// # Errors
    /// `NotFound` if the table has never existed. Otherwise as for [`Self::wait`].
    pub async fn drop_table(self, table: &str) -> Result<(), Error> {
        check_name(table)?;
        self.change_catalog(CatalogChange::DropTable { table: table.into() }).await
    }
}

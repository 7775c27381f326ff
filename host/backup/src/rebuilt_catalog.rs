//! [`RebuiltCatalog`]: the catalog after quorum-loss recovery, if shard 0 is lost or outdated.
//!
//! Every shard has installed the aliases, quotas, settings and descriptors, so the most recent copy
//! replaces the records of shard 0. Only shard 0 has the jobs. A job continues unless its tables
//! have changed since its record was written, or it was copying rows. A table whose job is lost
//! gets one that cleans it up.

use std::collections::{BTreeMap, BTreeSet};

use aspen_client::tables::{Descriptor, TableState};
use aspen_core::ids::{Caller, CatalogVersion, Owner, Timestamp};
use aspen_core::key::{Key, Value};
use aspen_core::state::{
    Catalog, CatalogItem, Header, Job, JobFailure, JobPhase, JobSpec, JobTask, Resident,
};
use aspen_core::view::{Alias, HostError, View};

/// The records that replace those of the catalog on shard 0.
pub struct RebuiltCatalog {
    version: CatalogVersion,
    time: Timestamp,
    /// Everything but the tables.
    items: Vec<CatalogItem>,
    tables: BTreeMap<String, Descriptor>,
    /// The jobs of shard 0, oldest first.
    jobs: Vec<Job>,
}

impl RebuiltCatalog {
    /// Reads the copy that a shard has installed. `tables` has the latest descriptors.
    pub fn read(
        view: &dyn View,
        resident: &Resident,
        header: &Header,
        tables: BTreeMap<String, Descriptor>,
    ) -> Result<Self, HostError> {
        let retention = resident.change_log.status().retention;
        let mut items =
            vec![CatalogItem::Retention(retention), CatalogItem::Profile(header.profile)];
        for (name, alias) in view.components().aliases()? {
            items.push(CatalogItem::Alias(name, Alias::clone(&alias)));
        }
        for quota in resident.quotas.iter() {
            items.push(CatalogItem::Quota(quota.prefix.clone(), quota.limit));
        }
        let version = header.catalog.max(CatalogVersion::EMPTY.next());
        Ok(Self { version, time: header.clock, items, tables, jobs: vec![] })
    }

    /// Adds a job of the surviving state of shard 0, which has the descriptors `outdated`.
    pub fn add_job(&mut self, mut job: Job, outdated: &BTreeMap<String, Descriptor>) {
        // If it continued, the job could undo a finished migration or drop a recreated table.
        let has_changed = |name: &String| self.tables.get(name) != outdated.get(name);
        if job.is_running() && job.spec.tables.iter().any(has_changed) {
            let reason = "quorum-loss recovery lost the job's progress; repeat its command";
            job.failure = Some(JobFailure::Rejected(reason.into()));
            job.phase = JobPhase::Finished;
            job.pending = None;
        }
        self.jobs.push(interrupted(job));
    }

    /// Returns the records of the jobs and the catalog, in key order. They all follow the other
    /// records of shard 0.
    pub fn into_records(self) -> BTreeMap<Key, Value> {
        let Self { version, time, mut items, tables, jobs } = self;
        let mut records: BTreeMap<_, _> = jobs.iter().map(Job::to_record).collect();
        let mut last_job = jobs.last().map_or(0, |job| job.id);
        let running = jobs.iter().filter(|job| job.is_running());
        let in_jobs: BTreeSet<_> = running.flat_map(|job| &job.spec.tables).collect();
        for (name, mut table) in tables {
            if table.state == TableState::Dropped {
                continue;
            }
            if table.state != TableState::Ready && !in_jobs.contains(&name) {
                last_job += 1;
                let spec = JobSpec { task: JobTask::CleanUp, tables: vec![name.clone()] };
                let job = Job::new(last_job, spec, Owner::ADMIN, Caller::LOCAL, time);
                records.extend([Job { phase: JobPhase::Cleaning, ..job }.to_record()]);
                if table.is_live() {
                    table = table.entering(TableState::Cleaning);
                }
            }
            items.extend(Value::new(table.encode()).map(|value| CatalogItem::Table(name, value)));
        }

        for item in items {
            let owner = match &item {
                CatalogItem::Alias(_, alias) => alias.current().owner(),
                _ => Owner::ADMIN,
            };
            records.extend([item.into_record(version, owner)]);
        }
        records.extend([Catalog { version, last_removal: version }.to_record()]);
        records
    }
}

/// Returns a job as it continues if the shards are recovered to different times. One that was
/// copying rows is undone, because a lagging shard lacks rows that the job counts as copied.
pub fn interrupted(mut job: Job) -> Job {
    if job.is_undecided() && job.phase != JobPhase::Planning {
        let reason = "quorum-loss recovery discarded the copied rows; deploy again";
        job.failure = Some(JobFailure::Rejected(reason.into()));
    }
    job
}

#[cfg(test)]
mod tests {
    use aspen_client::tables::Schema;

    use super::*;

    fn table(revision: u64, state: TableState) -> BTreeMap<String, Descriptor> {
        let schema = r#"{"name": "t", "version": 1, "key": ["id"], "indexes": [],
            "fields": [{"name": "id", "type": "string"}]}"#;
        let plan = aspen_tables::evolve::plan(None, &Schema::parse(schema.as_bytes()).unwrap());
        let table = Descriptor { revision, state, ..plan.unwrap().target.unwrap() };
        BTreeMap::from([("t".into(), table)])
    }

    /// Recovers a job that is dropping the table, and returns whether it continues.
    fn drop_continues(newest: BTreeMap<String, Descriptor>) -> bool {
        let (version, time) = (CatalogVersion::new(9), Timestamp::default());
        let expected = CatalogItem::Table("t".into(), Value::new(newest["t"].encode()).unwrap());
        let mut catalog =
            RebuiltCatalog { version, time, items: vec![], tables: newest, jobs: vec![] };
        let spec = JobSpec { task: JobTask::DropTable, tables: vec!["t".into()] };
        let job = Job::new(1, spec, Owner::ADMIN, Caller::LOCAL, time);
        catalog.add_job(Job { phase: JobPhase::Cleaning, ..job }, &table(2, TableState::Dropping));

        let continues = catalog.jobs[0].is_running();
        let records = catalog.into_records();
        let mut items = records.iter().filter_map(|(key, it)| CatalogItem::of_record(key, it));
        assert_eq!(items.next(), Some(expected));
        continues
    }

    #[test]
    fn outdated_job_does_not_drop_a_table_that_was_created_again() {
        assert!(drop_continues(table(2, TableState::Dropping)));
        assert!(!drop_continues(table(4, TableState::Ready)));
    }

    #[test]
    fn job_that_was_copying_rows_is_undone() {
        let spec = JobSpec { task: JobTask::DropTable, tables: vec!["t".into()] };
        let job = Job::new(1, spec, Owner::ADMIN, Caller::LOCAL, Timestamp::default());
        let phases =
            [JobPhase::Planning, JobPhase::Copying, JobPhase::Draining, JobPhase::Switching];
        let states = phases.map(|phase| interrupted(Job { phase, ..job.clone() }).state());
        assert_eq!(states, ["planning", "undoing", "undoing", "switching"]);
    }
}

//! [`RebuiltCatalog`]: the catalog after quorum-loss recovery, if shard 0 is lost or outdated.
//!
//! Every shard has installed the aliases, quotas, settings and descriptors, so the most recent copy
//! replaces the records of shard 0. Only shard 0 has the jobs. A table keeps the descriptor that
//! belongs to its job, and a table whose job is lost gets one that cleans it up.

use std::collections::BTreeMap;

use aspen_client::tables::{Descriptor, TableState};
use aspen_core::ids::{Caller, CatalogVersion, Owner, ShardId, Timestamp};
use aspen_core::key::{Key, KeyRange, Value};
use aspen_core::placement::{TABLE_PREFIX, descriptor_key, table_name};
use aspen_core::state::{Catalog, CatalogItem, Header, Job, JobPhase, JobSpec, JobTask, Resident};
use aspen_core::view::{Alias, HostError, View};

/// The records that replace those of the catalog on shard 0.
pub struct RebuiltCatalog {
    version: CatalogVersion,
    time: Timestamp,
    /// Everything but the tables.
    items: Vec<CatalogItem>,
    tables: BTreeMap<String, Descriptor>,
    /// The tables that belong to a running job of shard 0, each with its descriptor there, if any.
    in_jobs: BTreeMap<String, Option<Value>>,
    last_job: u64,
}

impl RebuiltCatalog {
    /// Reads the copy that a shard has installed.
    pub fn read(
        view: &dyn View,
        resident: &Resident,
        header: &Header,
        shard: ShardId,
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
        Ok(Self {
            version: header.catalog,
            time: header.clock,
            items,
            tables: installed_tables(view, shard)?,
            in_jobs: BTreeMap::new(),
            last_job: 0,
        })
    }

    /// Takes over what the surviving state of shard 0 knows about jobs.
    pub fn add_jobs(&mut self, view: &dyn View) -> Result<(), HostError> {
        for job in Job::all(view)? {
            self.last_job = job.id;
            for name in job.spec.tables.iter().filter(|_| job.is_running()) {
                self.in_jobs.insert(name.clone(), Catalog::table(view, name)?);
            }
        }
        Ok(())
    }

    /// Returns the records in key order. They all follow the other records of shard 0.
    pub fn into_records(self) -> BTreeMap<Key, Value> {
        let Self { version, time, mut items, tables, in_jobs, mut last_job } = self;
        let mut records = BTreeMap::new();
        for (name, mut table) in tables {
            if in_jobs.contains_key(&name) || table.state == TableState::Dropped {
                continue;
            }
            if table.state != TableState::Ready {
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
        for (name, descriptor) in in_jobs {
            items.extend(descriptor.map(|descriptor| CatalogItem::Table(name, descriptor)));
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

/// Finds a shard's valid descriptors with a skip scan, which reads two keys for each table.
fn installed_tables(
    view: &dyn View,
    shard: ShardId,
) -> Result<BTreeMap<String, Descriptor>, HostError> {
    let mut tables = BTreeMap::new();
    let mut rest = KeyRange::prefix(TABLE_PREFIX);
    while !rest.is_empty() {
        let mut first = None;
        view.scan(&rest, false, &mut |key, _| {
            first = Some(key.to_vec());
            false
        })?;
        let Some(first) = first else { break };
        rest.start = [&first[..], &[0]].concat().into();
        let Some(name) = table_name(&first) else { continue };
        // A zero is the byte after a slash.
        rest.start = format!("{TABLE_PREFIX}{name}0").into();

        if let Ok(key) = descriptor_key(name, shard)
            && let Some(record) = view.get(&key)?
            && let Ok(table) = Descriptor::decode(name, record.value.as_bytes())
        {
            tables.insert(name.to_string(), table);
        }
    }
    Ok(tables)
}

//! Drives schema changes around the activation of a component.
//!
//! ```text
//! plan -> create tables, add fields, build indexes -> activate -> next version -> migrate rows
//! ```
//!
//! Guarantees that an incompatible component or a failed index build stops the deployment before
//! the component is active. All progress is stored in the cluster, so repeating a deployment
//! resumes it. Out of scope: the sequence of descriptors (`aspen_tables::evolve`).

use aspen_core::ids::Name;
use aspen_core::key::KeyRange;
use aspen_tables::descriptor::{Descriptor, IndexState, Migration, TableState};
use aspen_tables::evolve::{self, Change, Work};
use aspen_tables::layout::{self, ROWS};
use aspen_tables::row::{Row, epoch_of};
use aspen_tables::schema::{Previous, Schema};
use futures::TryStreamExt;

use super::catalog::{COMMITTED, PRIMARY, not_found};
use super::rewrite::{Action, Task};
use crate::error::{Error, ErrorKind};
use crate::handles::{SchemaEvent, Tables};
use crate::options::{ReadAt, ScanOptions};

/// Number of rows that a backfill examines before it rewrites them.
const SCAN_ROWS: usize = 4096;

/// Number of rejected rows that an error names.
const REJECTIONS_SHOWN: usize = 10;

impl Tables<'_> {
    /// Returns the changes that deploying a component with this table would make.
    ///
    /// # Errors
    /// `FailedPrecondition`, with the differences, if the declaration is incompatible.
    pub async fn plan(self, declared: &Schema) -> Result<Vec<Change>, Error> {
        let table = self.stored(&declared.name, PRIMARY, ReadAt::Latest).await?.table;
        Ok(evolve::plan(table.as_ref(), declared)?)
    }

    /// Finishes an interrupted index build, migration or drop.
    ///
    /// # Errors
    /// `NotFound` if the table has never existed. `FailedPrecondition`, naming the rows, if some
    /// cannot be indexed or migrated. A failed index is dropped; a failed migration stays pending.
    /// Also `FailedPrecondition` if an upload stopped before it started its migration.
    pub async fn resume(self, table: &str) -> Result<(), Error> {
        self.finish(table, &|_| true).await?;
        let current = self.stored(table, PRIMARY, ReadAt::Latest).await?.table;
        let Some(current) = current.filter(|it| it.state == TableState::Live) else {
            return Ok(());
        };
        // Only the upload can activate its component on any remaining shards.
        let is_ahead = |(_, it): &(Name, Schema)| it.name == table && it.version > current.version;
        match self.declarations().await?.into_iter().find(is_ahead) {
            None => Ok(()),
            Some((alias, Schema { version, .. })) => Err(Error::precondition(format!(
                "the migration of {table} to version {version} has not started; repeat the upload \
                 of {alias}, or roll it back"
            ))),
        }
    }

    /// Returns the tables that active components and canaries declare, each with its alias. Omits
    /// the aliases that the client may not see.
    pub async fn declarations(self) -> Result<Vec<(Name, Schema)>, Error> {
        let functions = self.client.functions();
        let mut all = vec![];
        let aliases = match functions.list().await {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => vec![],
            aliases => aliases?,
        };
        for alias in aliases {
            for hash in [alias.component].into_iter().chain(alias.canary.map(|(hash, _)| hash)) {
                let schemas = functions.schemas(hash).await?;
                all.extend(schemas.into_iter().map(|schema| (alias.name.clone(), schema)));
            }
        }
        Ok(all)
    }

    /// Finishes any drops, and also the backfill if it is needed. A backfill that cannot succeed
    /// must not block unrelated changes, such as the rollback of the upload that started it.
    async fn finish(
        self,
        table: &str,
        needs_backfill: &(dyn Fn(&Descriptor) -> bool + Sync),
    ) -> Result<(), Error> {
        let mut result = Ok(());
        loop {
            let stored = self.synchronize(table).await?;
            let current = stored.table.as_ref().ok_or_else(|| not_found(table))?;
            let Some((work, mut next)) = current.next_step() else { return result };
            match work {
                Work::Delete(prefixes) => self.delete_keys(current, prefixes).await?,
                Work::Backfill(_) if !needs_backfill(current) => return result,
                Work::Backfill(epoch) => {
                    self.check_migration(current).await?;
                    if let Some(error) = self.backfill(current, epoch).await? {
                        let undo = current.drop_indexes(|it| it.state == IndexState::Building);
                        next = undo.filter(|_| current.migration.is_none()).ok_or(error.clone())?;
                        result = Err(error);
                    }
                }
            }
            self.swap(&stored, &next).await?;
        }
    }

    /// Drops an index and deletes its entries. Calls that read it fail from then on, and deploying
    /// a component that declares it builds it again.
    ///
    /// # Errors
    /// `NotFound` if the table or the index does not exist.
    pub async fn drop_index(self, table: &str, index: &str) -> Result<(), Error> {
        if !self.describe(table).await?.indexes.iter().any(|it| it.index.name == index) {
            return Err(Error::new(ErrorKind::NotFound, format!("{table} has no index {index}")));
        }
        let drop = |table: &Descriptor| table.drop_indexes(|it| it.index.name == index);
        self.change(table, &|table| Ok(table.and_then(drop))).await?;
        self.finish(table, &|_| false).await
    }

    /// Drops a table and deletes its rows.
    ///
    /// # Errors
    /// `NotFound` if the table has never existed.
    pub async fn drop_table(self, table: &str) -> Result<(), Error> {
        self.change(table, &|table| Ok(table.and_then(Descriptor::drop_table))).await?;
        self.finish(table, &|_| false).await
    }

    /// Makes the changes that must precede activation. Returns the tables to migrate after it.
    pub(crate) async fn prepare(
        self,
        alias: &str,
        schemas: Vec<Schema>,
        is_canary: bool,
    ) -> Result<Vec<Schema>, Error> {
        let mut compatible = vec![];
        let mut migrating = vec![];
        let mut plans = vec![];
        for schema in schemas {
            let changes = self.plan(&schema).await?;
            let migrates = changes.contains(&Change::Migrate(schema.version));
            if migrates && is_canary {
                return Err(Error::precondition(format!(
                    "a canary cannot migrate table {}: the current component could not read the \
                     migrated rows",
                    schema.name
                )));
            }
            if migrates {
                self.check_other_aliases(alias, &schema).await?;
            }
            plans.push((schema.name.clone(), changes));
            if migrates { &mut migrating } else { &mut compatible }.push(schema);
        }
        for (table, changes) in &plans {
            changes.iter().for_each(|change| self.notify(SchemaEvent::Planned { table, change }));
        }
        // Register the schemas again in case a concurrent change has dropped one of the indexes.
        while self.register(alias, &compatible).await? {}
        // Calls wait for a migration once the component is active, so fail now if it cannot start.
        for schema in &migrating {
            let stored = self.synchronize(&schema.name).await?;
            let table = stored.table.as_ref().ok_or_else(|| not_found(&schema.name))?;
            let mut next = table.clone();
            while let Some(step) = evolve::register(Some(&next), schema, alias)? {
                next = step;
            }
            // Rewriting the descriptor unchanged checks the permission to write it.
            self.swap(&stored, table).await?;
            // A query without arguments cannot run, but its permission is checked first.
            if let Some(Previous { export, .. }) = &schema.previous
                && let Err(error) =
                    self.client.query(alias, export, &schema.name, &[], ReadAt::Latest).await
                && error.kind() == ErrorKind::PermissionDenied
            {
                return Err(error);
            }
        }
        Ok(migrating)
    }

    /// Refuses to start a migration that would break another alias. Otherwise, uploading a release
    /// candidate under a second name would take the table away from the current release.
    async fn check_other_aliases(self, alias: &str, schema: &Schema) -> Result<(), Error> {
        let name = &schema.name;
        let version = self.describe(name).await?.version;
        if version == schema.version {
            return Ok(());
        }
        for (other, table) in self.declarations().await? {
            if other.as_str() != alias && table.name == *name && table.version == version {
                return Err(Error::precondition(format!(
                    "migrating table {name} would break alias {other}, which uses version \
                     {version}; upload to that alias, or run `aspen function remove {other}` first"
                )));
            }
        }
        Ok(())
    }

    /// Registers schemas and completes their changes. Returns false if all were registered already.
    pub(crate) async fn register(self, alias: &str, schemas: &[Schema]) -> Result<bool, Error> {
        let mut has_changed = false;
        for schema in schemas {
            let next = |table: Option<&Descriptor>| Ok(evolve::register(table, schema, alias)?);
            has_changed |= self.change(&schema.name, &next).await?;
        }
        // Finish every table, so that a failure in one leaves no other half built.
        let mut result = Ok(());
        for schema in schemas {
            let is_incomplete = |table: &Descriptor| {
                table.migration.is_some()
                    || schema.indexes.iter().any(|index| table.readable(&index.name).is_err())
            };
            result = result.and(self.finish(&schema.name, &is_incomplete).await);
        }
        result.map(|()| has_changed)
    }

    /// Stores descriptors until `next` returns `None`. Returns false if it does so immediately.
    async fn change(self, table: &str, next: &Transition<'_>) -> Result<bool, Error> {
        let mut has_changed = false;
        loop {
            let stored = self.synchronize(table).await?;
            let Some(next) = next(stored.table.as_ref())? else { return Ok(has_changed) };
            self.swap(&stored, &next).await?;
            has_changed = true;
        }
    }

    /// Fails if a migration's alias has changed without a registration, as after an interrupted
    /// upload. Rows are passed by position, so another function could swap their fields.
    async fn check_migration(self, table: &Descriptor) -> Result<(), Error> {
        let Some(Migration { alias, function, output, .. }) = &table.migration else {
            return Ok(());
        };
        let is_registered = |schema: Schema| {
            (&schema.name, schema.version) == (&table.name, table.version)
                && schema.previous.as_ref() == Some(function)
                && schema.fields.iter().map(|field| &field.name).eq(output)
        };
        let manifest = self.client.functions().describe(alias).await;
        let manifest = manifest.map_err(|error| error.context(&format!("migration in {alias}")))?;
        if manifest.tables.iter().flat_map(|it| Schema::parse(it.as_bytes())).any(is_registered) {
            return Ok(());
        }
        Err(Error::precondition(format!(
            "{alias} no longer has the migration function registered for {}; upload it again",
            table.name
        )))
    }

    /// Rewrites the rows that are older than `epoch`. Returns the error for any rejected rows.
    async fn backfill(self, table: &Descriptor, epoch: u64) -> Result<Option<Error>, Error> {
        let name = &table.name;
        let mut rows = 0;
        let mut lines = vec![];
        let mut rest = Some(KeyRange::prefix(layout::prefix(name, ROWS)));
        while let Some(range) = rest.take().filter(|_| lines.len() < REJECTIONS_SHOWN) {
            let found = self.find(&range, &|stored| epoch_of(stored) < Some(epoch)).await?;
            let task = |(position, key)| Task { position, key, action: Action::Refresh };
            let tasks = found.keys.clone().into_iter().enumerate().map(task).collect();
            let mut rejections = self.rewrite(table, tasks).await?;
            rejections.truncate(REJECTIONS_SHOWN - lines.len());
            for (position, error) in rejections {
                let key = &found.keys[position];
                let stored = self.client.get(key).await?;
                let row = stored.and_then(|it| Row::decode(table, it.value.as_bytes()).ok());
                let row = row.map_or(aspen_core::key::escape(key), |row| row.describe(&table.key));
                lines.push(format!("\n  row {row}: {error}"));
            }
            (rest, rows) = (found.rest, rows + found.scanned as u64);
            self.notify(SchemaEvent::Rewritten { table: name, rows });
        }
        let summary = match table.migration {
            Some(_) => format!("cannot migrate {name}; fix these rows or the migration function"),
            None => format!("cannot build the new indexes of {name}; fix these rows"),
        };
        let more = if lines.len() == REJECTIONS_SHOWN { "\n  and possibly others" } else { "" };
        let message = format!("{summary}, and upload again:{}{more}", lines.concat());
        Ok((!lines.is_empty()).then(|| Error::precondition(message)))
    }

    /// Deletes the keys of a dropped table or index.
    async fn delete_keys(self, table: &Descriptor, prefixes: Vec<Vec<u8>>) -> Result<(), Error> {
        let mut keys = 0;
        for prefix in prefixes {
            let mut rest = Some(KeyRange::prefix(prefix));
            while let Some(range) = rest {
                let found = self.find(&range, &|_| true).await?;
                let task = |(position, key)| Task { position, key, action: Action::Delete };
                let tasks = found.keys.into_iter().enumerate().map(task).collect();
                if let Some((_, error)) = self.rewrite(table, tasks).await?.pop() {
                    return Err(error.into());
                }
                (rest, keys) = (found.rest, keys + found.scanned as u64);
                self.notify(SchemaEvent::Deleted { table: &table.name, keys });
            }
        }
        Ok(())
    }

    /// Returns the keys at the start of a range whose values match. The scan waits for prepared
    /// cross-shard transactions, which may have been validated against an earlier descriptor.
    async fn find(
        self,
        range: &KeyRange,
        matches: &(dyn Fn(&[u8]) -> bool + Sync),
    ) -> Result<Found, Error> {
        let options = ScanOptions::default().at(COMMITTED).limit(SCAN_ROWS);
        let mut scan = self.client.scan(range.clone(), options).await?;
        let mut found = Found::default();
        while let Some(item) = scan.try_next().await? {
            found.scanned += 1;
            found.rest = (found.scanned == SCAN_ROWS).then(|| range.after(&item.key));
            if matches(item.record.value.as_bytes()) {
                found.keys.push(item.key.as_bytes().into());
            }
        }
        Ok(found)
    }
}

type Transition<'a> = dyn Fn(Option<&Descriptor>) -> Result<Option<Descriptor>, Error> + Sync + 'a;

#[derive(Default)]
struct Found {
    keys: Vec<Vec<u8>>,
    scanned: usize,
    /// The part of the range that was not scanned.
    rest: Option<KeyRange>,
}

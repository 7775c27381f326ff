//! Reads and stores table descriptors.
//!
//! The copy on shard 0 is authoritative, and changes together with the record of a job. Guarantees
//! that the other copies only move to later revisions, whichever node or client stores them.

use std::time::Duration;

use aspen_core::entry::{Command, Outcome};
use aspen_core::ids::ShardId;
use aspen_core::key::{Key, KeyRange};
use aspen_core::placement::{TABLE_PREFIX, descriptor_key};
use aspen_core::state::{Job, JobStep};
use aspen_core::transaction::{BuildError, TransactionBuilder};
use aspen_core::view::Record;
use aspen_tables::descriptor::{Descriptor, TableState, unregistered};
use aspen_tables::layout;
use aspen_tables::schema::check_name;
use futures::future::join_all;

use crate::error::{Error, ErrorKind, available};
use crate::handles::Tables;
use crate::options::{ReadAt, ScanOptions};

pub(super) const PRIMARY: ShardId = Job::SHARD;

/// Sees every transaction that was prepared before the scan and commits. Unlike a snapshot or a
/// linearizable scan, it does not need an instant at which no key in the range is locked.
pub(super) const COMMITTED: ReadAt = ReadAt::Stale(Duration::ZERO);

/// One shard's copy of a descriptor.
pub(super) struct Stored {
    pub key: Key,
    pub record: Option<Record>,
    pub table: Option<Descriptor>,
}

impl Tables<'_> {
    /// Returns all tables, sorted by name. Requires permission to read `@table/*`.
    pub async fn list(self) -> Result<Vec<Descriptor>, Error> {
        let mut tables = vec![];
        for name in self.names().await? {
            let table = self.stored(&name, PRIMARY, ReadAt::Latest).await?.table;
            tables.extend(table.filter(|table| table.state != TableState::Dropped));
        }
        Ok(tables)
    }

    /// Returns a table's registered schema.
    ///
    /// # Errors
    /// `NotFound` if the table does not exist.
    pub async fn describe(self, table: &str) -> Result<Descriptor, Error> {
        self.live(table, PRIMARY, ReadAt::Latest).await
    }

    /// Copies every valid descriptor to the shards that lack it, and likewise the rows of
    /// replicated tables. This is needed after the keys of tables have been restored to a cluster
    /// with another number of shards. Requires the `admin` permission.
    pub async fn distribute_schemas(self) -> Result<(), Error> {
        for name in self.names().await? {
            match self.synchronize(&name).await {
                Ok(Some(table)) => self.build_copies(&table).await?,
                Err(error) if error.kind() != ErrorKind::FailedPrecondition => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Finds the names of tables with a skip scan, which reads one key per table.
    async fn names(self) -> Result<Vec<String>, Error> {
        let mut rest = KeyRange::prefix(TABLE_PREFIX);
        let mut names = vec![];
        let options = ScanOptions::default().keys_only(true).limit(1).at(COMMITTED);
        while let Some(item) = self.client.scan_all(rest.clone(), options).await?.pop() {
            let name = layout::split(item.key.as_bytes()).map(|(name, _)| name);
            rest = rest.after(&item.key);
            if let Some(name) = name.filter(|name| check_name(name).is_ok()) {
                rest.start = KeyRange::prefix(layout::prefix(name, "")).end.unwrap_or(rest.start);
                names.push(name.to_string());
            }
        }
        Ok(names)
    }

    pub(super) async fn live(
        self,
        name: &str,
        shard: ShardId,
        at: ReadAt,
    ) -> Result<Descriptor, Error> {
        if let Some(table) = self.stored(name, shard, at).await?.table.filter(Descriptor::is_live) {
            return Ok(table);
        }
        let others = Box::pin(self.list()).await.unwrap_or_default();
        if others.is_empty() || others.iter().any(|it| it.name == name) {
            return Err(not_found(name));
        }
        let others = available(others.iter().map(|it| &*it.name));
        Err(Error::new(ErrorKind::NotFound, format!("table {name} does not exist{others}")))
    }

    pub(super) async fn stored(
        self,
        name: &str,
        shard: ShardId,
        at: ReadAt,
    ) -> Result<Stored, Error> {
        let key = key_of(name, shard)?;
        let record = self.client.get_at(&key, at).await?;
        let table = record.as_ref().map(|it| Descriptor::decode(name, it.value.as_bytes()));
        Ok(Stored { key, table: table.transpose()?, record })
    }

    /// Registers a table whose other keys have been imported from another cluster.
    ///
    /// # Errors
    /// `FailedPrecondition` if the table exists, or if the descriptor has an unfinished change.
    pub async fn adopt(self, table: &Descriptor) -> Result<(), Error> {
        self.client
            .rerouting(|client| async move { client.tables().adopt_routed(table).await })
            .await
    }

    async fn adopt_routed(self, table: &Descriptor) -> Result<(), Error> {
        let name = &table.name;
        let refused = |reason| Err(Error::precondition(format!("table {name} {reason}")));
        if table.state != TableState::Ready {
            return refused("was exported during a schema change; export it again");
        }
        let primary = self.stored(name, PRIMARY, ReadAt::Latest).await?;
        let revision = match &primary.table {
            Some(it) if it.state != TableState::Dropped => return refused("already exists"),
            earlier => table.revision.max(earlier.as_ref().map_or(0, |it| it.revision + 1)),
        };
        self.build_copies(table).await?;
        let value = Descriptor { revision, ..table.clone() }.encode();
        // The authoritative copy is last, so that an interrupted import can be repeated.
        for shard in self.client.router().all().skip(1).chain([PRIMARY]) {
            let unchanged = TransactionBuilder::new().read(&primary.key, &primary.record);
            if !self.try_commit(unchanged.write(key_of(name, shard)?, &value)).await? {
                return refused("was created during the import");
            }
        }
        Ok(())
    }

    /// Copies the authoritative descriptor to every shard, and returns it.
    pub(super) async fn synchronize(self, name: &str) -> Result<Option<Descriptor>, Error> {
        match self.stored(name, PRIMARY, ReadAt::Latest).await?.table {
            Some(table) => self.distribute(&table).await.map(|()| Some(table)),
            None => Ok(None),
        }
    }

    /// Returns once every shard has this descriptor or a later one. An unavailable shard does not
    /// delay the others.
    pub(super) async fn distribute(self, table: &Descriptor) -> Result<(), Error> {
        self.client
            .rerouting(|client| async move {
                let copy = |shard| client.tables().copy_to(shard, table);
                join_all(client.router().all().skip(1).map(copy).collect::<Vec<_>>())
                    .await
                    .into_iter()
                    .collect()
            })
            .await
    }

    async fn copy_to(self, shard: ShardId, table: &Descriptor) -> Result<(), Error> {
        // Each conflict means that another client has advanced the copy.
        loop {
            let key = key_of(&table.name, shard)?;
            let record = self.client.get(&key).await?;
            let decode = |it: &Record| Descriptor::decode(&table.name, it.value.as_bytes()).ok();
            match record.as_ref().and_then(decode) {
                Some(copy) if copy == *table => return Ok(()),
                Some(copy) if copy.revision > table.revision => {
                    let primary = self.stored(&table.name, PRIMARY, ReadAt::Latest).await?.table;
                    // A copy is ahead of the primary only after a forced write or a quorum loss. It
                    // may not have logged changes, so it must keep a job from switching.
                    if primary.as_ref() != Some(table) || table.state == TableState::Copying {
                        return Ok(());
                    } else if table.state == TableState::Draining {
                        let message = format!("{shard} had a corrupt schema; deploy again");
                        return Err(Error::precondition(message));
                    }
                }
                _ => {}
            }
            let swap = TransactionBuilder::new().read(&key, &record).write(&key, table.encode());
            match self
                .commit_step(
                    shard,
                    JobStep { transact: swap.build()?.into(), ..JobStep::default() },
                )
                .await
            {
                Err(error) if error.kind() == ErrorKind::Conflict => {}
                result => return result,
            }
        }
    }

    /// Commits one step of a job.
    pub(super) async fn commit_step(self, shard: ShardId, step: JobStep) -> Result<(), Error> {
        match self.client.must_propose(shard, &Command::AdvanceJob(step.into())).await? {
            Outcome::Committed { .. } => Ok(()),
            Outcome::Conflict { revision, conflicts } => Err(Error::conflict(revision, conflicts)),
            _ => Err(Error::bad_outcome()),
        }
    }
}

pub(super) fn key_of(name: &str, shard: ShardId) -> Result<Key, Error> {
    check_name(name)?;
    Ok(descriptor_key(name, shard).map_err(BuildError::from)?)
}

pub(super) fn live(name: &str, table: Option<Descriptor>) -> Result<Descriptor, Error> {
    table.filter(Descriptor::is_live).ok_or_else(|| not_found(name))
}

pub(super) fn not_found(name: &str) -> Error {
    Error::new(ErrorKind::NotFound, unregistered(name))
}

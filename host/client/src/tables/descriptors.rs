//! Reads the descriptors of tables.
//!
//! The catalog has the authoritative descriptors. Each shard has a copy as an ordinary key, which
//! governs the rows on that shard and has a history like any other key.

use aspen_core::entry::CatalogChange;
use aspen_core::function::Manifest;
use aspen_core::ids::{ComponentHash, ComponentRef, Name, ShardId};
use aspen_core::key::{Key, Value};
use aspen_core::placement::descriptor_key;
use aspen_core::state::Catalog;
use aspen_core::transaction::BuildError;
use aspen_protocol::request;
use aspen_tables::descriptor::{Descriptor, TableState, unregistered};
use aspen_tables::schema::{Schema, check_name};

use crate::error::{Error, ErrorKind, available};
use crate::handles::Tables;
use crate::options::ReadAt;

pub(super) const PRIMARY: ShardId = Catalog::SHARD;

impl Tables<'_> {
    /// Returns the tables whose schemas the client may read, sorted by name.
    pub async fn list(self) -> Result<Vec<Descriptor>, Error> {
        let mut tables = self.registered(None).await?;
        tables.retain(|table| table.state != TableState::Dropped);
        Ok(tables)
    }

    /// Returns a table's registered schema.
    ///
    /// # Errors
    /// `NotFound` if the table does not exist.
    pub async fn describe(self, table: &str) -> Result<Descriptor, Error> {
        match self.registered(Some(table)).await?.pop() {
            Some(table) if table.is_live() => Ok(table),
            _ => Err(self.unknown(table).await),
        }
    }

    /// Returns the catalog's descriptors, or that of one table.
    pub(crate) async fn registered(self, name: Option<&str>) -> Result<Vec<Descriptor>, Error> {
        name.map_or(Ok(()), check_name)?;
        let request = request::Tables { shard: PRIMARY, name: name.map(String::from) };
        let mut tables = vec![];
        for (name, descriptor) in self.client.send(PRIMARY, request).await? {
            tables.push(Descriptor::decode(&name, descriptor.as_bytes())?);
        }
        Ok(tables)
    }

    /// Returns the tables that active components and canaries declare, each with its alias. Omits
    /// the aliases that the client may not see.
    pub async fn declarations(self) -> Result<Vec<(Name, Schema)>, Error> {
        let mut all = vec![];
        for alias in self.client.functions().list().await? {
            let canary = alias.canary.map(|(component, _)| component);
            for component in [alias.component].into_iter().chain(canary) {
                for schema in self.declared_by(component).await? {
                    all.push((alias.name.clone(), schema));
                }
            }
        }
        Ok(all)
    }

    /// Returns the tables that a stored component declares, or none if it has been removed.
    pub(crate) async fn declared_by(self, component: ComponentHash) -> Result<Vec<Schema>, Error> {
        let describe = request::Describe { component: ComponentRef::Hash(component) };
        let Manifest { tables, .. } = match self.client.send(PRIMARY, describe).await {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(vec![]),
            manifest => manifest?,
        };
        tables.iter().map(|json| Ok(Schema::parse(json.as_bytes())?)).collect()
    }

    /// Builds each shard's copy of the replicated tables. This is needed after their keys have been
    /// restored to a cluster with another number of shards. Requires the `admin` permission.
    pub async fn rebuild_copies(self) -> Result<(), Error> {
        for table in self.list().await? {
            self.build_copies(&table).await?;
        }
        Ok(())
    }

    /// Registers a table whose other keys have been imported from another cluster.
    ///
    /// # Errors
    /// `FailedPrecondition` if the table exists, or if the descriptor has an unfinished change.
    pub async fn adopt(self, table: &Descriptor) -> Result<(), Error> {
        let descriptor = Value::new(table.encode()).map_err(BuildError::from)?;
        // The table is registered last, so that an interrupted import can be repeated.
        if self.registered(Some(&table.name)).await?.is_empty() {
            self.build_copies(table).await?;
        }
        let change = CatalogChange::RegisterTable { table: table.name.clone(), descriptor };
        self.change_catalog(change).await
    }

    /// Returns a shard's copy of the descriptor of a table that exists.
    pub(super) async fn live(
        self,
        name: &str,
        shard: ShardId,
        at: ReadAt,
    ) -> Result<Descriptor, Error> {
        match self.stored(name, shard, at).await? {
            Some(table) if table.is_live() => Ok(table),
            _ => Err(self.unknown(name).await),
        }
    }

    /// Returns a shard's copy of a descriptor.
    pub(super) async fn stored(
        self,
        name: &str,
        shard: ShardId,
        at: ReadAt,
    ) -> Result<Option<Descriptor>, Error> {
        match self.client.get_at(&key_of(name, shard)?, at).await? {
            Some(record) => Ok(Some(Descriptor::decode(name, record.value.as_bytes())?)),
            None => Ok(None),
        }
    }

    /// Returns the error for a table that does not exist, which lists the others.
    async fn unknown(self, name: &str) -> Error {
        let others = Box::pin(self.list()).await.unwrap_or_default();
        if others.is_empty() || others.iter().any(|other| other.name == name) {
            return not_found(name);
        }
        let others = available(others.iter().map(|other| &*other.name));
        Error::new(ErrorKind::NotFound, format!("table {name} does not exist{others}"))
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

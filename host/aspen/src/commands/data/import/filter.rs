//! [`Filter`]: holds back the imported keys whose meaning depends on the cluster.
//!
//! Guarantees that an import never writes to an existing table, never moves an existing consumer,
//! and reports each key that it skips.

use std::collections::BTreeMap;

use aspen_client::tables::{Descriptor, TableState};
use aspen_client::{Client, Key, ShardId, Value, is_consumer_key};
use aspen_core::placement::{descriptor_key, is_shared_key};
use aspen_tables::layout;

use crate::failure::Failure;

/// The tables and consumers that an import has met.
#[derive(Default)]
pub struct Filter {
    tables: BTreeMap<String, Table>,
    warnings: Vec<String>,
}

struct Table {
    exists: bool,
    /// The number of keys in the input, apart from descriptors and copies.
    keys: u64,
    descriptor: Option<Descriptor>,
}

impl Filter {
    /// Returns true if the key should be written. Without `is_forced`, writing a table's key fails.
    pub async fn admit(
        &mut self,
        client: &Client,
        (key, value): (&Key, &Value),
        is_forced: bool,
    ) -> Result<bool, Failure> {
        if is_consumer_key(key.as_bytes()) {
            return self.admit_consumer(client, key).await;
        }
        let Some((name, _)) = layout::split(key.as_bytes()).filter(|_| is_forced) else {
            return Ok(true);
        };
        let primary = descriptor_key(name, ShardId::new(0)).map_err(Failure::usage)?;
        let table = match self.tables.get_mut(name) {
            Some(table) => table,
            None => {
                let stored = client.get(&primary).await?;
                let stored = stored.map(|it| Descriptor::decode(name, it.value.as_bytes()));
                let exists = stored.transpose()?.is_some_and(|it| it.state != TableState::Dropped);
                self.tables.entry(name.into()).or_insert(Table {
                    exists,
                    keys: 0,
                    descriptor: None,
                })
            }
        };
        if *key == primary {
            let descriptor = Descriptor::decode(name, value.as_bytes())?;
            table.descriptor = Some(descriptor).filter(|it| it.state != TableState::Dropped);
        }
        let is_data = !is_shared_key(key.as_bytes());
        table.keys += u64::from(is_data);
        Ok(is_data && !table.exists)
    }

    async fn admit_consumer(&mut self, client: &Client, key: &Key) -> Result<bool, Failure> {
        // Without its lease, a worker's claim would lock out all other workers forever.
        if !key.as_bytes().ends_with(b"cursor") {
            return Ok(false);
        }
        let exists = client.get(key).await?.is_some();
        self.warnings.push(if exists {
            format!("{key} was skipped; the consumer keeps its position")
        } else {
            format!(
                "{key} was imported; a consumer from another cluster is paused until you run \
                 `aspen cluster unpause`, and then receives the imported keys as changes"
            )
        });
        Ok(!exists)
    }

    /// Registers the imported tables. Returns the reason for each table that was not imported.
    pub async fn finish(self, client: &Client) -> Result<Vec<String>, Failure> {
        self.warnings.iter().for_each(|warning| eprintln!("aspen: warning: {warning}"));
        let mut problems = vec![];
        for (name, Table { exists, keys, descriptor }) in self.tables {
            match descriptor {
                Some(descriptor) if !exists => client.tables().adopt(&descriptor).await?,
                _ if keys == 0 => {}
                _ if exists => problems.push(format!(
                    "table {name} exists, so its {keys} keys were skipped; copy its rows with \
                     `aspen table export` and `aspen table import`, or drop it first"
                )),
                _ => problems.push(format!(
                    "the input has {keys} keys of table {name} but not its schema; import the rest \
                     of it, or run `aspen delete --prefix @table/{name}/ --force`"
                )),
            }
        }
        Ok(problems)
    }
}

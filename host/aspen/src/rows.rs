//! [`Rows`]: shows the rows of tables wherever a command prints raw keys and values.
//!
//! A stored row has no field names, so its table's descriptor is read first. Without one, for
//! example offline or without permission, a row is shown as an array of its stored values.

use std::collections::BTreeMap;

use aspen_client::tables::{Descriptor, FieldValue, Row};
use aspen_client::{ChangeSet, Client, DryRun, Key, LeaseId, Record, ShardId, Value, WriteOp};
use aspen_core::key::escape;
use aspen_core::placement::descriptor_key;
use aspen_tables::cbor::token::Token;
use aspen_tables::{layout, row};
use serde_json::{Value as Json, json};

use crate::print::bytes_json;

/// For each table, the latest epoch that has been seen, and the descriptor that was read then.
#[derive(Debug, Default)]
pub struct Rows(BTreeMap<String, (Option<u64>, Option<Descriptor>)>);

impl Rows {
    /// Reads the descriptor that a value needs, if any.
    pub async fn prepare(&mut self, client: &Client, key: &Key, value: &Value) {
        let Some(table) = table_of(key) else { return };
        let epoch = row::epoch_of(value.as_bytes());
        if self.0.get(table).is_none_or(|(seen, _)| *seen < epoch)
            && let Ok(key) = descriptor_key(table, ShardId::new(0))
        {
            let stored = Box::pin(client.get(key)).await.ok().flatten();
            let descriptor =
                stored.and_then(|it| Descriptor::decode(table, it.value.as_bytes()).ok());
            self.0.insert(table.into(), (epoch, descriptor));
        }
    }

    /// Prepares for the values before and after some changes.
    pub async fn prepare_changes(&mut self, client: &Client, sets: &[ChangeSet]) {
        for change in sets.iter().flat_map(|set| &set.changes) {
            for value in change.after.iter().chain(&change.before).flat_map(|it| &it.value) {
                self.prepare(client, &change.key, value).await;
            }
        }
    }

    /// Prepares for the writes of a dry run.
    pub async fn prepare_writes(&mut self, client: &Client, effects: &DryRun) {
        for write in &effects.writes {
            if let WriteOp::Set { key, value, .. } = write {
                self.prepare(client, key, value).await;
            }
        }
    }

    /// Returns the fields as JSON if the key and value are a row of a table.
    pub fn row_text(&self, key: &Key, value: &Value) -> Option<String> {
        let mut stored = value.as_bytes();
        let table = self.0.get(table_of(key)?).and_then(|(_, table)| table.as_ref());
        if let Some(row) = table.and_then(|table| Row::decode(table, stored).ok()) {
            return Some(row.with_short_floats().fields.to_string());
        }
        Token::read(&mut stored).ok()?.to_integer()?;
        Some(FieldValue::List(FieldValue::decode(stored).ok()?.into_list().ok()?).to_string())
    }

    /// Formats a row of a table as JSON, and any other value with escapes.
    pub fn value_text(&self, key: &Key, value: &Value) -> String {
        self.row_text(key, value).unwrap_or_else(|| escape(value.as_bytes()))
    }

    /// Adds the exact bytes to a JSON object as `value`, and the fields of a table's row as `row`.
    pub fn with_value(&self, mut object: Json, key: &Key, value: &Value) -> Json {
        object["value"] = bytes_json(value.as_bytes());
        if let Some(row) = self.row_text(key, value).and_then(|row| row.parse().ok()) {
            object["row"] = row;
        }
        object
    }

    /// Returns a key and its record as JSON.
    pub fn record_json(&self, key: &Key, record: &Record) -> Json {
        let object = json!({
            "key": bytes_json(key.as_bytes()),
            "version": record.version.get(),
            "create_revision": record.create_revision.get(),
            "mod_revision": record.mod_revision.get(),
            "lease": (record.lease != LeaseId::NONE).then(|| record.lease.to_string()),
        });
        self.with_value(object, key, &record.value)
    }
}

/// Returns the name of the table, if the key is that of a row.
fn table_of(key: &Key) -> Option<&str> {
    let (table, rest) = layout::split(key.as_bytes())?;
    rest.starts_with(layout::ROWS.as_bytes()).then_some(table)
}

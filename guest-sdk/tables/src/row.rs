//! [`Row`]: a row as it is stored.
//!
//! A row is a record (`docs/design/record-format.md`): a map from [`EPOCH`] to the descriptor's
//! epoch at the time of the write, and from each field's name to its value. Guarantees that a `Row`
//! has one well-typed value per field; fields added since the write have their defaults.

use crate::cbor::token::{PREFIX, Token};
use crate::descriptor::Descriptor;
use crate::error::TableError;
use crate::error::TableErrorKind::{Corrupt, Invalid, Schema};
use crate::limits::ROW_BYTES_MAX;
use crate::schema::{Field, position};
use crate::types::list;
use crate::value::Value;

/// The name of the first entry of a stored row. It is not a valid field name.
pub const EPOCH: &str = "$";

/// A row, with a value for each of its table's fields.
#[derive(Clone, Debug, PartialEq)]
pub struct Row<'a> {
    pub table: &'a Descriptor,
    values: Vec<Value>,
}

impl<'a> Row<'a> {
    /// Builds a row of the current version. Omitted fields get their defaults.
    ///
    /// # Errors
    /// `Invalid` if a field is unknown, repeated, of the wrong type, or required but omitted.
    pub fn new(
        table: &'a Descriptor,
        entries: impl IntoIterator<Item = (impl AsRef<str>, Value)>,
    ) -> Result<Self, TableError> {
        let fields = &table.fields;
        let mut values = vec![None; fields.len()];
        for (name, mut value) in entries {
            let (name, at) = (name.as_ref(), position(fields, name.as_ref())?);
            fields[at].ty.conform(&mut value).map_err(|error| error.within(name))?;
            if values[at].replace(value).is_some() {
                return Err(Invalid.error(format!("duplicate field {name}")));
            }
        }
        let values = values.into_iter().zip(fields).map(|(value, field)| {
            let missing = || Invalid.error(format!("missing field {}", field.name));
            value.or_else(|| field.default_value()).ok_or_else(missing)
        });
        Ok(Self { table, values: values.collect::<Result<_, _>>()? })
    }

    /// Decodes a stored row.
    ///
    /// # Errors
    /// `Corrupt` if the row does not match the descriptor, or has another version.
    pub fn decode(table: &'a Descriptor, bytes: &[u8]) -> Result<Self, TableError> {
        let epochs = table.since..=table.epoch;
        let row = match untyped(bytes).filter(|(epoch, _)| epochs.contains(epoch)) {
            Some((_, entries)) => Self::new(table, entries),
            None => Err(Invalid.error("invalid header")),
        };
        row.map_err(|error| Corrupt.error(format!("a row of {} is corrupt: {error}", table.name)))
    }

    /// Returns the stored representation.
    ///
    /// # Errors
    /// `Invalid` if the row is too large.
    pub fn encode(&self) -> Result<Vec<u8>, TableError> {
        let mut out = Vec::with_capacity(256);
        out.extend_from_slice(&PREFIX);
        Token::Map(1 + self.table.fields.len()).write(&mut out);
        Token::Text(EPOCH).write(&mut out);
        Token::Unsigned(self.table.epoch.into()).write(&mut out);
        for (field, value) in self.table.fields.iter().zip(&self.values) {
            Token::Text(&field.name).write(&mut out);
            value.write(&mut out);
        }
        if out.len() > ROW_BYTES_MAX {
            let bytes = out.len();
            return Err(
                Invalid.error(format!("row is {bytes} bytes; the limit is {ROW_BYTES_MAX}"))
            );
        }
        Ok(out)
    }

    /// Returns the value of a field, or null if the row has no such field.
    pub fn get(&self, name: &str) -> &Value {
        position(&self.table.fields, name).map_or(&Value::Null, |at| &self.values[at])
    }

    /// Copies from `before` the fields that the writer of this row did not name.
    pub fn keep_omitted<'n>(&mut self, before: &Row<'_>, named: impl Iterator<Item = &'n String>) {
        let named: Vec<_> = named.flat_map(|name| position(&self.table.fields, name)).collect();
        for at in (0..self.values.len()).filter(|at| !named.contains(at)) {
            self.values[at].clone_from(&before.values[at]);
        }
    }

    /// Appends the values of `fields` as a CBOR array. Unregistered fields have their defaults.
    ///
    /// # Errors
    /// `Schema` if a field has been widened, and its value does not fit the declared type.
    pub fn project(&self, fields: &[Field], out: &mut Vec<u8>) -> Result<(), TableError> {
        Token::Array(fields.len()).write(out);
        for wanted in fields {
            let Some(at) = wanted.position_in(&self.table.fields) else {
                wanted.default_value().unwrap_or_default().write(out);
                continue;
            };
            if !self.table.fields[at].widened_from.is_empty()
                && let Err(error) = wanted.ty.conform(&mut self.values[at].clone())
            {
                return Err(Schema.error(format!(
                    "field {} in row {} of {} needs a newer component: {error}",
                    wanted.name,
                    self.describe(&self.table.key),
                    self.table.name
                )));
            }
            self.values[at].write(out);
        }
        Ok(())
    }

    /// Returns the name and value of each field.
    pub fn into_entries(self) -> Vec<(String, Value)> {
        self.table.fields.iter().map(|field| field.name.clone()).zip(self.values).collect()
    }

    /// Formats some fields for an error message, as a JSON object.
    pub fn describe(&self, names: &[String]) -> String {
        let entry = |name: &String| format!("\"{name}\": {}", self.get(name).abbreviated());
        format!("{{{}}}", list(names.iter().map(entry)))
    }
}

/// Returns the epoch and the stored fields of a row, without a descriptor.
pub fn untyped(bytes: &[u8]) -> Option<(u64, Vec<(String, Value)>)> {
    let epoch = epoch_of(bytes)?;
    let Value::Map(mut entries) = Value::from_record(bytes)? else { return None };
    entries.remove(0);
    Some((epoch, entries))
}

/// Returns the epoch of a stored row without decoding its fields.
pub fn epoch_of(bytes: &[u8]) -> Option<u64> {
    let mut input = bytes.strip_prefix(&PREFIX)?;
    let mut next = || Token::read(&mut input).ok();
    match (next()?, next()?, next()?) {
        (Token::Map(1..), Token::Text(EPOCH), Token::Unsigned(epoch)) => epoch.try_into().ok(),
        _ => None,
    }
}

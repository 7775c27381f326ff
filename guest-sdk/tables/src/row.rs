//! [`Row`]: a row as it is stored.
//!
//! A row is a record (`docs/design/record-format.md`): a map from [`EPOCH`] to the descriptor's
//! epoch at the time of the write, and from each field's name to its value. Guarantees that a `Row`
//! has one well-typed value per field; fields added since the write have their defaults.

use crate::cbor::token::{PREFIX, Token};
use crate::descriptor::Descriptor;
use crate::error::TableError;
use crate::error::TableErrorKind::{Corrupt, Invalid};
use crate::limits::ROW_BYTES_MAX;
use crate::schema::{Field, position};
use crate::types::list;
use crate::value::Value;

/// The name of the first entry of a stored row. It is not a valid field name.
pub const EPOCH: &str = "$";

/// A row, with the fields of its version.
#[derive(Clone, Debug, PartialEq)]
pub struct Row<'a> {
    pub table: &'a Descriptor,
    pub epoch: u64,
    fields: &'a [Field],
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
        Self::at(table, table.epoch, entries)
    }

    fn at(
        table: &'a Descriptor,
        epoch: u64,
        entries: impl IntoIterator<Item = (impl AsRef<str>, Value)>,
    ) -> Result<Self, TableError> {
        let fields = table.migration_for(epoch).map_or(&table.fields, |it| &it.fields);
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
        Ok(Self { table, epoch, fields, values: values.collect::<Result<_, _>>()? })
    }

    /// Decodes a stored row.
    ///
    /// # Errors
    /// `Corrupt` if the row does not match the descriptor or is newer than it.
    pub fn decode(table: &'a Descriptor, bytes: &[u8]) -> Result<Self, TableError> {
        let row = match untyped(bytes).filter(|(epoch, _)| *epoch <= table.epoch) {
            Some((epoch, entries)) => Self::at(table, epoch, entries),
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
        Token::Map(1 + self.fields.len()).write(&mut out);
        Token::Text(EPOCH).write(&mut out);
        Token::Unsigned(self.epoch.into()).write(&mut out);
        for (field, value) in self.fields.iter().zip(&self.values) {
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

    /// Returns true if the row has the previous version.
    pub fn needs_migration(&self) -> bool {
        self.table.migration_for(self.epoch).is_some()
    }

    /// Returns the value of a field, or null if the row has no such field.
    pub fn get(&self, name: &str) -> &Value {
        position(self.fields, name).map_or(&Value::Null, |at| &self.values[at])
    }

    /// Copies from `before` the fields that the writer of this row does not know.
    pub fn keep_unknown(&mut self, before: &Row<'_>, is_known: impl Fn(&str) -> bool) {
        if before.needs_migration() {
            return;
        }
        for (field, value) in self.fields.iter().zip(&mut self.values) {
            if !is_known(&field.name) {
                *value = before.get(&field.name).clone();
            }
        }
    }

    /// Appends the values of `fields` as a CBOR array. Unregistered fields have their defaults.
    pub fn project(&self, fields: &[Field], out: &mut Vec<u8>) {
        Token::Array(fields.len()).write(out);
        for wanted in fields {
            match self.fields.iter().position(|field| field.name == wanted.name) {
                Some(at) => self.values[at].write(out),
                None => wanted.default_value().unwrap_or_default().write(out),
            }
        }
    }

    /// Returns the name and value of each field.
    pub fn into_entries(self) -> Vec<(String, Value)> {
        self.fields.iter().map(|field| field.name.clone()).zip(self.values).collect()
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

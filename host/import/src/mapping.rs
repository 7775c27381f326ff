//! [`Mapping`]: which field each column of an import becomes, and the fields that it adds.
//!
//! Guarantees that no column is ignored unless it is skipped, and that a generated key depends only
//! on the input, so that an import can be repeated.

use aspen_client::tables::{Descriptor, Field, Type};
use aspen_tables::scalar::Uuid;
use aspen_tables::value::Value;
use clap::Args;
use sha2::{Digest, Sha256};

use crate::cell::{CellParser, similar};
use crate::format::with_version;

/// The options that relate columns to fields.
#[derive(Clone, Debug, Default, Args)]
pub struct MappingOptions {
    /// Import a column into a field with another name; may be repeated.
    #[arg(long, value_name = "COLUMN=FIELD", value_parser = assignment)]
    pub map: Vec<(String, String)>,
    /// Ignore a column; may be repeated.
    #[arg(long, value_name = "COLUMN")]
    pub skip: Vec<String>,
    /// Give a field the same value in every row; may be repeated.
    #[arg(long, value_name = "FIELD=VALUE", value_parser = assignment)]
    pub set: Vec<(String, String)>,
    /// Generate a field: an integer counts the rows from FIRST, which is 1 by default; a UUID or a
    /// string is a hash of the row and its number.
    #[arg(long, value_name = "FIELD[=FIRST]")]
    pub generate: Option<String>,
}

/// The checked options.
#[derive(Debug)]
pub struct Mapping {
    /// The table's fields, and the version.
    fields: Vec<Field>,
    options: MappingOptions,
    constants: Vec<(String, Value)>,
    generated: Option<(Field, i128)>,
}

fn assignment(text: &str) -> Result<(String, String), String> {
    let (left, right) = text.split_once('=').ok_or("expected two parts, separated by =")?;
    Ok((left.into(), right.into()))
}

impl Mapping {
    pub fn new(table: &Descriptor, options: MappingOptions) -> Result<Mapping, String> {
        let fields = with_version(table);
        let mut mapping =
            Mapping { fields, options: options.clone(), constants: vec![], generated: None };
        for (_, name) in &options.map {
            mapping.field(name).map_err(|error| format!("--map: {error}"))?;
        }
        for (name, text) in &options.set {
            let Field { name, ty, .. } =
                mapping.field(name).map_err(|it| format!("--set: {it}"))?;
            let value = CellParser::default()
                .parse(ty, text)
                .map_err(|it| format!("--set {name}: {it}"))?;
            mapping.constants.push((name.clone(), value));
        }
        if let Some(text) = &options.generate {
            let (name, first) = text.split_once('=').unwrap_or((text, "1"));
            let field = mapping.field(name).map_err(|error| format!("--generate: {error}"))?;
            let ty = field.ty.required();
            if ty.integers().is_none() && !matches!(ty, Type::Uuid | Type::String) {
                return Err(format!("--generate: {name} is not an integer, a UUID or a string"));
            }
            let first: i64 =
                first.parse().map_err(|_| format!("--generate: {first} is no integer"))?;
            mapping.generated = Some((field.clone(), first.into()));
        }
        Ok(mapping)
    }

    /// Returns the field of a column, or `None` if the column is skipped.
    pub fn target(&self, column: &str) -> Result<Option<&Field>, String> {
        let MappingOptions { map, skip, .. } = &self.options;
        if skip.iter().any(|it| it.eq_ignore_ascii_case(column)) {
            return Ok(None);
        }
        // PostgreSQL's columns may differ only in case.
        let exact = map.iter().find(|(name, _)| name == column);
        let mapped = exact.or_else(|| map.iter().find(|it| it.0.eq_ignore_ascii_case(column)));
        self.field(mapped.map_or(column, |it| &it.1)).map(Some)
    }

    /// Checks that a header has each column that an option names.
    pub fn check_columns(&self, columns: &[String]) -> Result<(), String> {
        let mapped = self.options.map.iter().map(|(column, _)| column);
        for name in mapped.chain(&self.options.skip) {
            if !columns.iter().any(|column| column.eq_ignore_ascii_case(name)) {
                return Err(format!("there is no column {name}"));
            }
        }
        Ok(())
    }

    /// Checks that the columns and the options give each required field, and no field twice.
    pub fn check_fields(&self, targets: &[Option<Field>]) -> Result<(), String> {
        let added =
            self.constants.iter().map(|it| &it.0).chain(self.generated.iter().map(|it| &it.0.name));
        let given = Vec::from_iter(targets.iter().flatten().map(|it| &it.name).chain(added));
        for Field { name, .. } in &self.fields {
            if given.iter().filter(|it| **it == name).count() > 1 {
                return Err(format!("duplicate field {name}"));
            }
        }
        match self
            .fields
            .iter()
            .find(|it| !given.contains(&&it.name) && it.default_value().is_none())
        {
            Some(it) => Err(format!("missing field {}; use --map, --set or --generate", it.name)),
            None => Ok(()),
        }
    }

    /// Returns the fields to add to a row, which has this text and this many rows before it.
    pub fn added(&self, earlier: u64, text: &[u8]) -> impl Iterator<Item = (&str, Value)> {
        let generated = self.generated.as_ref().map(|(field, first)| {
            let number = first + i128::from(earlier);
            let value = match field.ty.required() {
                Type::Uuid => hashed(number, text).into(),
                Type::String => hashed(number, text).to_string().into(),
                _ => number.into(),
            };
            (&*field.name, value)
        });
        self.constants.iter().map(|(name, value)| (&**name, value.clone())).chain(generated)
    }

    /// Finds a field by its current or a former name.
    pub fn field(&self, name: &str) -> Result<&Field, String> {
        let names =
            self.fields.iter().flat_map(|it| [&it.name].into_iter().chain(&it.renamed_from));
        let found = similar(names.map(|it| &**it), name).unwrap_or(name);
        aspen_tables::schema::field(&self.fields, found).map_err(|error| error.to_string())
    }
}

/// Returns a name-based UUID of version 8 (RFC 9562, B.2).
fn hashed(number: i128, text: &[u8]) -> Uuid {
    let hash = Sha256::new().chain_update(number.to_be_bytes()).chain_update(text).finalize();
    let bytes = std::array::from_fn(|at| hash[at]);
    aspen_tables::uuid::Builder::from_custom_bytes(bytes).into_uuid()
}

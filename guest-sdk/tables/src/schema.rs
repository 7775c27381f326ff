//! [`Schema`]: a table as a component declares it.
//!
//! Guarantees that a parsed schema is within the limits, and that its keys and indexes refer to
//! existing fields of suitable types. Out of scope: comparing schemas (`evolve.rs`).

use std::fmt::{self, Display};

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::error::TableError;
use crate::error::TableErrorKind::Invalid;
use crate::limits::{
    DEFAULT_BYTES_MAX, FIELDS_MAX, IDENTIFIER_BYTES_MAX, INDEXES_MAX, KEY_FIELDS_MAX,
    SCHEMA_BYTES_MAX, TYPE_DEPTH_MAX,
};
use crate::types::{Type, list};
use crate::value::Value;

/// The prefix of the exports that run migration functions. They are not part of a component's
/// public interface.
pub const MIGRATION_EXPORT: &str = "aspen-migrate";

/// The declaration of a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Schema {
    pub name: String,
    /// The version of the row type, starting at 1. Only a migration increments it.
    pub version: u32,
    pub fields: Vec<Field>,
    /// The fields of the primary key. The first is the tag, which selects the row's shard.
    pub key: Vec<String>,
    /// True if every shard has a copy of the rows and indexes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replicated: bool,
    #[serde(default)]
    pub indexes: Vec<Index>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<Previous>,
    #[serde(default, skip_serializing_if = "Encoding::is_default")]
    pub encoding: Encoding,
}

/// The encoding in which a function receives rows; see `wit/aspen.wit`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Encoding {
    /// The stored bytes.
    #[default]
    Cbor,
    /// For interpreters, whose JSON parsers are compiled code.
    Json,
}

impl Encoding {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// The preceding version of a row type, and the function that converts it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Previous {
    /// The fields that the migration function reads.
    pub fields: Vec<Field>,
    /// The export that runs the function. Its name starts with [`MIGRATION_EXPORT`].
    pub export: String,
}

/// A field of a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Field {
    pub name: String,
    #[serde(rename = "type")]
    pub ty: Type,
    /// The value in rows that were written without this field: a scalar, `[]` or `{}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default: Option<Json>,
    /// The field's former names. Rows and components that use one of them refer to this field.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub renamed_from: Vec<String>,
    /// The type that SQL queries see, if it is not the one that follows from `ty`. A string may
    /// hold the text of any type, such as `time` or `inet`. A timestamp may be a `timestamp`
    /// instead of a `timestamptz`. It has no effect on functions, keys or indexes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sql_type: Option<String>,
    /// The checksums of the types that the field has had. Assigned by the registration.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub widened_from: Vec<u32>,
}

/// A secondary index, or a count or sum per group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Index {
    pub name: String,
    pub kind: IndexKind,
    /// One of the fields may be a list. A row then has an entry for each distinct element.
    pub fields: Vec<String>,
    /// The subset of `fields` that sorts in descending order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub descending: Vec<String>,
    /// True if entries are partitioned by the first field instead of by the row's tag.
    #[serde(default)]
    pub global: bool,
    /// True if entries are ordered across all tags. They stay on the shards of their rows, so a
    /// write needs one shard, and a read merges the entries of all shards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub table_wide: bool,
}

/// The contents of an index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum IndexKind {
    /// One entry per row.
    Index,
    /// One entry per row. Rows without nulls in the indexed fields must differ in them.
    Unique,
    /// The number of rows per group.
    Count,
    /// The number of rows and the sum of this integer or decimal field per group.
    Sum(String),
}

/// Returns `Invalid` with a formatted message unless the condition holds.
macro_rules! require {
    ($condition:expr, $($message:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err(Invalid.error(format!($($message)+)));
        }
    };
}

impl Schema {
    /// Parses and validates the JSON of one table.
    ///
    /// # Errors
    /// `Invalid`, with the rule that the schema breaks.
    pub fn parse(json: &[u8]) -> Result<Schema, TableError> {
        check_size(json.len())?;
        let malformed = |error| Invalid.error(format!("malformed table schema: {error}"));
        let schema: Schema = serde_json::from_slice(json).map_err(malformed)?;
        check_name(&schema.name)?;
        schema.validate().map_err(|error| error.within(format_args!("table {}", schema.name)))?;
        Ok(schema)
    }

    /// Returns the JSON that [`Self::parse`] reads.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("all map keys are strings")
    }

    fn validate(&self) -> Result<(), TableError> {
        require!(self.version > 0, "versions start at 1");
        check_fields(&self.fields)?;
        check_key(&self.fields, &self.key)?;
        check_names("indexes", self.indexes.iter().map(|index| &index.name), INDEXES_MAX)?;
        self.indexes.iter().try_for_each(|index| index.validate(&self.fields))?;
        for index in self.indexes.iter().filter(|index| index.has_tag()) {
            // Such an index would look like a constraint on the table, but never reject a row.
            let has_key = self.key[1..].iter().all(|field| index.fields.contains(field));
            let is_vacuous = index.kind == IndexKind::Unique && has_key;
            let has_one_row = self.replicated && self.key.len() == 1;
            require!(
                !is_vacuous && !has_one_row,
                "index {} would cover each {} separately; declare it `global`",
                index.name,
                self.key[0]
            );
        }
        if let Some(Previous { fields, export }) = &self.previous {
            require!(self.version > 1, "a table with a migration function needs a version above 1");
            require!(export.starts_with(MIGRATION_EXPORT), "{export} is not a migration export");
            check_fields(fields)?;
        }
        Ok(())
    }
}

impl Field {
    /// Declares a field without a default.
    pub fn new(name: &str, ty: Type) -> Field {
        Field {
            name: name.into(),
            ty,
            default: None,
            renamed_from: vec![],
            sql_type: None,
            widened_from: vec![],
        }
    }

    /// Returns the current name, followed by the former ones.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        [&self.name].into_iter().chain(&self.renamed_from)
    }

    /// Returns the position of the registered field that this declaration refers to.
    pub fn position_in(&self, registered: &[Field]) -> Option<usize> {
        self.names().find_map(|name| find(registered, name))
    }

    /// Like [`Self::position_in`], but first tries `at`, where a field usually is.
    pub(crate) fn position_near(&self, registered: &[Field], at: usize) -> Option<usize> {
        let is_there = registered.get(at).is_some_and(|it| it.name == self.name);
        is_there.then_some(at).or_else(|| self.position_in(registered))
    }

    /// Returns the value in a row that was written without this field, or `None` if the field is
    /// required.
    pub fn default_value(&self) -> Option<Value> {
        self.ty.parse_json(self.default.as_ref().unwrap_or(&Json::Null)).ok()
    }

    fn validate(&self) -> Result<(), TableError> {
        self.ty.validate(TYPE_DEPTH_MAX)?;
        if let Some(name) = &self.sql_type {
            check_sql_type(&self.ty, name)?;
        }
        let Some(default) = &self.default else { return Ok(()) };
        let text = default.to_string();
        let is_flags = matches!(self.ty.required(), Type::Flags(_));
        let is_container = (default.is_array() && !is_flags) || default.is_object();
        require!(
            text.len() <= if is_container { 2 } else { DEFAULT_BYTES_MAX },
            "a default must be a scalar of at most {DEFAULT_BYTES_MAX} bytes, or empty"
        );
        self.ty.parse_json(default).map(drop).map_err(|error| error.within("default"))
    }
}

/// Returns true if the name of an SQL type may contain this character.
pub fn is_sql_type_character(letter: char) -> bool {
    matches!(letter, 'a'..='z' | '0'..='9' | '_' | ' ' | '.' | '[' | ']')
}

fn check_sql_type(ty: &Type, name: &str) -> Result<(), TableError> {
    require!(
        (1..=IDENTIFIER_BYTES_MAX).contains(&name.len()) && name.chars().all(is_sql_type_character),
        "an SQL type is a name in lower case, such as `time`, without a precision and of at most \
         {IDENTIFIER_BYTES_MAX} bytes"
    );
    if *ty.element().required() == Type::Timestamp {
        require!(
            matches!(name, "timestamp" | "timestamptz"),
            "the SQL type of a timestamp is `timestamp` or `timestamptz`"
        );
    } else {
        require!(*ty.required() == Type::String, "only strings and timestamps have an SQL type");
    }
    Ok(())
}

impl Index {
    /// Returns true for a count or a sum.
    pub fn is_aggregate(&self) -> bool {
        matches!(self.kind, IndexKind::Count | IndexKind::Sum(_))
    }

    /// Returns true if a selection starts with the tag of the rows.
    pub fn has_tag(&self) -> bool {
        !self.global && !self.table_wide
    }

    /// Returns the field that is a list, if there is one.
    pub fn list_field(&self, fields: &[Field]) -> Option<&String> {
        let is_list = |field: &Field| matches!(field.ty.required(), Type::List(_));
        self.fields.iter().find(|name| field(fields, name).is_ok_and(is_list))
    }

    pub(crate) fn summed(&self) -> Option<&String> {
        if let IndexKind::Sum(field) = &self.kind { Some(field) } else { None }
    }

    pub(crate) fn validate(&self, fields: &[Field]) -> Result<(), TableError> {
        check_name(&self.name)?;
        self.check(fields).map_err(|error| error.within(format_args!("index {}", self.name)))
    }

    fn check(&self, fields: &[Field]) -> Result<(), TableError> {
        check_names("fields", self.fields.iter(), KEY_FIELDS_MAX)?;
        check_names("descending fields", self.descending.iter(), KEY_FIELDS_MAX)?;
        let may_be_empty = self.is_aggregate() && !self.global;
        require!(may_be_empty || !self.fields.is_empty(), "at least one field is required");
        require!(!self.global || !self.table_wide, "an index is either global or table-wide");
        require!(
            self.kind != IndexKind::Unique || !self.table_wide,
            "values that are unique in the whole table need a global index"
        );
        let list_field = self.list_field(fields);
        for name in &self.fields {
            let ty = &field(fields, name)?.ty;
            let is_list = ty.element() != ty;
            let value = if is_list { ty.element() } else { ty.required() };
            require!(value.is_scalar(), "{name} has type {ty}, which cannot be indexed");
            require!(!is_list || Some(name) == list_field, "only one of the fields can be a list");
            require!(
                !is_list || self.kind != IndexKind::Unique,
                "the elements of {name} cannot be unique; store them in a table of their own"
            );
            check_scale(name, value)?;
        }
        for name in &self.descending {
            let can_descend = field(fields, name)?.ty.element().required().can_descend();
            require!(
                can_descend && self.fields.contains(name),
                "only numbers, dates, timestamps and enums can be descending"
            );
        }
        if let Some(name) = self.summed() {
            let ty = field(fields, name)?.ty.required();
            check_scale(name, ty)?;
            let is_exact = ty.integers().is_some() || ty.scale().is_some();
            require!(is_exact, "{name} is not an integer or a decimal, so it has no exact sum");
        }
        Ok(())
    }
}

/// Returns the field with this current or former name.
///
/// # Errors
/// `Invalid` if there is none.
pub fn field<'a>(fields: &'a [Field], name: &str) -> Result<&'a Field, TableError> {
    position(fields, name).map(|at| &fields[at])
}

pub(crate) fn position(fields: &[Field], name: &str) -> Result<usize, TableError> {
    let unknown = || Invalid.error(format!("unknown field {}", Value::from(name).abbreviated()));
    find(fields, name).ok_or_else(unknown)
}

fn find(fields: &[Field], name: &str) -> Option<usize> {
    let former = || fields.iter().position(|field| field.renamed_from.iter().any(|it| it == name));
    fields.iter().position(|field| field.name == name).or_else(former)
}

/// Checks the name of a table, field or index.
///
/// # Errors
/// `Invalid` unless the name is an ASCII identifier that starts with a letter.
pub fn check_name(name: &str) -> Result<(), TableError> {
    require!(
        name.len() <= IDENTIFIER_BYTES_MAX
            && name.starts_with(|first: char| first.is_ascii_alphabetic())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_'),
        "invalid name {}: use up to {IDENTIFIER_BYTES_MAX} letters, digits and underscores, \
         starting with a letter",
        Value::from(name).abbreviated()
    );
    Ok(())
}

pub(crate) fn check_names<'a>(
    what: &str,
    names: impl Iterator<Item = &'a String>,
    limit: usize,
) -> Result<(), TableError> {
    let names: Vec<_> = names.collect();
    require!(names.len() <= limit, "there are {} {what}; the limit is {limit}", names.len());
    for (at, name) in names.iter().enumerate() {
        check_name(name)?;
        require!(!names[..at].contains(name), "two {what} are named {name}");
    }
    Ok(())
}

pub(crate) fn check_size(bytes: usize) -> Result<(), TableError> {
    require!(bytes <= SCHEMA_BYTES_MAX, "schema is {bytes} bytes; the limit is {SCHEMA_BYTES_MAX}");
    Ok(())
}

pub(crate) fn check_fields(fields: &[Field]) -> Result<(), TableError> {
    check_names("fields", fields.iter().map(|field| &field.name), FIELDS_MAX)?;
    // SQL engines would reject such a table, or read the wrong column.
    for (at, Field { name, .. }) in fields.iter().enumerate() {
        let is_unique = !fields[..at].iter().any(|it| it.name.eq_ignore_ascii_case(name));
        require!(is_unique, "the name of another field differs from {name} only in case");
    }
    check_names("current and former fields", fields.iter().flat_map(Field::names), 2 * FIELDS_MAX)?;
    fields.iter().try_for_each(|field| field.validate().map_err(|error| error.within(&field.name)))
}

pub(crate) fn check_key(fields: &[Field], key: &[String]) -> Result<(), TableError> {
    check_names("key fields", key.iter(), KEY_FIELDS_MAX)?;
    require!(!key.is_empty(), "a tag field is required");
    let tag = &field(fields, &key[0])?.ty;
    let is_tag = matches!(tag, Type::String | Type::Uuid) || tag.integers().is_some();
    require!(is_tag, "the tag {} must be a string, an integer or a UUID", key[0]);
    for name in key {
        let ty = &field(fields, name)?.ty;
        require!(ty.is_scalar(), "{name} has type {ty}, which cannot be in a primary key");
        check_scale(name, ty)?;
    }
    Ok(())
}

fn check_scale(name: &str, ty: &Type) -> Result<(), TableError> {
    require!(*ty.required() != Type::Decimal(None), "declare a precision and scale for {name}");
    Ok(())
}

impl Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name, self.ty)?;
        if let Some(name) = &self.sql_type {
            write!(f, " (SQL {name})")?;
        }
        self.default.as_ref().map_or(Ok(()), |default| write!(f, " = {default}"))
    }
}

impl Display for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            IndexKind::Index => "index",
            IndexKind::Unique => "unique index",
            IndexKind::Count => "count",
            IndexKind::Sum(_) => "sum",
        };
        let order = |name| if self.descending.contains(name) { " desc" } else { "" };
        let fields = list(self.fields.iter().map(|name| format!("{name}{}", order(name))));
        let scope = match (self.global, self.table_wide) {
            (true, _) => "global ",
            (_, true) => "table-wide ",
            _ => "",
        };
        write!(f, "{scope}{kind} {} ({fields})", self.name)?;
        self.summed().map_or(Ok(()), |field| write!(f, " of {field}"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Parses a table with one index.
    fn parse(mut index: Json) -> Result<Schema, TableError> {
        index["name"] = "tested".into();
        let schema = json!({
            "name": "post", "version": 1, "key": ["id"], "indexes": [index],
            "fields": [
                {"name": "id", "type": "u32"},
                {"name": "day", "type": "date"},
                {"name": "level", "type": {"enum": ["low", "high"]}},
                {"name": "amount", "type": {"decimal": [28, 2]}},
                {"name": "labels", "type": {"list": "string"}},
                {"name": "scores", "type": {"option": {"list": "u8"}}},
                {"name": "rates", "type": {"list": {"decimal": null}}},
                {"name": "grid", "type": {"list": {"list": "u8"}}},
                {"name": "gaps", "type": {"list": {"option": "u8"}}},
            ],
        });
        Schema::parse(schema.to_string().as_bytes())
    }

    #[track_caller]
    fn assert_invalid(index: Json, reason: &str) {
        let error = parse(index).unwrap_err();
        assert_eq!(error.kind(), Invalid);
        assert!(error.to_string().contains(reason), "{error}");
    }

    #[test]
    fn unique_index_must_be_able_to_reject_a_row() {
        assert_invalid(json!({"kind": "unique", "fields": ["day"]}), "declare it `global`");
        parse(json!({"kind": "unique", "fields": ["day"], "global": true})).unwrap();
    }

    #[test]
    fn table_wide_index_is_neither_global_nor_unique() {
        parse(json!({"kind": "index", "fields": ["day"], "table_wide": true})).unwrap();
        let global =
            json!({"kind": "index", "fields": ["day"], "table_wide": true, "global": true});
        assert_invalid(global, "either global or table-wide");
        let unique = json!({"kind": "unique", "fields": ["day"], "table_wide": true});
        assert_invalid(unique, "need a global index");
    }

    #[test]
    fn table_wide_count_or_sum_needs_no_fields() {
        for kind in [json!("count"), json!({"sum": "amount"})] {
            parse(json!({"kind": kind, "fields": [], "table_wide": true})).unwrap();
            assert_invalid(json!({"kind": kind, "fields": [], "global": true}), "at least one");
        }
        assert_invalid(json!({"kind": "index", "fields": [], "table_wide": true}), "at least one");
    }

    #[test]
    fn index_has_at_most_one_list_of_scalars() {
        for list in ["labels", "scores"] {
            let schema = parse(json!({"kind": "count", "fields": ["day", list]})).unwrap();
            assert_eq!(schema.indexes[0].list_field(&schema.fields).unwrap(), list);
        }
        assert_invalid(json!({"kind": "index", "fields": ["labels", "scores"]}), "only one of");
        assert_invalid(json!({"kind": "unique", "fields": ["labels"]}), "cannot be unique");
        assert_invalid(json!({"kind": "index", "fields": ["grid"]}), "cannot be indexed");
        assert_invalid(json!({"kind": "index", "fields": ["gaps"]}), "cannot be indexed");
        assert_invalid(json!({"kind": "index", "fields": ["rates"]}), "precision and scale");
        assert_invalid(json!({"kind": {"sum": "scores"}, "fields": []}), "no exact sum");
    }

    #[test]
    fn dates_enums_and_lists_of_numbers_can_descend() {
        let fields = ["day", "level", "amount", "scores"];
        parse(json!({"kind": "index", "fields": fields, "descending": fields})).unwrap();
        let labels = json!({"kind": "index", "fields": ["labels"], "descending": ["labels"]});
        assert_invalid(labels, "can be descending");
    }
}

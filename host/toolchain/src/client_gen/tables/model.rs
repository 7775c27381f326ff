//! The names and operations of generated table clients, and formatting common to all languages.
//!
//! A schema has no type names, so each type is named after its first use. Guarantees valid and
//! distinct identifiers, although cases and nested fields may be any strings: a name that is taken
//! gets trailing underscores. Tables never change the names of WIT types.

use std::collections::BTreeSet;

use aspen_tables::layout::ordering;
use aspen_tables::schema::{Field, Index, Schema, field};
use aspen_tables::types::Type;

use crate::client_gen::model::Module;
use crate::client_gen::names::{camel, identifier};

/// The width at which lists are wrapped.
const COLUMNS: usize = 100;

/// The length of a line of an embedded schema, without indentation and quotes.
const SCHEMA_COLUMNS: usize = 80;

pub(super) struct Model<'a> {
    /// The records, enums and variants inside rows, in dependency order.
    pub types: Vec<(String, &'a Type)>,
    pub tables: Vec<Table<'a>>,
}

pub(super) struct Table<'a> {
    pub schema: &'a Schema,
    /// The name of the row type.
    pub row: String,
    /// The names of the client and of Python's asyncio client.
    pub client: String,
    pub async_client: String,
}

/// The names that are taken in one scope.
pub(super) struct Scope(BTreeSet<String>);

impl<'a> Model<'a> {
    pub fn new(module: &'a Module) -> Self {
        let mut scope = Scope::new(&[&module.client, &format!("Async{}", module.client)]);
        scope.0.extend(module.types.iter().map(|named| named.rust.clone()));
        scope.0.insert("Uint8Array".into());
        let table = |schema: &'a Schema| {
            let name = identifier(&schema.name);
            let row = scope.take(camel(&format!("{name}-row")));
            let client = scope.take(camel(&format!("{name}-table")));
            Table { schema, row, async_client: scope.take(format!("Async{client}")), client }
        };
        let mut model = Model { types: vec![], tables: module.tables.iter().map(table).collect() };
        for Schema { name: table, fields, .. } in &module.tables {
            for Field { name, ty, .. } in fields {
                model.add(ty, &format!("{table}-{name}"), &mut scope);
            }
        }
        model
    }

    /// Returns the name of a record, enum, variant or flags, and `None` for any other type.
    pub fn name(&self, ty: &Type) -> Option<String> {
        self.types.iter().find(|(_, named)| *named == ty).map(|(name, _)| name.clone())
    }

    fn add(&mut self, ty: &'a Type, location: &str, scope: &mut Scope) {
        match ty {
            Type::Option(ty) | Type::List(ty) | Type::Map(ty) => self.add(ty, location, scope),
            Type::Tuple(types) => {
                for (at, ty) in types.iter().enumerate() {
                    self.add(ty, &format!("{location}-part-{at}"), scope);
                }
            }
            Type::Record(_) | Type::Enum(_) | Type::Variant(_) | Type::Flags(_)
                if self.name(ty).is_none() =>
            {
                for (name, member) in members(ty) {
                    if let Some(member) = member {
                        self.add(member, &format!("{location}-{name}"), scope);
                    }
                }
                self.types.push((scope.take(camel(&identifier(location))), ty));
            }
            _ => {}
        }
    }
}

/// The fields of a row, record or flags, or the cases of an enum or variant.
pub(super) type Members<'a> = Vec<(&'a str, Option<&'a Type>)>;

pub(super) fn members(ty: &Type) -> Members<'_> {
    match ty {
        Type::Record(fields) => fields.iter().map(|(name, ty)| (&**name, Some(ty))).collect(),
        Type::Variant(cases) => cases.iter().map(|(name, ty)| (&**name, ty.as_ref())).collect(),
        Type::Enum(cases) => cases.iter().map(|name| (&**name, None)).collect(),
        Type::Flags(names) => names.iter().map(|name| (&**name, Some(&Type::Bool))).collect(),
        _ => vec![],
    }
}

impl Table<'_> {
    pub fn members(&self) -> Members<'_> {
        self.schema.fields.iter().map(|field| (&*field.name, Some(&field.ty))).collect()
    }

    /// Returns the fields by which an index, or the primary key, selects.
    pub fn ordering(&self, index: Option<&Index>) -> Vec<&Field> {
        let names = ordering(&self.schema.key, index);
        names.filter_map(|name| field(&self.schema.fields, name).ok()).collect()
    }

    /// Returns the comment for the method that reads an index, or the primary key.
    pub fn summary(&self, index: Option<&Index>) -> String {
        let names: Vec<&str> = ordering(&self.schema.key, index).map(|name| &**name).collect();
        let what = if index.is_some_and(Index::is_aggregate) { "a total" } else { "rows" };
        format!("Selects {what} by ({}).", names.join(", "))
    }

    /// Returns the JSON of the part of the schema that rows are compared with, split into lines.
    pub fn declaration(&self) -> Vec<String> {
        let json = Schema {
            indexes: vec![],
            previous: None,
            encoding: Default::default(),
            ..self.schema.clone()
        }
        .to_json();
        let mut lines: Vec<String> = vec![];
        for piece in json.split_inclusive(',') {
            match lines.last_mut().filter(|line| line.len() + piece.len() <= SCHEMA_COLUMNS) {
                Some(line) => line.push_str(piece),
                None => lines.push(piece.into()),
            }
        }
        lines
    }
}

impl Scope {
    pub fn new(reserved: &[&str]) -> Self {
        Self(reserved.iter().map(|name| name.to_string()).collect())
    }

    /// Returns `name` with as many trailing underscores as make it distinct.
    pub fn take(&mut self, mut name: String) -> String {
        while !self.0.insert(name.clone()) {
            name.push('_');
        }
        name
    }
}

/// Formats a comma-separated list on one line if it fits, and otherwise with one item per line.
/// `open` includes the indentation.
pub(super) fn wrapped(open: &str, items: &[String], close: &str) -> String {
    let line = format!("{open}{}{close}", items.join(", "));
    if line.len() <= COLUMNS {
        return line + "\n";
    }
    let indent = &open[..open.len() - open.trim_start().len()];
    let items: String = items.iter().map(|item| format!("{indent}    {item},\n")).collect();
    format!("{open}\n{items}{indent}{close}\n")
}

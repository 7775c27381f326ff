//! [`Model`]: the names of the types that a project declares, which all languages share.

use std::collections::BTreeSet;

use aspen_tables::schema::Schema;
use aspen_tables::types::{Cases, Type};

use crate::client_gen::names::camel;

/// The type names that the generated code uses for something else, in any language.
const RESERVED_TYPES: [&str; 33] = [
    "Annotated",
    "Box",
    "Bytes",
    "Column",
    "Date",
    "Decimal",
    "Deserialize",
    "Digits",
    "Err",
    "F32",
    "False",
    "Guest",
    "Harness",
    "Literal",
    "None",
    "Ok",
    "Option",
    "Result",
    "Row",
    "RowOf",
    "S16",
    "S32",
    "Self",
    "Serialize",
    "Some",
    "String",
    "Table",
    "Timestamp",
    "True",
    "U32",
    "U64",
    "Uuid",
    "Vec",
];

/// The width at which a list is written on several lines.
const COLUMNS: usize = 100;

pub(super) struct Model<'a> {
    /// Each table, with the name of its row type.
    pub tables: Vec<(String, &'a Schema)>,
    /// The enums that the tables use.
    pub enums: Vec<(String, &'a Cases)>,
}

/// The names that are taken in one scope.
pub(super) struct Scope(BTreeSet<String>);

impl<'a> Model<'a> {
    pub fn new(schemas: &'a [Schema], enum_names: &[(String, Cases)]) -> Self {
        let mut scope = Scope::new(&RESERVED_TYPES);
        let mut model = Model { tables: vec![], enums: vec![] };
        for schema in schemas {
            model.tables.push((scope.take(&type_name(&schema.name), "Row"), schema));
        }
        for field in schemas.iter().flat_map(|schema| &schema.fields) {
            if let Type::Enum(cases) = innermost(&field.ty)
                && model.enum_name(cases).is_empty()
            {
                let given = enum_names.iter().find(|(_, named)| named == cases);
                let name = given.map_or(&field.name, |(name, _)| name);
                model.enums.push((scope.take(&type_name(name), "Type"), cases));
            }
        }
        model
    }

    /// Returns the name of an enum that a table uses.
    pub fn enum_name(&self, cases: &Cases) -> &str {
        self.enums.iter().find(|(_, named)| *named == cases).map_or("", |(name, _)| name)
    }

    /// Returns true if a field has, or contains, a type for which `is_wanted` holds.
    pub fn uses(&self, is_wanted: impl Fn(&Type) -> bool) -> bool {
        let mut fields = self.tables.iter().flat_map(|(_, schema)| &schema.fields);
        fields.any(|field| is_wanted(innermost(&field.ty)))
    }
}

impl Scope {
    pub fn new(reserved: &[&str]) -> Scope {
        Scope(reserved.iter().map(|name| name.to_string()).collect())
    }

    /// Returns `name`, or if that is taken, the name with `suffix` and then with a number.
    pub fn take(&mut self, name: &str, suffix: &str) -> String {
        let mut candidate = name.to_string();
        let mut number = 0;
        while !self.0.insert(candidate.clone()) {
            number += 1;
            candidate = format!("{name}{suffix}");
            if number > 1 {
                candidate += &number.to_string();
            }
        }
        candidate
    }
}

/// Converts a name to upper camel case, without the underscore that avoids Rust's own types.
pub(super) fn type_name(name: &str) -> String {
    camel(name).trim_end_matches('_').into()
}

/// Returns the type of a table's tag.
pub(super) fn tag_type(schema: &Schema) -> &Type {
    let tag = schema.fields.iter().find(|field| field.name == schema.key[0]);
    tag.map_or(&Type::String, |field| &field.ty)
}

/// Returns the type inside options and lists.
pub(super) fn innermost(ty: &Type) -> &Type {
    match ty {
        Type::Option(inner) | Type::List(inner) => innermost(inner),
        _ => ty,
    }
}

/// Writes a list on one line if it fits, and otherwise with one item on each line.
pub(super) fn list(start: &str, items: &[String], end: &str, indent: &str) -> String {
    let line = format!("{start}{}{end}\n", items.join(", "));
    if line.len() <= COLUMNS {
        return line;
    }
    let lines: String = items.iter().map(|item| format!("{indent}{item},\n")).collect();
    format!("{start}\n{lines}{end}\n")
}

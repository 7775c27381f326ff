//! Generates Rust row types and table clients on top of `aspen_client::typed::Table`.
//!
//! Guarantees output that rustfmt leaves unchanged: it is inside a macro, or marked to be skipped.

use aspen_tables::schema::Index;
use aspen_tables::types::Type;
use aspen_tables::value::Value;
use aspen_tables::write::Total;

use super::model::{Members, Model, Scope, Table, members, wrapped};
use crate::client_gen::model::tuple_problem;
use crate::client_gen::names::{camel, identifier, snake};

pub(super) fn write(model: &Model<'_>) -> String {
    let mut out = String::new();
    for (name, ty) in &model.types {
        let keyword = match ty {
            Type::Record(_) => "record",
            Type::Enum(_) => "enum",
            Type::Flags(_) => "flags",
            _ => "variant",
        };
        out += &definition(model, keyword, name, members(ty));
    }
    for table in &model.tables {
        out += &definition(model, "record", &table.row, table.members());
        out += &client(model, table);
    }
    out
}

fn definition(model: &Model<'_>, keyword: &str, name: &str, members: Members<'_>) -> String {
    let mut out = format!("\naspen_client::column! {{\n    {keyword} {name} {{\n");
    let mut scope = Scope::new(&[]);
    for (name, ty) in members {
        let words = identifier(name);
        let member = match ty.map(|ty| reference(model, ty)) {
            Some(ty) if keyword != "variant" => format!("{}: {ty}", scope.take(snake(&words, &[]))),
            Some(ty) => format!("{}({ty})", scope.take(camel(&words))),
            None => scope.take(camel(&words)),
        };
        out += &format!("        {member} = {name:?},\n");
    }
    out + "    }\n}\n"
}

fn client(model: &Model<'_>, table: &Table<'_>) -> String {
    let Table { schema, row, client, .. } = table;
    let literal = |line: &String| {
        let is_plain = line.is_ascii() && !line.contains('#');
        if is_plain { format!("r#\"{line}\"#") } else { format!("{line:?}") }
    };
    let lines: Vec<String> = table.declaration().iter().map(literal).collect();
    let name = &schema.name;
    let declaration = wrapped("        let schema = concat!(", &lines, ");");
    let mut out = format!(
        "
/// Reads and watches the table `{name}`.
#[derive(Clone, Debug)]
pub struct {client}(typed::Table);

#[rustfmt::skip]
impl {client} {{
    pub fn new(client: aspen_client::Client) -> Self {{
{declaration}        Self(typed::Table::new(client, schema))
    }}
"
    );
    let method = |name: &str, docs: &str, kind: &str, index: Option<&Index>| {
        let fields = table.ordering(index).into_iter().rfold("()".to_string(), |rest, field| {
            format!("({}, {rest})", reference(model, field.ty.element().required()))
        });
        let open = format!("    pub fn {name}(&self) -> typed::Select<");
        let signature = wrapped(&open, &[format!("typed::{kind}"), fields], "> {");
        let index = index.map(|index| &index.name);
        format!("\n    /// {docs}\n{signature}        self.0.select({index:?})\n    }}\n")
    };
    let rows = format!("Rows<{row}>");
    out += &get(model, table);
    out += &method("scan", &table.summary(None), &rows, None);
    out += &method(
        "watch",
        "Selects rows to watch, as `scan` does.",
        &format!("Changes<{row}>"),
        None,
    );
    let mut scope = Scope::new(&["new", "clone", "get", "scan", "watch"]);
    for index in &schema.indexes {
        let name = scope.take(snake(&identifier(&index.name), &[]));
        let kind = if index.is_aggregate() { groups(model, table, index) } else { rows.clone() };
        out += &method(&name, &table.summary(Some(index)), &kind, Some(index));
    }
    out + "}\n"
}

/// Returns the marker of a count or sum, which has the types of its sum and of a group's key.
fn groups(model: &Model<'_>, table: &Table<'_>, index: &Index) -> String {
    let sum = match Total::default().typed_sum(&table.schema.fields, index) {
        Ok(Value::Decimal(_)) => "typed::Decimal",
        Ok(Value::Integer(_)) => "i128",
        _ => "()",
    };
    let fields = table.ordering(Some(index));
    let types = Vec::from_iter(fields.iter().map(|field| reference(model, field.ty.element())));
    let comma = if types.len() == 1 { "," } else { "" };
    format!("Groups<{sum}, ({}{comma})>", types.join(", "))
}

fn get(model: &Model<'_>, table: &Table<'_>) -> String {
    let mut scope = Scope::new(&["at"]);
    let mut params = vec!["&self".into()];
    let mut key = vec![];
    for field in table.ordering(None) {
        let name = scope.take(snake(&identifier(&field.name), &[]));
        params.push(format!("{name}: impl typed::Argument<{}>", reference(model, &field.ty)));
        key.push(format!("{name}.into_field()"));
    }
    params.push("at: aspen_client::ReadAt".into());
    let returns = format!(") -> Result<Option<{}>, aspen_client::Error> {{", table.row);
    let signature = wrapped("    pub async fn get(", &params, &returns);
    let body = wrapped("        self.0.get(vec![", &key, "], at).await");
    format!("\n    /// Returns the row with this primary key.\n{signature}{body}    }}\n")
}

fn reference(model: &Model<'_>, ty: &Type) -> String {
    let inner = |ty| reference(model, ty);
    match ty {
        Type::S8 | Type::S16 | Type::S32 | Type::S64 => ty.to_string().replace('s', "i"),
        Type::String => "String".into(),
        Type::Bytes => "Vec<u8>".into(),
        Type::Decimal(_) => "typed::Decimal".into(),
        Type::Date | Type::Timestamp | Type::Uuid => format!("typed::{ty:?}"),
        Type::Option(ty) => format!("Option<{}>", inner(ty)),
        Type::List(ty) => format!("Vec<{}>", inner(ty)),
        Type::Map(ty) => format!("Vec<(String, {})>", inner(ty)),
        Type::Tuple(types) if tuple_problem(types.len()).is_empty() => {
            let comma = if types.len() == 1 { "," } else { "" };
            format!("({}{comma})", types.iter().map(inner).collect::<Vec<_>>().join(", "))
        }
        Type::Tuple(_) => "aspen_client::tables::FieldValue".into(),
        _ => model.name(ty).unwrap_or_else(|| ty.to_string()),
    }
}

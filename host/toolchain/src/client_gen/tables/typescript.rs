//! Generates TypeScript row types, and one function per table that returns a typed `Table`.
//!
//! Fields are in camel case, as in results. The functions are the module's only runtime code.

use std::collections::BTreeSet;

use aspen_tables::schema::{Field, Index, check_name};
use aspen_tables::types::Type;

use super::model::{Members, Model, Scope, Table, members, wrapped};
use crate::client_gen::names::quoted;
use crate::client_gen::typescript::{KEYWORDS, camel};

pub(super) fn write(model: &Model<'_>) -> String {
    let mut out = String::new();
    for (name, ty) in &model.types {
        let case = |(name, payload): (&str, Option<&Type>)| match (quoted(name, '\''), payload) {
            (name, Some(ty)) => format!("\n  | {{ tag: {name}; val: {} }}", reference(model, ty)),
            (name, None) if matches!(ty, Type::Enum(_)) => format!("\n  | {name}"),
            (name, None) => format!("\n  | {{ tag: {name} }}"),
        };
        let definition = match members(ty) {
            fields if matches!(ty, Type::Record(_) | Type::Flags(_)) => record(model, fields),
            cases if cases.is_empty() => " never".into(),
            cases => cases.into_iter().map(case).collect(),
        };
        out += &format!("\nexport type {name} ={definition};\n");
    }
    out + &model.tables.iter().map(|table| client(model, table)).collect::<String>()
}

fn record(model: &Model<'_>, fields: Members<'_>) -> String {
    let converted = |name: &str| {
        if name.starts_with('_') { name.into() } else { camel(&name.replace('_', "-")) }
    };
    let is_distinct =
        BTreeSet::from_iter(fields.iter().map(|it| converted(it.0))).len() == fields.len();
    let fields = fields.into_iter().filter_map(|(name, ty)| {
        let name = &if is_distinct { converted(name) } else { name.into() };
        let name = if check_name(name).is_ok() { name.into() } else { quoted(name, '\'') };
        Some(format!("  {name}: {};\n", reference(model, ty?)))
    });
    format!(" {{\n{}}}", fields.collect::<String>())
}

fn client(model: &Model<'_>, table: &Table<'_>) -> String {
    let Table { schema, row, client, .. } = table;
    let tuple = |open: &str, index: Option<&Index>, close: &str| {
        let mut scope = Scope::new(KEYWORDS);
        let labeled = |Field { name, ty, .. }: &Field| {
            format!("{}: {}", scope.take(name.clone()), reference(model, ty.element()))
        };
        wrapped(open, &Vec::from_iter(table.ordering(index).into_iter().map(labeled)), close)
    };
    let [indexes, totals] = [false, true].map(|is_aggregate| {
        let all = schema.indexes.iter().filter(|index| index.is_aggregate() == is_aggregate);
        let all = String::from_iter(all.map(|index| {
            let open = if index.has_tag() { "[" } else { "{ allTags: [" };
            let close = if index.has_tag() { "];" } else { "] };" };
            tuple(&format!("    {}: {open}", index.name), Some(index), close)
        }));
        if all.is_empty() { "{}".into() } else { format!("{{\n{all}  }}") }
    });
    let lines: Vec<String> = table.declaration().iter().map(|line| quoted(line, '\'')).collect();
    let name = &schema.name;
    let declaration = lines.join(" +\n    ");
    let fields = record(model, table.members());
    let key = tuple("  [", None, "],");
    let function = client[..1].to_ascii_lowercase() + &client[1..];
    format!(
        "
export type {row} ={fields};

export type {client} = import('aspen').Table<
  {row},
{key}  {indexes},
  {totals}
>;

/** Returns a handle that reads and watches the table `{name}`. */
export function {function}(client: import('aspen').Client): {client} {{
  const schema =
    {declaration};
  return client.table('{name}', {{ schema }});
}}
"
    )
}

fn reference(model: &Model<'_>, ty: &Type) -> String {
    let inner = |ty| reference(model, ty);
    match ty {
        Type::Bool => "boolean".into(),
        Type::S64 | Type::U64 | Type::Timestamp => "bigint".into(),
        Type::String | Type::Decimal(_) | Type::Date | Type::Uuid => "string".into(),
        Type::Bytes => "Uint8Array".into(),
        Type::List(ty) if **ty == Type::U8 => "Uint8Array".into(),
        Type::Option(ty) => format!("{} | undefined", inner(ty)),
        Type::List(ty) if matches!(**ty, Type::Option(_)) => format!("({})[]", inner(ty)),
        Type::List(ty) => format!("{}[]", inner(ty)),
        Type::Map(ty) => format!("[string, {}][]", inner(ty)),
        Type::Tuple(types) => format!("[{}]", Vec::from_iter(types.iter().map(inner)).join(", ")),
        _ => model.name(ty).unwrap_or_else(|| "number".into()),
    }
}

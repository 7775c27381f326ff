//! Tables in TypeScript, with the names in camel case.

use aspen_tables::schema::{Index, IndexKind, Schema};
use aspen_tables::types::Type;

use super::model::{Model, Scope, list, tag_type, type_name};
use crate::client_gen::names::quoted;
use crate::client_gen::typescript::KEYWORDS;

/// The properties that every object has, so that they cannot be optional fields.
const INHERITED: [&str; 7] = [
    "constructor",
    "hasOwnProperty",
    "isPrototypeOf",
    "propertyIsEnumerable",
    "toLocaleString",
    "toString",
    "valueOf",
];

pub(super) fn files(model: &Model<'_>) -> Vec<(&'static str, String)> {
    let mut scope = Scope::new(
        &[KEYWORDS, &["args", "countRows", "query", "t", "table", "undefined"]].concat(),
    );
    let mut constants = vec![];
    for (_, schema) in &model.tables {
        constants.push(scope.take(&property(&schema.name), "Table"));
    }
    let mut enums = vec![];
    for (name, _) in &model.enums {
        enums.push(scope.take(&(name[..1].to_ascii_lowercase() + &name[1..]), "Type"));
    }
    let writer = Writer { model, enums };

    let mut tables = "// The tables of the dump; see FROM-DUMP.md.\n".to_string();
    tables += "import { type RowOf, t, table } from './aspen-guest/index.ts';\n";
    for (constant, (_, cases)) in writer.enums.iter().zip(&model.enums) {
        let labels = Vec::from_iter(cases.iter().map(|label| quoted(label, '\'')));
        tables += "\n";
        tables += &list(&format!("export const {constant} = t.enum("), &labels, ");", "  ");
    }
    for (constant, (row, schema)) in constants.iter().zip(&model.tables) {
        tables += &writer.table(constant, row, schema);
    }

    let constant = &constants[0];
    let schema = model.tables[0].1;
    let name = &schema.name;
    let tag = &schema.key[0];
    let tag_reference = writer.reference(tag_type(schema));
    let app = format!(
        "\
// The functions. Run the tests with `aspen test`.
import {{ query, t }} from './aspen-guest/index.ts';
import {{ {constant} }} from './tables.ts';

export const countRows = query({{
  description: 'Counts the rows of `{name}` with this `{tag}`.',
  args: {{ tag: {tag_reference} }},
  returns: t.u32,
  tag: 'tag',
  handler: (args) => {constant}.scan(args.tag).count(),
}});
"
    );

    let example = match tag_type(schema) {
        Type::String => "'a'",
        Type::Uuid => "crypto.randomUUID()",
        Type::U64 | Type::S64 => "1n",
        _ => "1",
    };
    let test = format!(
        "\
import assert from 'node:assert/strict';
import {{ test }} from 'node:test';

import {{ Harness }} from './aspen-guest/testing.ts';
import type * as app from './app.ts';

test('new table is empty', async () => {{
  const shard = new Harness<typeof app>();
  assert.equal(await shard.call('countRows', {{ tag: {example} }}), 0);
}});
"
    );
    vec![("tables.ts", tables), ("app.ts", app), ("app.test.ts", test)]
}

struct Writer<'a> {
    model: &'a Model<'a>,
    /// The constant of each of the model's enums.
    enums: Vec<String>,
}

impl Writer<'_> {
    fn table(&self, constant: &str, row: &str, schema: &Schema) -> String {
        let mut out = format!("\nexport const {constant} = table('{}', {{\n", schema.name);
        out += "  fields: {\n";
        for field in &schema.fields {
            out += &format!("    {}: {},\n", property(&field.name), self.reference(&field.ty));
        }
        out += &format!("  }},\n  tag: '{}',\n", property(&schema.key[0]));
        if schema.key.len() > 1 {
            out += &format!("  key: {},\n", properties(&schema.key[1..]));
        }
        let mut sql_types = String::new();
        for field in &schema.fields {
            if let Some(sql_type) = &field.sql_type {
                sql_types += &format!("    {}: '{sql_type}',\n", property(&field.name));
            }
        }
        if !sql_types.is_empty() {
            out += &format!("  sqlTypes: {{\n{sql_types}  }},\n");
        }
        if !schema.indexes.is_empty() {
            let lines: String = schema.indexes.iter().map(index).collect();
            out += &format!("  indexes: {{\n{lines}  }},\n");
        }
        out + &format!("}});\nexport type {row} = RowOf<typeof {constant}>;\n")
    }

    fn reference(&self, ty: &Type) -> String {
        match ty {
            Type::Option(inner) => format!("t.option({})", self.reference(inner)),
            Type::List(inner) => format!("t.list({})", self.reference(inner)),
            Type::Enum(cases) => {
                let position = self.model.enums.iter().position(|(_, named)| *named == cases);
                self.enums[position.unwrap_or_default()].clone()
            }
            Type::Decimal(None) => "t.decimal()".into(),
            _ => format!("t.{ty}"),
        }
    }
}

fn index(index: &Index) -> String {
    let kind = if index.kind == IndexKind::Unique { "unique" } else { "index" };
    let mut options = format!("{kind}: {}", properties(&index.fields));
    if !index.descending.is_empty() {
        options += &format!(", descending: {}", properties(&index.descending));
    }
    if index.global {
        options += ", global: true";
    }
    if index.table_wide {
        options += ", tableWide: true";
    }
    format!("    {}: {{ {options} }},\n", property(&index.name))
}

fn properties(names: &[String]) -> String {
    let names = Vec::from_iter(names.iter().map(|name| format!("'{}'", property(name))));
    format!("[{}]", names.join(", "))
}

/// Returns a name in camel case, if the SDK converts that back to the same name.
fn property(name: &str) -> String {
    let is_word =
        |word: &str| word.len() > 1 && word.bytes().take(2).all(|it| it.is_ascii_lowercase());
    if !name.split('_').skip(1).all(is_word) {
        return name.into();
    }
    let capitalized = type_name(name);
    let camel_case = capitalized[..1].to_ascii_lowercase() + &capitalized[1..];
    if INHERITED.contains(&&*camel_case) { capitalized } else { camel_case }
}

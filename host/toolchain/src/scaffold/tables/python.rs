//! Tables in Python. A field has no default, because it could hide a type of the same name.

use aspen_tables::schema::{IndexKind, Schema};
use aspen_tables::types::Type;

use super::model::{Model, Scope, list, tag_type};
use crate::client_gen::names::quoted;
use crate::client_gen::python::KEYWORDS;

/// The lower-case names that the generated module uses for something else.
const RESERVED: [&str; 9] =
    ["bool", "bytes", "dataclass", "date", "datetime", "float", "int", "list", "str"];

pub(super) fn files(model: &Model<'_>) -> Vec<(&'static str, String)> {
    let mut tables = "\"\"\"The tables of the dump; see FROM-DUMP.md.\"\"\"\n\n".to_string();
    tables += &imports(model);
    for (name, cases) in &model.enums {
        let labels = Vec::from_iter(cases.iter().map(|label| quoted(label, '"')));
        tables += "\n";
        tables += &list(&format!("{name} = Literal["), &labels, "]", "    ");
    }
    let mut scope = Scope::new(&[KEYWORDS, &RESERVED].concat());
    let mut variables = vec![];
    for (_, schema) in &model.tables {
        variables.push(scope.take(&schema.name, "_table"));
    }
    for (variable, (row, schema)) in variables.iter().zip(&model.tables) {
        tables += &dataclass(model, row, schema);
        tables += &declarations(&mut scope, variable, row, schema);
    }

    let variable = &variables[0];
    let schema = model.tables[0].1;
    let name = &schema.name;
    let tag = &schema.key[0];
    let annotation = reference(model, tag_type(schema));
    let (standard, widths, example) = match tag_type(schema) {
        Type::Uuid => ("from uuid import UUID\n\n", String::new(), "app.UUID(int=1)"),
        Type::String => ("", String::new(), "\"a\""),
        Type::S64 => ("", String::new(), "1"),
        _ => ("", format!("{annotation}, "), "1"),
    };
    let app = format!(
        "\
\"\"\"The functions. Run the tests with `aspen test`.\"\"\"

{standard}import tables
from aspen_guest import {widths}query


@query(tag=\"tag\")
def count_rows(tag: {annotation}) -> int:
    \"\"\"Counts the rows of `{name}` with this `{tag}`.\"\"\"
    return tables.{variable}.scan(tag).count()
"
    );
    let test = format!(
        "\
import unittest

import app
from aspen_guest.testing import Harness


class TablesTest(unittest.TestCase):
    def test_new_table_is_empty(self) -> None:
        self.assertEqual(Harness().call(app.count_rows, {example}), 0)
"
    );
    vec![("tables.py", tables), ("app.py", app), ("test_app.py", test)]
}

fn imports(model: &Model<'_>) -> String {
    let has_digits = model.uses(|ty| matches!(ty, Type::Decimal(Some(_))));
    let has_decimals = model.uses(|ty| matches!(ty, Type::Decimal(_)));
    let uses = |wanted: Type| model.uses(|ty| *ty == wanted);
    let modules: [(&str, &[(&str, bool)]); 6] = [
        ("dataclasses", &[("dataclass", true)]),
        ("datetime", &[("date", uses(Type::Date)), ("datetime", uses(Type::Timestamp))]),
        ("decimal", &[("Decimal", has_decimals)]),
        ("typing", &[("Annotated", has_digits), ("Literal", !model.enums.is_empty())]),
        ("uuid", &[("UUID", uses(Type::Uuid))]),
        (
            "aspen_guest",
            &[
                ("F32", uses(Type::F32)),
                ("S16", uses(Type::S16)),
                ("S32", uses(Type::S32)),
                ("U32", uses(Type::U32)),
                ("U64", uses(Type::U64)),
                ("Digits", has_digits),
                ("Table", true),
            ],
        ),
    ];

    let mut out = String::new();
    for (module, names) in modules {
        let used =
            Vec::from_iter(names.iter().filter(|(_, is_used)| *is_used).map(|(name, _)| *name));
        if module == "aspen_guest" {
            out += "\n";
        }
        if !used.is_empty() {
            out += &format!("from {module} import {}\n", used.join(", "));
        }
    }
    out
}

fn dataclass(model: &Model<'_>, row: &str, schema: &Schema) -> String {
    let mut out = format!("\n\n@dataclass\nclass {row}:\n");
    for field in &schema.fields {
        out += &format!("    {}: {}\n", attribute(&field.name), reference(model, &field.ty));
    }
    out + "\n\n"
}

fn declarations(scope: &mut Scope, variable: &str, row: &str, schema: &Schema) -> String {
    let key = Vec::from_iter(schema.key.iter().map(|name| format!("\"{}\"", attribute(name))));
    let mut arguments =
        vec![row.into(), format!("name=\"{}\"", schema.name), format!("tag={}", key[0])];
    match &key[1..] {
        [] => {}
        [one] => arguments.push(format!("key={one}")),
        many => arguments.push(format!("key=({})", many.join(", "))),
    }
    let mut sql_types = vec![];
    for field in &schema.fields {
        if let Some(sql_type) = &field.sql_type {
            sql_types.push(format!("\"{}\": \"{sql_type}\"", attribute(&field.name)));
        }
    }
    if !sql_types.is_empty() {
        // The dictionary is an argument, so it is indented once more.
        let lines = list("    sql_types={", &sql_types, "},", "        ");
        arguments.push(lines.trim().trim_end_matches(',').replace("\n}", "\n    }"));
    }
    let mut out = list(&format!("{variable} = Table("), &arguments, ")", "    ");

    for index in &schema.indexes {
        let mut arguments = vec![format!("\"{}\"", index.name)];
        for name in &index.fields {
            let sign = if index.descending.contains(name) { "-" } else { "" };
            arguments.push(format!("\"{sign}{}\"", attribute(name)));
        }
        if index.global {
            arguments.push("global_=True".into());
        }
        if index.table_wide {
            arguments.push("table_wide=True".into());
        }
        let name = scope.take(&format!("{}_{}", schema.name, index.name), "_index");
        let method = if index.kind == IndexKind::Unique { "unique" } else { "index" };
        out += &list(&format!("{name} = {variable}.{method}("), &arguments, ")", "    ");
    }
    out
}

/// The SDK removes the underscore that follows a keyword.
fn attribute(name: &str) -> String {
    if KEYWORDS.contains(&name) { format!("{name}_") } else { name.into() }
}

fn reference(model: &Model<'_>, ty: &Type) -> String {
    match ty {
        Type::Option(inner) => format!("{} | None", reference(model, inner)),
        Type::List(inner) => format!("list[{}]", reference(model, inner)),
        Type::Enum(cases) => model.enum_name(cases).into(),
        Type::Decimal(Some((precision, scale))) => {
            format!("Annotated[Decimal, Digits({precision}, {scale})]")
        }
        Type::Decimal(None) => "Decimal".into(),
        Type::S64 => "int".into(),
        Type::F64 => "float".into(),
        Type::String => "str".into(),
        Type::Timestamp => "datetime".into(),
        Type::Bool | Type::Bytes | Type::Date => ty.to_string(),
        _ => ty.to_string().to_ascii_uppercase(),
    }
}

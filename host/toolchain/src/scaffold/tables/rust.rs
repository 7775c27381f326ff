//! Tables in Rust. They are inside the component's module, so that functions can return rows.

use aspen_core::function::is_label;
use aspen_tables::schema::{Index, IndexKind, Schema};
use aspen_tables::types::{Cases, Type};

use super::model::{Model, Scope, innermost, tag_type, type_name};
use crate::client_gen::names::{KEYWORDS, identifier};

pub(super) fn files(model: &Model<'_>) -> Vec<(&'static str, String)> {
    let mut imports = vec!["Table"];
    for (name, is_used) in [
        ("Column", !model.enums.is_empty()),
        ("Date", model.uses(|ty| *ty == Type::Date)),
        ("Decimal", model.uses(|ty| matches!(ty, Type::Decimal(_)))),
        ("Timestamp", model.uses(|ty| *ty == Type::Timestamp)),
        ("Uuid", model.uses(|ty| *ty == Type::Uuid)),
    ] {
        if is_used {
            imports.push(name);
        }
    }
    imports.sort_unstable();
    let imports = imports.join(", ");

    let mut types = String::new();
    for (name, cases) in &model.enums {
        types += &enumeration(name, cases);
    }
    for (row, schema) in &model.tables {
        types += &table(model, row, schema);
    }

    let (row, schema) = &model.tables[0];
    let Schema { name, key, .. } = schema;
    let tag = &key[0];
    let tag_reference = reference(model, tag_type(schema));
    let example = match tag_type(schema) {
        Type::String => "\"a\".into()",
        Type::Uuid => "aspen_guest::Uuid::nil()",
        _ => "1",
    };
    let code = format!(
        "\
//! The tables of the dump; see FROM-DUMP.md. Run the tests with `aspen test`.

#[aspen_guest::component]
pub mod functions {{
    use aspen_guest::{{{imports}}};
    use serde::{{Deserialize, Serialize}};

    /// Counts the rows of `{name}` with this `{tag}`.
    #[export(tag = tag, read_only)]
    pub fn count_rows(tag: {tag_reference}) -> u64 {{
        {row}::scan(tag).count() as u64
    }}
{types}}}

#[cfg(test)]
mod tests {{
    use aspen_guest::testing::Harness;

    use super::functions::count_rows;

    #[test]
    fn new_table_is_empty() {{
        let mut shard = Harness::new();
        assert_eq!(shard.invoke(count_rows, ({example},)), 0);
    }}
}}
"
    );
    vec![("src/lib.rs", code)]
}

fn enumeration(name: &str, cases: &Cases) -> String {
    let mut out =
        "\n    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Column)]\n".to_string();
    out += "    #[derive(Serialize, Deserialize)]\n";
    out += &format!("    pub enum {name} {{\n");
    let mut scope = Scope::new(&["Self"]);
    for label in cases.iter() {
        let variant = scope.take(&type_name(&identifier(label)), "Case");
        // The default name of a variant of one word is that word in lower case.
        if *label != variant.to_ascii_lowercase() || variant[1..] != label[1..] {
            out += &format!("        #[column(name = {label:?})]\n");
        }
        if !is_label(label) {
            out += &format!("        #[serde(rename = {label:?})]\n");
        }
        out += &format!("        {variant},\n");
    }
    out + "    }\n"
}

fn table(model: &Model<'_>, row: &str, schema: &Schema) -> String {
    let Schema { name, key, .. } = schema;
    let mut options = format!("name = \"{name}\", tag = {}", field(&key[0]));
    if key.len() > 1 {
        options += &format!(", key = {}", one_or_many(key[1..].iter().map(|name| field(name))));
    }

    let mut out =
        "\n    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Table)]\n".to_string();
    out += &format!("    #[table({options})]\n");
    for declared in &schema.indexes {
        out += &index(declared);
    }
    out += &format!("    pub struct {row} {{\n");
    for declared in &schema.fields {
        if let Type::Decimal(Some((precision, scale))) = innermost(&declared.ty) {
            out += &format!("        #[column(precision = {precision}, scale = {scale})]\n");
        }
        if let Some(sql_type) = &declared.sql_type {
            out += &format!("        #[column(sql_type = \"{sql_type}\")]\n");
        }
        out += &format!(
            "        pub {}: {},\n",
            field(&declared.name),
            reference(model, &declared.ty)
        );
    }
    out + "    }\n"
}

fn index(index: &Index) -> String {
    let kind = if index.kind == IndexKind::Unique { "unique" } else { "index" };
    let mut fields = vec![];
    for name in &index.fields {
        let is_descending = index.descending.contains(name);
        fields.push(if is_descending { format!("desc({})", field(name)) } else { field(name) });
    }
    let scope = match (index.global, index.table_wide) {
        (true, _) => ", global",
        (_, true) => ", table_wide",
        _ => "",
    };
    format!("    #[{kind}({} = {}{scope})]\n", index.name, one_or_many(fields))
}

fn one_or_many(items: impl IntoIterator<Item = String>) -> String {
    match &Vec::from_iter(items)[..] {
        [one] => one.clone(),
        many => format!("({})", many.join(", ")),
    }
}

fn field(name: &str) -> String {
    if KEYWORDS.contains(&name) { format!("r#{name}") } else { name.into() }
}

fn reference(model: &Model<'_>, ty: &Type) -> String {
    match ty {
        Type::Option(inner) => format!("Option<{}>", reference(model, inner)),
        Type::List(inner) => format!("Vec<{}>", reference(model, inner)),
        Type::Enum(cases) => model.enum_name(cases).into(),
        Type::Bytes => "Vec<u8>".into(),
        Type::Decimal(_) => "Decimal".into(),
        Type::String | Type::Date | Type::Timestamp | Type::Uuid => type_name(&ty.to_string()),
        // The names of the numbers are WIT's, except that `s32` is `i32`.
        _ => ty.to_string().replace('s', "i"),
    }
}

//! The schema of the table under test, the values of its fields, and their equivalents in SQL.

use aspen_tables::guest::Operation;
use aspen_tables::scalar::Decimal;
use aspen_tables::schema::Schema;
use aspen_tables::value::Value;
use aspen_tests::history::Choices;
use aspen_tests::tables::page;
use data_encoding::HEXUPPER;
use rusqlite::types::Value as Sql;

/// Every field and index. A declaration has a prefix of the fields and some of the indexes.
const SCHEMA: &str = r#"{"name": "item", "version": 1, "key": ["tag", "id"], "fields": [
    {"name": "tag", "type": "string"}, {"name": "id", "type": "s64"},
    {"name": "price", "type": {"option": "s32"}}, {"name": "name", "type": {"option": "string"}},
    {"name": "score", "type": {"option": "f64"}}, {"name": "labels", "type": {"list": "string"}},
    {"name": "level", "type": {"enum": ["low", "medium", "high", "critical"]}},
    {"name": "day", "type": {"option": "date"}},
    {"name": "amount", "type": {"option": {"decimal": [28, 2]}}},
    {"name": "data", "type": {"option": "bytes"}},
    {"name": "size", "type": "u16", "default": 7}, {"name": "flag", "type": "bool", "default": true}
], "indexes": [
    {"name": "a", "kind": "index", "fields": ["name", "score"]},
    {"name": "b", "kind": "index", "fields": ["score", "price"], "descending": ["score", "price"]},
    {"name": "c", "kind": "index", "fields": ["name", "id"], "descending": ["id"], "global": true},
    {"name": "d", "kind": "index", "fields": ["flag", "data"], "global": true},
    {"name": "e", "kind": "unique", "fields": ["price", "name"], "descending": ["price"]},
    {"name": "f", "kind": "unique", "fields": ["score", "data"], "global": true},
    {"name": "g", "kind": "unique", "fields": ["score"]},
    {"name": "h", "kind": "count", "fields": ["name", "data"]},
    {"name": "i", "kind": {"sum": "price"}, "fields": []},
    {"name": "j", "kind": {"sum": "price"}, "fields": ["size", "score"], "global": true},
    {"name": "k", "kind": {"sum": "size"}, "fields": ["size"], "descending": ["size"]},
    {"name": "l", "kind": "index", "fields": ["day", "name"], "descending": ["day"],
        "table_wide": true},
    {"name": "m", "kind": "index", "fields": ["name", "level"], "descending": ["level"],
        "table_wide": true},
    {"name": "n", "kind": "index", "fields": ["labels", "amount"], "descending": ["amount"]},
    {"name": "o", "kind": "index", "fields": ["labels", "price"], "table_wide": true},
    {"name": "p", "kind": "index", "fields": ["level", "labels"], "global": true},
    {"name": "q", "kind": "count", "fields": ["level", "name"], "table_wide": true},
    {"name": "r", "kind": {"sum": "amount"}, "fields": ["labels", "day"], "table_wide": true},
    {"name": "s", "kind": "count", "fields": ["labels"], "global": true},
    {"name": "u", "kind": "count", "fields": [], "table_wide": true},
    {"name": "v", "kind": "index", "fields": ["amount", "day"], "descending": ["amount"],
        "global": true},
    {"name": "w", "kind": {"sum": "price"}, "fields": ["amount", "score"],
        "descending": ["amount", "score"], "table_wide": true}
]}"#;

/// Number of fields that every declaration has.
pub const FIELDS_MIN: usize = 9;
/// The position of the field that migrations change.
pub const PRICE: usize = 2;

/// The field that is a list, and the name of one of its elements in the view `elements`.
pub const LIST: &str = "labels";
pub const ELEMENT: &str = "label";
pub const LABELS: [&str; 4] = ["a", "z", "z\0", "{|}"];

/// The cases of the enum in their declared order. No string field has one of these values.
const LEVELS: [&str; 4] = ["low", "medium", "high", "critical"];

/// A table-wide index escapes `z`, `{` and `|`, and a global index `|` and `}`.
const NAMES: [&str; 10] = ["", "a", "a\0", "a\0b", "z", "z0", "{a}", "|", "}", "%7D"];

/// The mantissa of an amount is a multiple of this number, plus a small remainder.
const AMOUNT_UNIT: i128 = 10_i128.pow(24);

/// Rows in the representation of the model.
pub type Rows = Vec<Vec<Sql>>;

/// Returns the schema with all fields and indexes, which are too many for one table.
pub fn full_schema() -> Schema {
    serde_json::from_str(SCHEMA).unwrap()
}

/// Returns a declaration with a prefix of the fields. `indexes` has the letter of each index.
pub fn declaration(fields: usize, indexes: &str) -> Schema {
    let mut schema = full_schema();
    schema.fields.truncate(fields);
    schema.indexes.retain(|index| indexes.contains(&index.name));
    Schema::parse(schema.to_json().as_bytes()).unwrap()
}

pub fn pick<T: Clone>(choices: &mut Choices, items: &[T]) -> T {
    items[choices.below(items.len() as u64) as usize].clone()
}

/// Picks a value other than null. The values are few, and at the edges of the key encoding.
pub fn value(choices: &mut Choices, field: &str) -> Value {
    let infinity = f64::INFINITY;
    let nan = f64::NAN;
    match field {
        "tag" => pick(choices, &["a", "a{", "z", "z\0|"]).into(),
        "id" => pick(choices, &[i64::MIN, -256, -255, -1, 0, 123, 255, 256, i64::MAX]).into(),
        "price" => pick(choices, &[-255, -1, 0, 1, 124, 256]).into(),
        "name" => pick(choices, &NAMES).into(),
        "score" => pick(choices, &[-infinity, -1.5, -0.0, 0.0, 5e-324, infinity, nan, -nan]).into(),
        LIST => Value::List((0..choices.below(4)).map(|_| value(choices, ELEMENT)).collect()),
        ELEMENT => pick(choices, &LABELS).into(),
        "level" => pick(choices, &LEVELS).into(),
        "day" => pick(choices, &["0001-01-01", "1969-12-31", "2028-02-29", "9999-12-31"]).into(),
        "amount" => {
            // The largest has 28 digits, and the sum over a full table still fits in a decimal.
            let amounts = [(-2000, 0), (-1, -1), (0, -1), (0, 0), (0, 122), (1, 1), (2000, -1)];
            let (units, remainder) = pick::<(i128, i128)>(choices, &amounts);
            Decimal::from_i128_with_scale(units * AMOUNT_UNIT + remainder, 2).into()
        }
        "data" => Value::Bytes(pick(choices, &[vec![], vec![0], vec![0, 255], vec![255]])),
        "size" => pick(choices, &[0, 7, 125, u16::MAX]).into(),
        _ => pick(choices, &[false, true]).into(),
    }
}

pub fn is_optional(field: &str) -> bool {
    ["price", "name", "score", "day", "amount", "data"].contains(&field)
}

/// Returns the names of the declared fields, separated by commas.
pub fn columns(schema: &Schema) -> String {
    schema.fields.iter().map(|field| &*field.name).collect::<Vec<_>>().join(", ")
}

/// Converts values, and preserves their order and their sums.
pub fn to_sql(values: &[Value]) -> Vec<Sql> {
    values.iter().map(value_to_sql).collect()
}

pub fn sql_row(row: Value) -> Vec<Sql> {
    to_sql(&row.into_list().unwrap())
}

/// Converts the output of an operation on a selection to the result of its query.
pub fn sql_output(operation: Operation, output: Value) -> Rows {
    match operation {
        Operation::Scan => page(output).1.into_iter().map(|(_, row)| sql_row(row)).collect(),
        Operation::Total => vec![sql_row(output)],
        Operation::Groups => output.into_list().unwrap().into_iter().map(sql_group).collect(),
        _ => vec![to_sql(&[output])],
    }
}

fn sql_group(group: Value) -> Vec<Sql> {
    let mut parts = group.into_list().unwrap();
    let mut row = sql_row(parts.remove(0));
    row.extend(to_sql(&parts));
    row
}

fn value_to_sql(value: &Value) -> Sql {
    match value.clone() {
        Value::Null => Sql::Null,
        Value::Bool(value) => value.into(),
        Value::Integer(number) => Sql::Integer(number.try_into().unwrap()),
        // SQLite has no NaN, but it sorts text after all numbers.
        Value::Float(number) if number.is_nan() => Sql::Text("NaN".into()),
        Value::Float(number) => number.into(),
        Value::Decimal(number) => Sql::Integer(shortened(number)),
        Value::Date(date) => date.to_string().into(),
        Value::Text(text) => match LEVELS.iter().position(|level| *level == text) {
            Some(position) => Sql::Integer(position as i64),
            None => text.into(),
        },
        Value::Bytes(bytes) => bytes.into(),
        Value::List(labels) => Sql::Text(labels.iter().map(delimited).collect()),
        other => panic!("no field has the value {other}"),
    }
}

/// Removes the zeros from the middle of an amount, so that it fits in one of SQLite's integers.
fn shortened(amount: Decimal) -> i64 {
    const SHORT_UNIT: i128 = 1_000_000;
    let units = (amount.mantissa() + AMOUNT_UNIT / 2).div_euclid(AMOUNT_UNIT);
    let remainder = amount.mantissa() - units * AMOUNT_UNIT;
    assert!(amount.scale() == 2 && remainder.abs() < SHORT_UNIT / 2, "unexpected amount {amount}");
    (units * SHORT_UNIT + remainder).try_into().unwrap()
}

/// Returns the text by which the view `elements` finds a label in a list.
fn delimited(label: &Value) -> String {
    let Value::Text(label) = label else { panic!("{label} is not a label") };
    format!("<{}>", HEXUPPER.encode(label.as_bytes()))
}

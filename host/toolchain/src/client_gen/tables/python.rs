//! Generates Python row types, and a blocking and an asyncio class per table.
//!
//! Rows are dictionaries whose keys are the schema's field names, unchanged.

use aspen_tables::schema::Index;
use aspen_tables::types::Type;

use super::model::{Members, Model, Scope, Table, members, wrapped};
use crate::client_gen::names::{identifier, quoted};
use crate::client_gen::python::snake;

const AT: &str = "at: aspen.ReadAt = None";
const LIMIT: &str = "limit: int | None = None";

/// The methods that read only the keys of the selected rows.
const ON_KEYS: [(&str, Verb); 2] = [("count", Verb::Count), ("exists", Verb::Exists)];

pub(super) fn write(model: &Model<'_>) -> String {
    let mut out = String::new();
    for (name, ty) in &model.types {
        out += "\n\n";
        out += &definition(model, name, ty);
    }
    for table in &model.tables {
        let lines = table.declaration().into_iter();
        let lines: String = lines.map(|line| format!("    {}\n", quoted(&line, '\''))).collect();
        let row = record(model, &table.row, table.members());
        out += &format!("\n\n{row}\n_SCHEMA_{} = (\n{lines})\n", table.schema.name);
        for is_async in [false, true] {
            out += &Class { model, table, is_async }.write();
        }
    }
    out
}

fn definition(model: &Model<'_>, name: &str, ty: &Type) -> String {
    let is_enum = matches!(ty, Type::Enum(_));
    let case = |(name, payload): (&str, Option<&Type>)| match (quoted(name, '"'), payload) {
        (name, Some(ty)) => format!("tuple[typing.Literal[{name}], {}]", reference(model, ty)),
        (name, None) if is_enum => name,
        (name, None) => format!("typing.Literal[{name}]"),
    };
    if let Type::Flags(flags) = ty {
        let flags = Vec::from_iter(flags.iter().map(|flag| quoted(flag, '"')));
        return wrapped(&format!("{name} = set[typing.Literal["), &flags, "]]");
    }
    if let Type::Record(_) = ty {
        return record(model, name, members(ty));
    }
    match &members(ty).into_iter().map(case).collect::<Vec<_>>()[..] {
        [] => format!("{name} = typing.NoReturn\n"),
        cases if is_enum => wrapped(&format!("{name} = typing.Literal["), cases, "]"),
        [case] => format!("{name} = {case}\n"),
        cases => wrapped(&format!("{name} = typing.Union["), cases, "]"),
    }
}

/// Uses the functional `TypedDict` syntax, which allows any field name.
fn record(model: &Model<'_>, name: &str, fields: Members<'_>) -> String {
    let fields = fields
        .into_iter()
        .filter_map(|(name, ty)| Some(format!("{}: {}", quoted(name, '"'), reference(model, ty?))));
    wrapped(&format!("{name} = aspen.TypedDict(\"{name}\", {{"), &Vec::from_iter(fields), "})")
}

struct Class<'a> {
    model: &'a Model<'a>,
    table: &'a Table<'a>,
    is_async: bool,
}

/// The method of `aspen.Table` that a generated method calls.
#[derive(Clone, Copy, PartialEq)]
enum Verb {
    Get,
    Scan,
    Count,
    Exists,
    Total,
    Groups,
    Watch,
}

impl Class<'_> {
    fn prefix(&self) -> &'static str {
        if self.is_async { "Async" } else { "" }
    }

    fn write(&self) -> String {
        let Table { schema, row, client, async_client } = self.table;
        let class = if self.is_async { async_client } else { client };
        let name = &schema.name;
        let prefix = self.prefix();
        let mut out = format!(
            r#"

class {class}:
    """Reads and watches the table `{name}`. See `aspen.{prefix}Table`."""

    def __init__(self, client: aspen.{prefix}Client) -> None:
"#
        );
        let open = format!("        self._table: aspen.{prefix}Table[{row}] = client.table(");
        out += &wrapped(&open, &[quoted(name, '"'), format!("schema=_SCHEMA_{name}")], ")");
        // A method that is named after a module would shadow it in annotations.
        let mut scope = Scope::new(&["aspen", "typing"]);
        for (name, verb) in [("get", Verb::Get), ("scan", Verb::Scan), ("watch", Verb::Watch)] {
            out += &self.method(&scope.take(name.into()), verb, None);
        }
        // The indexes take their names first, so that these do not depend on the other methods.
        let mut names = vec![];
        for index in &schema.indexes {
            names.push(scope.take(snake(&identifier(&index.name), &[])));
        }
        for (name, verb) in ON_KEYS {
            out += &self.method(&scope.take(name.into()), verb, None);
        }
        for (index, name) in schema.indexes.iter().zip(names) {
            if index.is_aggregate() {
                out += &self.method(&name, Verb::Total, Some(index));
                let groups = scope.take(format!("{name}_groups"));
                out += &self.method(&groups, Verb::Groups, Some(index));
            } else {
                out += &self.method(&name, Verb::Scan, Some(index));
                for (suffix, verb) in ON_KEYS {
                    out += &self.method(&scope.take(format!("{name}_{suffix}")), verb, Some(index));
                }
            }
        }
        out
    }

    fn method(&self, name: &str, verb: Verb, index: Option<&Index>) -> String {
        let row = &self.table.row;
        let prefix = self.prefix();
        let scan = [LIMIT, "skip: int = 0", "reverse: bool = False", AT];
        let watch = ["start: aspen.WatchFrom = None"];
        let (target, options, returns): (_, &[&str], _) = match verb {
            Verb::Get => ("get", &[AT], format!("{row} | None")),
            Verb::Scan => ("scan", &scan, format!("typing.{prefix}Iterator[{row}]")),
            Verb::Count => ("count", &[LIMIT, AT], "int".into()),
            Verb::Exists => ("exists", &[AT], "bool".into()),
            Verb::Total => ("total", &[AT], "aspen.Total".into()),
            Verb::Groups => ("groups", &[AT], "typing.Sequence[aspen.Group]".into()),
            Verb::Watch => ("watch", &watch, format!("aspen.{prefix}RowWatch[{row}]")),
        };
        let docs = match verb {
            Verb::Get => "Returns the row with this primary key.".into(),
            Verb::Watch => "Watches the rows that `scan` would select.".into(),
            Verb::Count => "Counts the selected rows by reading their keys.".into(),
            Verb::Exists => "Returns whether any row is selected.".into(),
            Verb::Groups => "Returns the selected groups, in order.".into(),
            Verb::Scan | Verb::Total => self.table.summary(index),
        };
        let names: Vec<&str> = options.iter().filter_map(|it| it.split(':').next()).collect();
        let mut scope = Scope::new(&names);
        let mut params = vec!["self".into()];
        let mut args = vec![];
        for (at, field) in self.table.ordering(index).into_iter().enumerate() {
            let name = scope.take(snake(&identifier(&field.name), &["self"]));
            let element = field.ty.element();
            let ty = reference(self.model, element.required());
            // A global index omits the rows whose first field is null.
            let omits_nulls = at == 0 && index.is_some_and(|index| index.global);
            let is_optional = matches!(element, Type::Option(_)) && !omits_nulls;
            let null = if is_optional { " | None" } else { "" };
            let is_tag = at == 0 && index.is_none_or(Index::has_tag);
            params.push(match verb {
                Verb::Get => format!("{name}: {ty}"),
                Verb::Watch if is_tag => format!("{name}: {ty} | aspen.Omitted = ..."),
                _ if is_tag => format!("{name}: {ty} | aspen.AnyOf[{ty}] | aspen.Omitted = ..."),
                _ => format!("{name}: aspen.Condition[{ty}]{null} = ..."),
            });
            args.push(name);
        }
        params.extend(["*"].iter().chain(options).map(|option| option.to_string()));
        args.extend(index.map(|index| format!("index=\"{}\"", index.name)));
        args.extend(names.iter().map(|name| format!("{name}={name}")));
        let waits = self.is_async && verb != Verb::Scan;
        let (define, wait) = if waits { ("async def", "await ") } else { ("def", "") };
        let signature =
            wrapped(&format!("    {define} {name}("), &params, &format!(") -> {returns}:"));
        let body = wrapped(&format!("        return {wait}self._table.{target}("), &args, ")");
        format!("\n{signature}        \"\"\"{docs}\"\"\"\n{body}")
    }
}

fn reference(model: &Model<'_>, ty: &Type) -> String {
    let inner = |ty| reference(model, ty);
    match ty {
        Type::Bool | Type::Bytes => ty.to_string(),
        Type::F32 | Type::F64 => "float".into(),
        Type::String => "str".into(),
        Type::Decimal(_) => "aspen.types.Decimal".into(),
        Type::Date => "aspen.types.date".into(),
        Type::Timestamp => "aspen.types.datetime".into(),
        Type::Uuid => "aspen.types.UUID".into(),
        Type::List(ty) if **ty == Type::U8 => "bytes".into(),
        ty if ty.is_result() => "typing.Union[aspen.Ok, aspen.Err]".into(),
        Type::Option(ty) => format!("typing.Optional[{}]", inner(ty)),
        Type::List(ty) => format!("list[{}]", inner(ty)),
        Type::Map(ty) => format!("list[tuple[str, {}]]", inner(ty)),
        Type::Tuple(types) if types.is_empty() => "tuple[()]".into(),
        Type::Tuple(types) => {
            format!("tuple[{}]", Vec::from_iter(types.iter().map(inner)).join(", "))
        }
        _ => model.name(ty).unwrap_or_else(|| "int".into()),
    }
}

//! Generates a Python module for the `aspen` package, with a blocking class and an asyncio class.
//!
//! Names and types match `host/bindings/python/src/values.rs`. Guarantees that the output passes
//! `mypy --strict` and runs on Python 3.10.

use std::fmt::Write;

use aspen_core::function::Type;

use crate::client_gen::model::{Definition, Function, Module, NamedType, Part, Shape};
use crate::client_gen::names::quoted;

/// Reserved words that cannot be used as field, parameter or method names. Source: The Python
/// Language Reference 3.14, section 2.3.1.
pub(crate) const KEYWORDS: &[&str] = &[
    "False", "None", "True", "and", "as", "assert", "async", "await", "break", "class", "continue",
    "def", "del", "elif", "else", "except", "finally", "for", "from", "global", "if", "import",
    "in", "is", "lambda", "nonlocal", "not", "or", "pass", "raise", "return", "try", "while",
    "with", "yield",
];

/// Additional reserved names, which would shadow built-in types.
const TYPES: &[&str] = &["bool", "bytes", "float", "int", "list", "set", "str", "tuple"];

/// Additional reserved parameter names, which every generated method already uses.
const PARAMS: &[&str] = &["cross_shard", "key", "query", "returned", "self"];

/// Returns the source code of the generated module.
pub(super) fn module(module: &Module) -> String {
    let mut out = Writer { module, text: String::new() };
    let header = format!(
        "A typed client for `{}`, generated from {}.\n\n\
         Do not edit. Regenerate with `aspen function client-gen --lang python`.",
        module.component, module.origin
    );
    out.docs(0, &header);
    out.lines(
        0,
        &["", "from __future__ import annotations", "", "import typing", "", "import aspen"],
    );
    for named in &module.types {
        out.named(named);
    }
    out.client(false);
    out.client(true);
    out.text
}

struct Writer<'a> {
    module: &'a Module,
    text: String,
}

impl Writer<'_> {
    fn line(&mut self, indent: usize, text: &str) {
        let indent = if text.is_empty() { 0 } else { indent };
        // Writing to a string cannot fail.
        let _ = writeln!(self.text, "{:indent$}{text}", "");
    }

    fn lines(&mut self, indent: usize, lines: &[&str]) {
        lines.iter().for_each(|line| self.line(indent, line));
    }

    fn docs(&mut self, indent: usize, docs: &str) {
        // Escape backslashes and triple quotes, which would otherwise start an escape sequence or
        // terminate the docstring.
        let docs = docs.trim().replace('\\', "\\\\").replace("\"\"\"", "\\\"\"\"");
        let end = if docs.contains('\n') { "\n" } else { "" };
        let docs = format!("\"\"\"{docs}{end}");
        docs.lines().for_each(|line| self.line(indent, line.trim_end()));
        if end.is_empty() {
            self.text.insert_str(self.text.len() - 1, "\"\"\"");
        } else {
            self.line(indent, "\"\"\"");
        }
    }

    fn named(&mut self, named: &NamedType) {
        let NamedType { rust: name, docs, definition, .. } = named;
        self.lines(0, &["", ""]);
        let alias = match definition {
            Definition::Record(fields) => return self.record(name, docs.as_deref(), fields),
            Definition::Alias(shape) => self.ty(shape),
            Definition::Enum(cases) => format!("typing.Literal[{}]", words(cases)),
            Definition::Flags(flags) => format!("set[typing.Literal[{}]]", words(flags)),
            Definition::Variant(cases) => {
                let cases: Vec<String> = cases.iter().map(|case| self.case(case)).collect();
                format!("typing.Union[{}]", cases.join(", "))
            }
        };
        self.line(0, &format!("{name} = {alias}"));
        if let Some(docs) = docs {
            self.docs(0, docs);
        }
    }

    fn case(&self, case: &Part) -> String {
        let name = format!("typing.Literal[{}]", quoted(&case.wit, '"'));
        match &case.shape {
            Some(payload) => format!("tuple[{name}, {}]", self.ty(payload)),
            None => name,
        }
    }

    fn record(&mut self, name: &str, docs: Option<&str>, fields: &[Part]) {
        let typed = |part: &Part| {
            let ty = part.shape.as_ref().map(|shape| self.ty(shape)).unwrap_or_default();
            (part.wit.replace('-', "_"), ty)
        };
        let typed: Vec<(String, String)> = fields.iter().map(typed).collect();
        let is_taken = |name: &str| KEYWORDS.contains(&name) || TYPES.contains(&name);
        if typed.iter().any(|(field, _)| is_taken(field)) {
            // Use the functional `TypedDict` syntax. The class syntax does not allow keywords as
            // field names, and its field names would shadow type names.
            self.line(0, &format!("{name} = aspen.TypedDict(\"{name}\", {{"));
            typed.iter().for_each(|(field, ty)| self.line(4, &format!("\"{field}\": {ty},")));
            self.line(0, "})");
            return docs.into_iter().for_each(|docs| self.docs(0, docs));
        }
        self.line(0, &format!("class {name}(aspen.TypedDict):"));
        if let Some(docs) = docs {
            self.docs(4, docs);
            self.line(0, "");
        }
        for ((field, ty), part) in typed.iter().zip(fields) {
            for line in part.docs.as_deref().unwrap_or_default().trim_end().lines() {
                self.line(4, format!("#: {}", line.trim()).trim_end());
            }
            self.line(4, &format!("{field}: {ty}"));
        }
    }

    fn client(&mut self, is_async: bool) {
        let Module { component, client, functions, docs, .. } = self.module;
        let prefix = if is_async { "Async" } else { "" };
        let live = self.subscriptions(prefix);
        self.lines(0, &["", ""]);
        self.line(0, &format!("class {prefix}{client}(aspen.{prefix}Component):"));
        self.docs(4, docs.as_deref().unwrap_or("The component's functions."));
        self.line(0, "");
        let init = format!(
            "def __init__(self, client: aspen.{prefix}Client, name: str = \"{component}\") -> None:"
        );
        self.line(4, &init);
        self.line(8, "super().__init__(client, name)");
        if let Some(class) = live {
            self.line(8, &format!("self.subscribe = {class}(client, name)"));
        }
        for function in functions {
            self.function(function, is_async);
        }
    }

    /// Writes the class of the live queries, if there are any, and returns its name.
    fn subscriptions(&mut self, prefix: &str) -> Option<String> {
        let is_live = |it: &&Function| it.routing.read_only && it.routing.is_routable();
        let mut functions = self.module.functions.iter().filter(is_live).peekable();
        functions.peek()?;
        let class = format!("_{prefix}Subscriptions");
        self.lines(0, &["", "", &format!("class {class}(aspen.{prefix}Component):")]);
        self.docs(4, "The read-only functions as live queries.");
        for function @ Function { wit, params, .. } in functions {
            let (ok, _) = self.module.returns(function, "None", |shape| self.ty(shape));
            let (names, typed) = self.parameters(params);
            let head = format!("def {}(self, {typed}", snake(wit, &[]));
            let head = head.trim_end_matches(", ");
            self.lines(4, &["", &format!("{head}) -> aspen.{prefix}Subscription[{ok}]:")]);
            let args = [vec![format!("\"{wit}\"")], names].concat().join(", ");
            self.line(8, &format!("return self._client.subscribe(self._name, {args})"));
        }
        Some(class)
    }

    /// Returns the names of parameters, and their declarations, each followed by a comma.
    fn parameters(&self, params: &[Part]) -> (Vec<String>, String) {
        let required = self.module.required(params);
        let mut names = vec![];
        let mut declarations = String::new();
        for (at, part) in params.iter().enumerate() {
            let name = snake(&part.wit, PARAMS);
            let ty = part.shape.as_ref().map(|shape| self.ty(shape)).unwrap_or_default();
            let default = if at < required { "" } else { " = None" };
            declarations += &format!("{name}: {ty}{default}, ");
            names.push(name);
        }
        (names, declarations)
    }

    fn function(&mut self, function: &Function, is_async: bool) {
        let Function { wit, docs, params, .. } = function;
        let (ok, error) = self.module.returns(function, "None", |shape| self.ty(shape));
        let (define, wait) = if is_async { ("async def", "await ") } else { ("def", "") };
        let (names, typed) = self.parameters(params);
        self.line(0, "");
        let (options, passed) = if function.routing.is_routable() {
            ("", "")
        } else {
            let options = "*, key: str | bytes, cross_shard: bool = False, query: bool = False";
            (options, ", key, cross_shard, query")
        };
        let typed = format!("self, {typed}{options}");
        let name = snake(wit, &["subscribe"]);
        let typed = typed.trim_end_matches(", ");
        self.line(4, &format!("{define} {name}({typed}) -> {ok}:"));
        let mut text = docs.as_deref().unwrap_or_default().trim_end().to_string();
        if let Some(error) = error {
            let gap = if text.is_empty() { "" } else { "\n\n" };
            let value = match error.as_str() {
                "None" => String::new(),
                error => format!(" with a value of type `{error}`"),
            };
            let _ = write!(text, "{gap}Raises `FunctionError`{value}.");
        }
        if !text.is_empty() {
            self.docs(8, &text);
        }
        let args = match &names[..] {
            [name] => format!("{name},"),
            names => names.join(", "),
        };
        let run = format!("{wait}self._run(\"{wit}\", ({args}){passed})");
        if ok == "None" {
            return self.line(8, &run);
        }
        self.line(8, &format!("returned: {ok} = {run}"));
        self.line(8, "return returned");
    }

    /// Formats a type reference.
    fn ty(&self, shape: &Shape) -> String {
        match shape {
            Shape::Leaf(ty) => leaf(ty).into(),
            Shape::List(element) if matches!(**element, Shape::Leaf(Type::U8)) => "bytes".into(),
            Shape::List(element) => format!("list[{}]", self.ty(element)),
            Shape::Option(inner) if matches!(self.module.behind(inner), Shape::Option(_)) => {
                "typing.Optional[aspen.Some]".into()
            }
            Shape::Option(inner) => format!("typing.Optional[{}]", self.ty(inner)),
            Shape::Result(..) => "typing.Union[aspen.Ok, aspen.Err]".into(),
            Shape::Tuple(parts) => {
                let parts: Vec<String> = parts.iter().map(|part| self.ty(part)).collect();
                format!("tuple[{}]", parts.join(", "))
            }
            Shape::Named(at) => self.module.types[*at].rust.clone(),
        }
    }
}

fn words(parts: &[Part]) -> String {
    let words: Vec<String> = parts.iter().map(|part| quoted(&part.wit, '"')).collect();
    words.join(", ")
}

pub(super) fn snake(wit: &str, reserved: &[&str]) -> String {
    let name = wit.replace('-', "_");
    let is_taken = [KEYWORDS, TYPES, reserved].iter().any(|names| names.contains(&name.as_str()));
    if is_taken { name + "_" } else { name }
}

/// Returns the Python type for a primitive.
fn leaf(ty: &Type) -> &'static str {
    match ty {
        Type::Bool => "bool",
        Type::F32 | Type::F64 => "float",
        Type::Char | Type::String => "str",
        Type::Decimal => "aspen.types.Decimal",
        Type::Date => "aspen.types.date",
        Type::Timestamp => "aspen.types.datetime",
        Type::Uuid => "aspen.types.UUID",
        _ => "int",
    }
}

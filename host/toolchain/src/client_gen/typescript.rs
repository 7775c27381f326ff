//! Generates TypeScript types for `client.component` in the Node.js package.
//!
//! Names match `host/bindings/nodejs/lib/values.js`: `from-balance` becomes `fromBalance`.
//! Guarantees that a module without tables contains only types and no runtime code.

use std::collections::BTreeSet;
use std::fmt::Write;

use aspen_core::function::Type;

use crate::client_gen::model::{Definition, Function, Module, NamedType, Part, Shape};
use crate::client_gen::names::quoted;

/// Reserved words that cannot be used as parameter names. Source: ECMAScript 2025, including the
/// words reserved in strict mode.
pub(crate) const KEYWORDS: &[&str] = &[
    "arguments",
    "await",
    "break",
    "case",
    "catch",
    "class",
    "const",
    "continue",
    "debugger",
    "default",
    "delete",
    "do",
    "else",
    "enum",
    "eval",
    "export",
    "extends",
    "false",
    "finally",
    "for",
    "function",
    "if",
    "implements",
    "import",
    "in",
    "instanceof",
    "interface",
    "let",
    "new",
    "null",
    "package",
    "private",
    "protected",
    "public",
    "return",
    "static",
    "super",
    "switch",
    "this",
    "throw",
    "true",
    "try",
    "typeof",
    "var",
    "void",
    "while",
    "with",
    "yield",
];

/// Returns the source code of the generated module.
pub(super) fn module(module: &Module) -> String {
    let Module { component, client, origin, docs, .. } = module;
    let mut out = Writer { module, text: String::new() };
    let header = format!(
        "Types for `client.component('{component}')`, generated from {origin}.\n\n\
         Do not edit. Regenerate with `aspen function client-gen --lang typescript`."
    );
    out.comment(0, &header);
    for named in &module.types {
        out.named(named);
    }
    out.text.push('\n');
    out.comment(0, docs.as_deref().unwrap_or_default());
    out.line(0, &format!("export type {client} = {{"));
    for function in &module.functions {
        out.function(function);
    }
    out.line(0, "};");
    out.text
}

struct Writer<'a> {
    module: &'a Module,
    text: String,
}

impl Writer<'_> {
    fn line(&mut self, indent: usize, text: &str) {
        // Writing to a string cannot fail.
        let _ = writeln!(self.text, "{:indent$}{text}", "");
    }

    fn comment(&mut self, indent: usize, docs: &str) {
        // Escape the comment terminator.
        let docs = docs.trim_end().replace("*/", "*\\/");
        match docs.lines().count() {
            0 => {}
            1 => self.line(indent, &format!("/** {} */", docs.trim())),
            _ => {
                self.line(indent, "/**");
                for line in docs.lines() {
                    self.line(indent, format!(" * {}", line.trim_end()).trim_end());
                }
                self.line(indent, " */");
            }
        }
    }

    fn named(&mut self, named: &NamedType) {
        let NamedType { rust: name, docs, definition, .. } = named;
        self.text.push('\n');
        self.comment(0, docs.as_deref().unwrap_or_default());
        match definition {
            Definition::Alias(shape) => {
                let ty = self.ty(shape);
                self.line(0, &format!("export type {name} = {ty};"));
            }
            Definition::Record(parts) | Definition::Flags(parts) => {
                self.line(0, &format!("export type {name} = {{"));
                for (part, field) in parts.iter().zip(fields(parts)) {
                    self.comment(2, part.docs.as_deref().unwrap_or_default());
                    let ty = part.shape.as_ref().map(|shape| self.ty(shape));
                    let is_optional = ty.as_ref().is_none_or(|ty| ty.ends_with(" | undefined"));
                    let ty = ty.unwrap_or("boolean".into());
                    self.line(2, &format!("{field}{}: {ty};", if is_optional { "?" } else { "" }));
                }
                self.line(0, "};");
            }
            Definition::Variant(cases) | Definition::Enum(cases) => {
                self.line(0, &format!("export type {name} ="));
                for (at, Part { wit, docs, shape, .. }) in cases.iter().enumerate() {
                    self.comment(2, docs.as_deref().unwrap_or_default());
                    let case = match definition {
                        Definition::Enum(_) => quoted(wit, '\''),
                        _ => self.tagged(wit, shape.as_ref()),
                    };
                    let end = if at + 1 == cases.len() { ";" } else { "" };
                    self.line(2, &format!("| {case}{end}"));
                }
            }
        }
    }

    fn function(&mut self, function: &Function) {
        let Function { wit, docs, params, .. } = function;
        let (ok, error) = self.module.returns(function, "void", |shape| self.ty(shape));
        let mut comment = docs.as_deref().unwrap_or_default().trim_end().to_string();
        if let Some(error) = error {
            let gap = if comment.is_empty() { "" } else { "\n\n" };
            let value = match error.as_str() {
                "void" => String::new(),
                error => format!(" with a value of type `{error}`"),
            };
            let _ = write!(comment, "{gap}@throws {{FunctionError}}{value}");
        }
        self.comment(2, &comment);
        let required = self.module.required(params);
        let mut declarations = vec![];
        for (at, part) in params.iter().enumerate() {
            let name = camel(&part.wit);
            let end = if KEYWORDS.contains(&name.as_str()) { "_" } else { "" };
            let mark = if at < required { "" } else { "?" };
            let ty = part.shape.as_ref().map(|shape| self.ty(shape));
            declarations.push(format!("{name}{end}{mark}: {}", ty.unwrap_or_default()));
        }
        self.line(2, &format!("{}({}): {ok};", camel(wit), declarations.join(", ")));
    }

    fn tagged(&self, tag: &str, shape: Option<&Shape>) -> String {
        let tag = quoted(tag, '\'');
        match shape {
            Some(shape) => format!("{{ tag: {tag}; val: {} }}", self.ty(shape)),
            None => format!("{{ tag: {tag} }}"),
        }
    }

    /// Formats a type reference.
    fn ty(&self, shape: &Shape) -> String {
        match shape {
            Shape::Leaf(ty) => leaf(ty).into(),
            Shape::List(element) if matches!(**element, Shape::Leaf(Type::U8)) => {
                "Uint8Array".into()
            }
            Shape::List(element) => match self.ty(element) {
                // Compound types such as unions need parentheses.
                element if element.contains(' ') => format!("({element})[]"),
                element => format!("{element}[]"),
            },
            Shape::Option(inner) if matches!(self.module.behind(inner), Shape::Option(_)) => {
                format!("{} | {}", self.tagged("none", None), self.tagged("some", Some(inner)))
            }
            Shape::Option(inner) => format!("{} | undefined", self.ty(inner)),
            Shape::Result(ok, err) => {
                format!(
                    "{} | {}",
                    self.tagged("ok", ok.as_deref()),
                    self.tagged("err", err.as_deref())
                )
            }
            Shape::Tuple(parts) => {
                let parts: Vec<String> = parts.iter().map(|part| self.ty(part)).collect();
                format!("[{}]", parts.join(", "))
            }
            Shape::Named(at) => self.module.types[*at].rust.clone(),
        }
    }
}

/// Converts a WIT name to camel case.
pub(super) fn camel(wit: &str) -> String {
    let mut words = wit.split('-');
    let first = words.next().unwrap_or_default().to_string();
    let capital = |word: &str| match word.split_at_checked(1) {
        Some((letter, rest)) => letter.to_ascii_uppercase() + rest,
        None => String::new(),
    };
    first + &words.map(capital).collect::<String>()
}

/// Returns the field names, falling back to the WIT names if two would collide.
fn fields(parts: &[Part]) -> Vec<String> {
    let names: Vec<String> = parts.iter().map(|part| camel(&part.wit)).collect();
    if names.iter().collect::<BTreeSet<_>>().len() == names.len() {
        names
    } else {
        parts.iter().map(|part| format!("'{}'", part.wit)).collect()
    }
}

/// Returns the TypeScript type for a primitive.
fn leaf(ty: &Type) -> &'static str {
    match ty {
        Type::Bool => "boolean",
        Type::S64 | Type::U64 | Type::Timestamp => "bigint",
        Type::Char | Type::String | Type::Decimal | Type::Date | Type::Uuid => "string",
        _ => "number",
    }
}

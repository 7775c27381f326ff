//! [`Types`]: reads the Rust types of exported signatures and writes their WIT.
//!
//! Guarantees that only the types that exports use are defined, each once, and that an error points
//! to the Rust type that has no WIT equivalent. Out of scope: types outside the module, which a
//! macro cannot see.

use std::collections::BTreeMap;

use heck::ToKebabCase;
use syn::ext::IdentExt;
use syn::{
    Attribute, Error, Expr, ExprLit, Fields, GenericArgument, Ident, Item, ItemEnum, Lit,
    PathArguments, Result, Type,
};

use crate::column::{case_name, read_options};
use crate::shape::{Body, Collection, Shape};

const PRIMITIVES: &str = "bool char f32 f64 i8 i16 i32 i64 u8 u16 u32 u64 String";

/// The words that need a `%` in front of them. Source: the WIT specification, "Keywords".
const KEYWORDS: &str = "as async bool borrow char constructor enum error-context export f32 f64 \
    flags from func future import include interface list map option own package record resource \
    result s16 s32 s64 s8 static stream string tuple type u16 u32 u64 u8 use variant with world";

const UNSUPPORTED: &str = "this type cannot be part of an exported function: use a fixed-width \
    number, bool, char, String, Decimal, Date, Timestamp, Uuid, Bytes, Vec, BTreeSet, BTreeMap, \
    Option, Result, a tuple, or a struct or enum that is defined in this module";

/// The types of a module.
pub(crate) struct Types<'a> {
    items: &'a [Item],
    /// The types seen so far; `None` while a definition is being read.
    seen: BTreeMap<Ident, Option<Shape>>,
    /// The WIT definitions, by name.
    pub definitions: BTreeMap<String, String>,
}

impl<'a> Types<'a> {
    pub(crate) fn new(items: &'a [Item]) -> Self {
        Self { items, seen: BTreeMap::new(), definitions: BTreeMap::new() }
    }

    /// Reads a type other than `()`.
    pub(crate) fn value(&mut self, ty: &Type) -> Result<Shape> {
        match self.read(ty)? {
            Shape::Tuple(parts) if parts.is_empty() => {
                Err(Error::new_spanned(ty, "() can only be returned, or be part of a Result"))
            }
            shape => Ok(shape),
        }
    }

    pub(crate) fn read(&mut self, ty: &Type) -> Result<Shape> {
        let unsupported = || Error::new_spanned(ty, UNSUPPORTED);
        let path = match ty {
            Type::Group(it) => return self.read(&it.elem),
            Type::Paren(it) => return self.read(&it.elem),
            Type::Tuple(it) => return self.tuple(&it.elems),
            Type::Path(it) => &it.path,
            _ => return Err(unsupported()),
        };
        let last = path.segments.last().ok_or_else(unsupported)?;
        if path.segments.len() == 1
            && let Some(shape) = self.defined(&last.ident)?
        {
            return Ok(shape);
        }
        let mut arguments = vec![];
        if let PathArguments::AngleBracketed(list) = &last.arguments {
            for argument in &list.args {
                let GenericArgument::Type(ty) = argument else { return Err(unsupported()) };
                arguments.push(ty);
            }
        }
        Ok(match (&*last.ident.to_string(), &arguments[..]) {
            (name, []) if PRIMITIVES.split(' ').any(|it| it == name) => {
                Shape::Primitive(name.into())
            }
            ("Bytes", []) => Shape::Bytes,
            ("Decimal", []) => self.known("decimal", "decimal-text: string"),
            ("Date" | "NaiveDate", []) => self.known("date", "date-text: string"),
            ("Timestamp", []) | ("DateTime", [_]) => self.known("timestamp", "unix-micros: s64"),
            ("Uuid", []) => self.known("uuid", "uuid-text: string"),
            ("Vec", [it]) => Shape::List(self.value(it)?.into(), Collection::Vec),
            ("BTreeSet", [it]) => Shape::List(self.value(it)?.into(), Collection::Other),
            ("BTreeMap", [_, _]) => Shape::List(self.tuple(arguments)?.into(), Collection::Other),
            ("Option", [it]) => Shape::Option(self.value(it)?.into()),
            ("Result", [ok, err]) => Shape::Result(self.read(ok)?.into(), self.read(err)?.into()),
            _ => return Err(unsupported()),
        })
    }

    /// Defines a record of `aspen:function/types`, which the host recognizes by its field.
    fn known(&mut self, name: &'static str, field: &str) -> Shape {
        self.definitions.entry(name.into()).or_insert(format!("    record {name} {{ {field} }}\n"));
        Shape::Known(name)
    }

    fn tuple<'t>(&mut self, parts: impl IntoIterator<Item = &'t Type>) -> Result<Shape> {
        parts.into_iter().map(|it| self.value(it)).collect::<Result<_>>().map(Shape::Tuple)
    }

    /// Reads the module's own type of this name, if there is one.
    fn defined(&mut self, ident: &Ident) -> Result<Option<Shape>> {
        let error = |what| Err(Error::new_spanned(ident, format!("an exported type {what}")));
        let found = self.items.iter().find_map(|item| match item {
            Item::Struct(it) if it.ident == *ident => Some((item, &it.generics)),
            Item::Enum(it) if it.ident == *ident => Some((item, &it.generics)),
            Item::Type(it) if it.ident == *ident => Some((item, &it.generics)),
            _ => None,
        });
        let Some((item, generics)) = found else { return Ok(None) };
        match self.seen.get(ident) {
            Some(None) => return error("cannot be recursive"),
            Some(shape) => return Ok(shape.clone()),
            None if !generics.params.is_empty() => return error("cannot be generic"),
            None => self.seen.insert(ident.clone(), None),
        };
        let shape = match item {
            Item::Struct(it) if !it.fields.is_empty() => {
                Shape::Struct(self.body(ident, kebab(ident), &it.attrs, &it.fields)?)
            }
            Item::Enum(it) if !it.variants.is_empty() => self.variants(it)?,
            Item::Type(it) => self.read(&it.ty)?,
            _ => return error("needs at least one field or variant"),
        };
        self.seen.insert(ident.clone(), Some(shape.clone()));
        Ok(Some(shape))
    }

    /// Reads fields. If they have names, defines the record `name`.
    fn body(
        &mut self,
        ident: &Ident,
        name: String,
        attributes: &[Attribute],
        fields: &Fields,
    ) -> Result<Body> {
        let (mut shapes, mut lines) = (vec![], String::new());
        for field in fields {
            let shape = self.value(&field.ty)?;
            if let Some(ident) = &field.ident {
                let member = format!("{}: {},", escape(&kebab(ident)), wit(&shape));
                lines += &line(8, &field.attrs, &member);
            }
            shapes.push(shape);
        }
        let record = (!lines.is_empty()).then_some(name);
        if let Some(name) = &record {
            self.define(ident, attributes, ("record", name), &lines)?;
        }
        // The derive reports a malformed attribute.
        let digits = fields.iter().map(|field| read_options(field).ok()?.0).collect();
        let fields = fields.members().zip(shapes).collect();
        Ok(Body { ident: ident.clone(), label: kebab(ident), record, fields, digits })
    }

    fn variants(&mut self, item: &ItemEnum) -> Result<Shape> {
        let (name, mut keyword) = (kebab(&item.ident), "enum");
        let (mut cases, mut lines) = (vec![], String::new());
        for variant in &item.variants {
            let case = kebab(&variant.ident);
            let mut body =
                self.body(&variant.ident, format!("{name}-{case}"), &[], &variant.fields)?;
            // The host restores a name that is escaped in this way; see `aspen.wit`.
            let stored = case_name(variant)?;
            if stored != case {
                let digits: String = stored.bytes().map(|byte| format!("{byte:02x}")).collect();
                body.label = format!("utf8-x{digits}");
            }
            let mut payload = String::new();
            if !body.fields.is_empty() {
                (keyword, payload) =
                    ("variant", format!("({})", wit(&Shape::Struct(body.clone()))));
            }
            lines += &line(8, &variant.attrs, &format!("{}{payload},", escape(&body.label)));
            cases.push(body);
        }
        self.define(&item.ident, &item.attrs, (keyword, &name), &lines)?;
        Ok(Shape::Enum(item.ident.clone(), name, cases))
    }

    fn define(
        &mut self,
        ident: &Ident,
        attributes: &[Attribute],
        (keyword, name): (&str, &str),
        members: &str,
    ) -> Result<()> {
        let text = line(4, attributes, &format!("{keyword} {} {{\n{members}    }}", escape(name)));
        match self.definitions.insert(name.into(), text) {
            Some(_) => Err(Error::new_spanned(ident, format!("two types are named {name} in WIT"))),
            None => Ok(()),
        }
    }
}

/// Returns a type in WIT syntax, and `_` for `()`.
pub(crate) fn wit(shape: &Shape) -> String {
    match shape {
        Shape::Primitive(name) if name == "String" => "string".into(),
        Shape::Primitive(name) => name.replace('i', "s"),
        Shape::Known(name) => name.to_string(),
        Shape::Bytes => "list<u8>".into(),
        Shape::List(inner, _) => format!("list<{}>", wit(inner)),
        Shape::Option(inner) => format!("option<{}>", wit(inner)),
        Shape::Result(ok, err) => match (&*wit(ok), &*wit(err)) {
            ("_", "_") => "result".into(),
            (ok, "_") => format!("result<{ok}>"),
            (ok, err) => format!("result<{ok}, {err}>"),
        },
        Shape::Tuple(parts) if parts.is_empty() => "_".into(),
        Shape::Tuple(parts) => {
            format!("tuple<{}>", Vec::from_iter(parts.iter().map(wit)).join(", "))
        }
        Shape::Struct(Body { record: Some(name), .. }) | Shape::Enum(_, name, _) => escape(name),
        Shape::Struct(body) => wit(&body.unnamed()),
    }
}

pub(crate) fn kebab(ident: &Ident) -> String {
    ident.unraw().to_string().to_kebab_case()
}

pub(crate) fn escape(name: &str) -> String {
    if KEYWORDS.split(' ').any(|it| it == name) { format!("%{name}") } else { name.into() }
}

/// Returns an indented line, preceded by the doc comments among `attributes`.
pub(crate) fn line(indent: usize, attributes: &[Attribute], text: &str) -> String {
    let mut out = String::new();
    for attribute in attributes.iter().filter(|it| it.path().is_ident("doc")) {
        if let Ok(pair) = attribute.meta.require_name_value()
            && let Expr::Lit(ExprLit { lit: Lit::Str(docs), .. }) = &pair.value
        {
            out.extend(docs.value().split('\n').map(|it| format!("{:indent$}///{it}\n", "")));
        }
    }
    format!("{out}{:indent$}{text}\n", "")
}

//! The intermediate model of a client: its types and functions, with their WIT and Rust names.
//!
//! Guarantees that every name is valid in Rust and that no two types share a name.

use std::collections::{BTreeMap, BTreeSet};

use aspen_core::function::{Field, FunctionSignature, Manifest, Type};
use aspen_core::ids::ComponentHash;
use aspen_core::placement::Routing;
use aspen_tables::schema::Schema;

use crate::client_gen::error::{BadNameSnafu, ClientGenError, SameNameSnafu};
use crate::client_gen::names::{self, camel, identifier, snake};

#[derive(Default)]
pub(super) struct Module {
    /// A description of the input, shown in the header of the generated module.
    pub(super) origin: String,
    /// The component's doc comment.
    pub(super) docs: Option<String>,
    /// The alias that the generated client calls.
    pub(super) component: String,
    /// The name of the client struct.
    pub(super) client: String,
    /// The hash of the component that the module was generated from, or `None` if it was generated
    /// from WIT.
    pub(super) hash: Option<ComponentHash>,
    /// The types that the functions use, in dependency order.
    pub(super) types: Vec<NamedType>,
    /// The functions in declared order.
    pub(super) functions: Vec<Function>,
    /// The tables that the component declares.
    pub(super) tables: Vec<Schema>,
    /// Maps each Rust name in use to its WIT name.
    taken: BTreeMap<String, String>,
}

/// A type that has a name.
pub(super) struct NamedType {
    pub(super) wit: String,
    pub(super) rust: String,
    pub(super) docs: Option<String>,
    pub(super) definition: Definition,
    size: Size,
}

/// The size of a type including all the types that it references, computed as in the upload check.
#[derive(Clone, Copy)]
pub(super) struct Size {
    pub(super) parts: usize,
    pub(super) depth: usize,
}

/// The definition of a named type.
pub(super) enum Definition {
    Record(Vec<Part>),
    Variant(Vec<Part>),
    Enum(Vec<Part>),
    Flags(Vec<Part>),
    Alias(Shape),
}

/// A field, a case, a flag or a parameter.
pub(super) struct Part {
    pub(super) wit: String,
    pub(super) rust: String,
    pub(super) docs: Option<String>,
    /// The type of this part, or `None` for flags and for cases without a payload.
    pub(super) shape: Option<Shape>,
}

/// A reference to a type.
#[derive(Clone)]
pub(super) enum Shape {
    /// A primitive type.
    Leaf(Type),
    List(Box<Shape>),
    Option(Box<Shape>),
    Result(Option<Box<Shape>>, Option<Box<Shape>>),
    Tuple(Vec<Shape>),
    /// An index into [`Module::types`].
    Named(usize),
}

pub(super) struct Function {
    pub(super) wit: String,
    pub(super) rust: String,
    pub(super) docs: Option<String>,
    pub(super) params: Vec<Part>,
    pub(super) result: Option<Shape>,
    pub(super) routing: Routing,
    /// See [`FunctionSignature::digits`].
    pub(super) digits: BTreeMap<String, (u8, u8)>,
}

impl Definition {
    /// Returns the WIT keyword, the word used for the members in messages, and the members.
    pub(super) fn members(&self) -> (&'static str, &'static str, &[Part]) {
        match self {
            Definition::Record(parts) => ("record", "field", parts),
            Definition::Variant(parts) => ("variant", "case", parts),
            Definition::Enum(parts) => ("enum", "case", parts),
            Definition::Flags(parts) => ("flags", "flag", parts),
            Definition::Alias(_) => ("type", "", &[]),
        }
    }

    /// Returns the types of the members.
    pub(super) fn shapes(&self) -> impl Iterator<Item = &Shape> {
        let (_, _, parts) = self.members();
        parts.iter().filter_map(|part| part.shape.as_ref())
    }
}

impl Shape {
    /// Returns the keyword and the arguments of a generic type.
    pub(super) fn generic(&self) -> Option<(&'static str, Vec<Option<&Shape>>)> {
        Some(match self {
            Shape::List(inner) => ("list", vec![Some(&**inner)]),
            Shape::Option(inner) => ("option", vec![Some(&**inner)]),
            Shape::Result(ok, None) => ("result", vec![ok.as_deref()]),
            Shape::Result(ok, err) => ("result", vec![ok.as_deref(), err.as_deref()]),
            Shape::Tuple(parts) => ("tuple", parts.iter().map(Some).collect()),
            Shape::Leaf(_) | Shape::Named(_) => return None,
        })
    }

    fn arguments(&self) -> impl Iterator<Item = &Shape> {
        self.generic().into_iter().flat_map(|(_, arguments)| arguments).flatten()
    }
}

impl Part {
    pub(super) fn field(wit: &str, docs: Option<String>, shape: Option<Shape>) -> Part {
        Part { wit: wit.into(), rust: snake(wit, names::KEYWORDS), docs, shape }
    }

    pub(super) fn param(wit: &str, shape: Shape) -> Part {
        let rust = snake(wit, names::PARAMS);
        Part { wit: wit.into(), rust, docs: None, shape: Some(shape) }
    }

    /// `name` may be any text.
    pub(super) fn case(name: &str, docs: Option<String>, shape: Option<Shape>) -> Part {
        Part { wit: name.into(), rust: camel(&identifier(name)), docs, shape }
    }
}

impl Module {
    /// Creates an empty module.
    pub(super) fn new(component: &str, origin: String) -> Result<Module, ClientGenError> {
        let client = camel(component);
        let is_good = aspen_core::ids::Name::new(component).is_ok() && !client.is_empty();
        snafu::ensure!(is_good, BadNameSnafu { name: component });
        let taken = BTreeMap::from([(client.clone(), format!("the client of {component}"))]);
        Ok(Module { origin, component: component.into(), client, taken, ..Module::default() })
    }

    /// Records the hash and the tables of the source component.
    pub(super) fn set_component(&mut self, manifest: &Manifest) -> Result<(), ClientGenError> {
        let tables = manifest.tables.iter().map(|json| Schema::parse(json.as_bytes()));
        (self.hash, self.tables) = (Some(manifest.component), tables.collect::<Result<_, _>>()?);
        Ok(())
    }

    /// Adds a type.
    pub(super) fn add(
        &mut self,
        wit: &str,
        docs: Option<String>,
        mut definition: Definition,
    ) -> Result<Shape, ClientGenError> {
        if let Definition::Variant(cases) | Definition::Enum(cases) = &mut definition {
            make_distinct(cases);
        }
        if let Definition::Record(parts) = &definition
            && let [Part { shape: Some(shape), .. }] = &parts[..]
            && matches!(self.behind(shape), Shape::Leaf(_))
            && let known @ (Type::Decimal | Type::Date | Type::Timestamp | Type::Uuid) =
                Type::record(self.fields(parts))
        {
            return Ok(Shape::Leaf(known));
        }
        let rust = camel(wit);
        let second = format!("type {wit}");
        if let Some(first) = self.taken.insert(rust.clone(), second.clone()) {
            return SameNameSnafu { first, second, rust }.fail();
        }
        let size = match &definition {
            Definition::Alias(shape) => self.size(shape),
            other => self.size_around(other.shapes()),
        };
        self.types.push(NamedType { wit: wit.into(), rust, docs, definition, size });
        Ok(Shape::Named(self.types.len() - 1))
    }

    /// Adds a function.
    pub(super) fn add_function(
        &mut self,
        wit: &str,
        docs: Option<String>,
        params: Vec<Part>,
        result: Option<Shape>,
    ) {
        let rust = snake(wit, names::METHODS);
        let routing = Routing::default();
        let wit = wit.into();
        let digits = BTreeMap::new();
        self.functions.push(Function { wit, rust, docs, params, result, routing, digits });
    }

    /// Copies the directives of the functions that have been added from their signatures.
    pub(super) fn set_directives(&mut self, signatures: &[FunctionSignature]) {
        for function in &mut self.functions {
            if let Some(signature) = signatures.iter().find(|it| it.name == function.wit) {
                function.routing = signature.routing.clone();
                function.digits = signature.digits.clone();
            }
        }
    }

    /// Resolves type aliases to the underlying type.
    pub(super) fn behind<'a>(&'a self, mut shape: &'a Shape) -> &'a Shape {
        while let Shape::Named(at) = shape
            && let Definition::Alias(other) = &self.types[*at].definition
        {
            shape = other;
        }
        shape
    }

    /// Returns the number of parameters that precede the options at the end.
    pub(super) fn required(&self, params: &[Part]) -> usize {
        let is_required = |param: &Part| {
            !matches!(param.shape.as_ref().map(|shape| self.behind(shape)), Some(Shape::Option(_)))
        };
        params.iter().rposition(is_required).map_or(0, |last| last + 1)
    }

    /// Returns the size of a type.
    pub(super) fn size(&self, shape: &Shape) -> Size {
        match shape {
            Shape::Named(at) => self.types[*at].size,
            other => self.size_around(other.arguments()),
        }
    }

    /// Returns the size of a compound type, given the types that it contains.
    fn size_around<'a>(&self, held: impl IntoIterator<Item = &'a Shape>) -> Size {
        held.into_iter().fold(Size { parts: 1, depth: 1 }, |all, shape| {
            let Size { parts, depth } = self.size(shape);
            Size { parts: all.parts.saturating_add(parts), depth: all.depth.max(depth + 1) }
        })
    }

    /// Returns true if a type contains a float, which cannot be ordered or hashed.
    pub(super) fn has_float(&self, shape: &Shape) -> bool {
        match self.behind(shape) {
            Shape::Leaf(ty) => matches!(ty, Type::F32 | Type::F64),
            Shape::Named(at) => self.types[*at].definition.shapes().any(|it| self.has_float(it)),
            other => other.arguments().any(|it| self.has_float(it)),
        }
    }

    /// Formats the type that a function returns and, for a `result`, its error type. `unit` stands
    /// for an absent type.
    pub(super) fn returns(
        &self,
        function: &Function,
        unit: &str,
        format: impl Fn(&Shape) -> String,
    ) -> (String, Option<String>) {
        let name = |shape: Option<&Shape>| shape.map_or(unit.into(), &format);
        match function.result.as_ref().map(|shape| self.behind(shape)) {
            Some(Shape::Result(ok, err)) => (name(ok.as_deref()), Some(name(err.as_deref()))),
            // Use the WIT alias rather than the underlying type.
            _ => (name(function.result.as_ref()), None),
        }
    }

    /// Returns a function's signature as `describe` shows it, without type names.
    pub(super) fn signature(&self, function: &Function) -> FunctionSignature {
        FunctionSignature {
            name: function.wit.clone(),
            routing: function.routing.clone(),
            digits: function.digits.clone(),
            params: self.fields(&function.params),
            result: function.result.as_ref().map(|shape| self.ty(shape)),
        }
    }

    fn fields(&self, parts: &[Part]) -> Vec<Field> {
        let field = |part: &Part| {
            let ty = part.shape.as_ref().map(|shape| self.ty(shape));
            Some(Field { name: part.wit.clone(), ty: ty? })
        };
        parts.iter().filter_map(field).collect()
    }

    pub(super) fn ty(&self, shape: &Shape) -> Type {
        let boxed = |shape: &Shape| Box::new(self.ty(shape));
        let maybe = |shape: &Option<Box<Shape>>| shape.as_deref().map(boxed);
        let names = |parts: &[Part]| parts.iter().map(|part| part.wit.clone()).collect();
        match shape {
            Shape::Leaf(ty) => ty.clone(),
            Shape::List(inner) => Type::List(boxed(inner)),
            Shape::Option(inner) => Type::Option(boxed(inner)),
            Shape::Result(ok, err) => Type::Result(maybe(ok), maybe(err)),
            Shape::Tuple(parts) => Type::Tuple(parts.iter().map(|part| self.ty(part)).collect()),
            Shape::Named(at) => match &self.types[*at].definition {
                Definition::Record(fields) => Type::Record(self.fields(fields)),
                Definition::Variant(cases) => {
                    let case = |case: &Part| {
                        (case.wit.clone(), case.shape.as_ref().map(|shape| self.ty(shape)))
                    };
                    Type::Variant(cases.iter().map(case).collect())
                }
                Definition::Enum(cases) => Type::Enum(names(cases)),
                Definition::Flags(flags) => Type::Flags(names(flags)),
                Definition::Alias(shape) => self.ty(shape),
            },
        }
    }
}

/// Returns the reason that a tuple of this length is unsupported, or an empty string if it is
/// supported. Standard traits such as `Debug` are implemented only for tuples of at most 12
/// elements.
pub(super) fn tuple_problem(parts: usize) -> &'static str {
    match parts {
        0 => "it uses an empty tuple",
        1..=12 => "",
        _ => "it uses a tuple with more than 12 elements; use a record instead",
    }
}

/// Numbers the cases whose Rust names collide, such as those of `A+` and `A-`.
fn make_distinct(cases: &mut [Part]) {
    let mut seen = BTreeSet::new();
    for (at, case) in cases.iter_mut().enumerate() {
        while !seen.insert(case.rust.clone()) {
            case.rust += &(at + 1).to_string();
        }
    }
}

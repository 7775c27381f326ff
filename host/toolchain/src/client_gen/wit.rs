//! Builds the model from WIT or a component; `wit-parser` reads both the same way.
//!
//! Guarantees that it accepts the same types and reports the same errors as the validation
//! performed on upload. Only types used by exported functions are included.

use std::collections::BTreeMap;
use std::path::Path;

use aspen_core::function::{Manifest, Type, is_directive, unescape_case};
use aspen_core::limits::VAL_DEPTH_MAX;
use aspen_functions::unsupported::{self, TYPE_PARTS_MAX};
use aspen_tables::schema::MIGRATION_EXPORT;
use snafu::{OptionExt, ensure};
use wit_component::{DecodedWasm, decode};
use wit_parser::{
    Docs, FunctionKind, Resolve, Type as WitType, TypeDef, TypeDefKind, TypeId, World, WorldItem,
};

use crate::client_gen::error::{
    ClientGenError, InterfaceExportSnafu, NoFunctionSnafu, UnsupportedSnafu, WitSnafu,
};
use crate::client_gen::model::{Definition, Module, Part, Shape, Size, tuple_problem};
use crate::declarations::derived_wit;

/// Reads a WIT file, or a WIT directory together with its `deps` subdirectory.
pub(super) fn from_wit(
    path: &Path,
    wanted: Option<&str>,
    name: Option<&str>,
) -> Result<Module, ClientGenError> {
    let mut resolve = Resolve::default();
    let package = match resolve.push_path(path) {
        Ok((package, _)) => package,
        Err(error) => return WitSnafu { message: resolve.render_error(&error) }.fail(),
    };
    let world = match resolve.select_world(&[package], wanted) {
        Ok(world) => &resolve.worlds[world],
        Err(error) => {
            let is_choice = wanted.is_none() && resolve.packages[package].worlds.len() > 1;
            let remedy = if is_choice { "\nselect a world with --world" } else { "" };
            return WitSnafu { message: format!("{error}{remedy}") }.fail();
        }
    };
    let id = world.package.map(|package| resolve.id_of_name(package, &world.name));
    let origin = format!("the WIT world `{}`", id.unwrap_or_else(|| world.name.clone()));
    let mut module = Module::new(name.unwrap_or(&world.name), origin)?;
    let package = world.package.map(|package| &resolve.packages[package].docs);
    module.docs = docs(&world.docs).or_else(|| package.and_then(docs));
    read(&resolve, world, module)
}

/// Reads a component that passed the upload check.
pub(super) fn from_component(
    bytes: &[u8],
    manifest: &Manifest,
    name: String,
) -> Result<Module, ClientGenError> {
    let (mut resolve, world) = match decode(bytes) {
        Ok(DecodedWasm::Component(resolve, world)) => (resolve, world),
        Ok(DecodedWasm::WitPackage(..)) => {
            return WitSnafu { message: "file is a binary WIT package, not a component" }.fail();
        }
        Err(error) => return WitSnafu { message: format!("{error:#}") }.fail(),
    };
    let mut module = Module::new(&name, format!("the component\n`sha256:{}`", manifest.component))?;
    module.set_component(manifest)?;
    // A node ignores exported interfaces, and componentize-py adds one of its own.
    let exports = &mut resolve.worlds[world].exports;
    exports.retain(|_, item| !matches!(item, WorldItem::Interface { .. }));
    let mut module = read(&resolve, &resolve.worlds[world], module)?;
    module.set_directives(&manifest.functions);
    Ok(module)
}

/// Reads the WIT that an SDK derived for a component, which preserves the doc comments.
/// Returns `None` unless it exists and describes exactly the functions of `plain`.
pub(super) fn documented(bytes: &[u8], plain: &Module) -> Option<Module> {
    let mut resolve = Resolve::default();
    let package = resolve.push_str("derived.wit", derived_wit(bytes)?).ok()?;
    let world = &resolve.worlds[resolve.select_world(&[package], None).ok()?];
    let mut module = Module::new(&plain.component, plain.origin.clone()).ok()?;
    (module.docs, module.hash) = (docs(&world.docs), plain.hash);
    module.tables.clone_from(&plain.tables);
    let module = read(&resolve, world, module).ok()?;
    let signatures = |of: &Module| Vec::from_iter(of.functions.iter().map(|it| of.signature(it)));
    (signatures(&module) == signatures(plain)).then_some(module)
}

fn docs(docs: &Docs) -> Option<String> {
    docs.contents.clone()
}

fn read(resolve: &Resolve, world: &World, module: Module) -> Result<Module, ClientGenError> {
    let mut reader = Reader { resolve, module, seen: BTreeMap::new(), function: String::new() };
    for (key, item) in &world.exports {
        match item {
            WorldItem::Function(function) if function.name.starts_with(MIGRATION_EXPORT) => {}
            WorldItem::Function(function) => reader.function(function)?,
            WorldItem::Interface { .. } => {
                let interface = resolve.name_world_key(key);
                return InterfaceExportSnafu { interface }.fail();
            }
            WorldItem::Type { .. } => {}
        }
    }
    ensure!(!reader.module.functions.is_empty(), NoFunctionSnafu { world: &world.name });
    Ok(reader.module)
}

struct Reader<'a> {
    resolve: &'a Resolve,
    module: Module,
    seen: BTreeMap<TypeId, Shape>,
    /// The function that is being read.
    function: String,
}

impl Reader<'_> {
    fn unsupported<T>(&self, reason: &'static str) -> Result<T, ClientGenError> {
        UnsupportedSnafu { function: &self.function, reason }.fail()
    }

    fn function(&mut self, function: &wit_parser::Function) -> Result<(), ClientGenError> {
        self.function.clone_from(&function.name);
        match function.kind {
            FunctionKind::Freestanding => {}
            FunctionKind::AsyncFreestanding => return self.unsupported(unsupported::ASYNCHRONOUS),
            _ => return self.unsupported(unsupported::RESOURCE),
        }
        let mut params = vec![];
        for param in &function.params {
            params.push(Part::param(&param.name, self.shape(&param.ty)?));
        }
        let result = self.maybe(&function.result)?;
        let shapes = params.iter().filter_map(|param| param.shape.as_ref()).chain(&result);
        let sizes: Vec<Size> = shapes.map(|shape| self.module.size(shape)).collect();
        if sizes.iter().fold(0, |all: usize, size| all.saturating_add(size.parts)) > TYPE_PARTS_MAX
        {
            return self.unsupported(unsupported::PARTS);
        }
        if sizes.iter().any(|size| size.depth >= VAL_DEPTH_MAX) {
            return self.unsupported(unsupported::DEPTH);
        }
        let comment = docs(&function.docs).unwrap_or_default();
        let (directives, prose): (Vec<_>, Vec<_>) =
            comment.lines().partition(|it| is_directive(it));
        let prose = (!prose.is_empty()).then(|| prose.join("\n"));
        let at = self.module.functions.len();
        self.module.add_function(&function.name, prose, params, result);
        let mut signature = self.module.signature(&self.module.functions[at]);
        signature.declare(&directives.join(" ")).or_else(|reason| self.unsupported(reason))?;
        self.module.functions[at].routing = signature.routing;
        self.module.functions[at].digits = signature.digits;
        Ok(())
    }

    fn maybe(&mut self, ty: &Option<WitType>) -> Result<Option<Shape>, ClientGenError> {
        ty.as_ref().map(|ty| self.shape(ty)).transpose()
    }

    fn shape(&mut self, ty: &WitType) -> Result<Shape, ClientGenError> {
        Ok(Shape::Leaf(match ty {
            WitType::Bool => Type::Bool,
            WitType::U8 => Type::U8,
            WitType::U16 => Type::U16,
            WitType::U32 => Type::U32,
            WitType::U64 => Type::U64,
            WitType::S8 => Type::S8,
            WitType::S16 => Type::S16,
            WitType::S32 => Type::S32,
            WitType::S64 => Type::S64,
            WitType::F32 => Type::F32,
            WitType::F64 => Type::F64,
            WitType::Char => Type::Char,
            WitType::String => Type::String,
            WitType::ErrorContext => return self.unsupported(unsupported::ERROR_CONTEXT),
            WitType::Id(id) => return self.defined(*id),
        }))
    }

    fn defined(&mut self, id: TypeId) -> Result<Shape, ClientGenError> {
        if let Some(shape) = self.seen.get(&id) {
            return Ok(shape.clone());
        }
        let resolve = self.resolve;
        let def = &resolve.types[id];
        let shape = match &def.kind {
            TypeDefKind::Record(record) => {
                let mut fields = vec![];
                for field in &record.fields {
                    let shape = self.shape(&field.ty)?;
                    fields.push(Part::field(&field.name, docs(&field.docs), Some(shape)));
                }
                self.named(def, Definition::Record(fields))?
            }
            TypeDefKind::Variant(variant) => {
                let mut cases = vec![];
                for case in &variant.cases {
                    let shape = self.maybe(&case.ty)?;
                    cases.push(Part::case(&unescape_case(&case.name), docs(&case.docs), shape));
                }
                self.named(def, Definition::Variant(cases))?
            }
            TypeDefKind::Enum(cases) => {
                let mut parts = vec![];
                for case in &cases.cases {
                    parts.push(Part::case(&unescape_case(&case.name), docs(&case.docs), None));
                }
                self.named(def, Definition::Enum(parts))?
            }
            TypeDefKind::Flags(flags) => {
                let flags = flags.flags.iter();
                let flags = flags.map(|flag| Part::field(&flag.name, docs(&flag.docs), None));
                self.named(def, Definition::Flags(flags.collect()))?
            }
            _ => {
                let shape = self.structural(&def.kind)?;
                self.alias(def, shape)?
            }
        };
        self.seen.insert(id, shape.clone());
        Ok(shape)
    }

    /// Converts a WIT type that has a built-in Rust equivalent.
    fn structural(&mut self, kind: &TypeDefKind) -> Result<Shape, ClientGenError> {
        Ok(match kind {
            TypeDefKind::Type(ty) => self.shape(ty)?,
            TypeDefKind::List(element) => Shape::List(Box::new(self.shape(element)?)),
            TypeDefKind::Option(inner) => Shape::Option(Box::new(self.shape(inner)?)),
            TypeDefKind::Result(result) => {
                let ok = self.maybe(&result.ok)?.map(Box::new);
                Shape::Result(ok, self.maybe(&result.err)?.map(Box::new))
            }
            TypeDefKind::Tuple(tuple) => {
                let function = &self.function;
                let reason = tuple_problem(tuple.types.len());
                ensure!(reason.is_empty(), UnsupportedSnafu { function, reason });
                let parts = tuple.types.iter().map(|part| self.shape(part));
                Shape::Tuple(parts.collect::<Result<_, _>>()?)
            }
            TypeDefKind::Resource | TypeDefKind::Handle(_) => {
                return self.unsupported(unsupported::RESOURCE);
            }
            TypeDefKind::Future(_) | TypeDefKind::Stream(_) => {
                return self.unsupported(unsupported::FUTURE);
            }
            TypeDefKind::Map(..) => return self.unsupported(unsupported::MAP),
            TypeDefKind::FixedLengthList(..) => return self.unsupported(unsupported::FIXED_LIST),
            _ => return self.unsupported(unsupported::OTHER),
        })
    }

    /// Creates a type alias, unless the type is anonymous or `use` imported it under its own name.
    fn alias(&mut self, def: &TypeDef, shape: Shape) -> Result<Shape, ClientGenError> {
        let is_same = match (&def.kind, &shape, &def.name) {
            (_, _, None) => true,
            (_, Shape::Leaf(ty), Some(name)) if ty.carrier().is_some() => ty.to_string() == *name,
            (TypeDefKind::Type(WitType::Id(_)), Shape::Named(at), Some(name)) => {
                self.module.types[*at].wit == *name
            }
            _ => false,
        };
        if is_same { Ok(shape) } else { self.named(def, Definition::Alias(shape)) }
    }

    fn named(&mut self, def: &TypeDef, definition: Definition) -> Result<Shape, ClientGenError> {
        let function = &self.function;
        let reason = "it uses an anonymous record, variant, enum or flags type";
        let name = def.name.as_ref().context(UnsupportedSnafu { function, reason })?;
        let (_, _, parts) = definition.members();
        if parts.is_empty() && !matches!(definition, Definition::Alias(_)) {
            return self.unsupported("it uses an empty type");
        }
        self.module.add(name, docs(&def.docs), definition)
    }
}

//! Reads the types of functions from a validated component, without compiling it.
//!
//! Guarantees a bounded description. A small type definition can double in size at each nesting
//! level, so depth, element count and name lengths are limited.

use std::collections::BTreeSet;

use aspen_core::function::{Field, FunctionSignature, Type, unescape_case};
use aspen_core::limits::VAL_DEPTH_MAX;
use wasmparser::PrimitiveValType;
use wasmparser::component_types::{
    ComponentDefinedType, ComponentDefinedTypeId, ComponentFuncTypeId, ComponentValType,
};
use wasmparser::types::TypesRef;

use super::unsupported::{self, TYPE_NAMES_BYTES_MAX, TYPE_PARTS_MAX, UnsupportedReason};

/// Returns the signature of a function.
pub(super) fn signature(
    types: TypesRef<'_>,
    name: &str,
    function: ComponentFuncTypeId,
) -> Result<FunctionSignature, UnsupportedReason> {
    let mut reader = Reader { types, parts: 0, name_bytes: 0 };
    let function = &types[function];
    if function.async_ {
        return Err(unsupported::ASYNCHRONOUS);
    }
    let params = function.params.iter().map(|(name, ty)| reader.field(name, ty, 0));
    let params = params.collect::<Result<_, _>>()?;
    let result = function.result.as_ref().map(|ty| reader.value(ty, 0)).transpose()?;
    Ok(FunctionSignature {
        name: name.to_string(),
        params,
        result,
        routing: Default::default(),
        digits: Default::default(),
    })
}

struct Reader<'a> {
    types: TypesRef<'a>,
    parts: usize,
    name_bytes: usize,
}

impl Reader<'_> {
    fn name(&mut self, name: &str) -> Read<String> {
        self.name_bytes += name.len();
        (self.name_bytes <= TYPE_NAMES_BYTES_MAX).then(|| name.into()).ok_or(unsupported::NAMES)
    }

    fn case(&mut self, label: &str) -> Read<String> {
        Ok(unescape_case(&self.name(label)?).into())
    }

    fn field(&mut self, name: &str, ty: &ComponentValType, depth: usize) -> Read<Field> {
        Ok(Field { name: self.name(name)?, ty: self.value(ty, depth)? })
    }

    fn value(&mut self, ty: &ComponentValType, depth: usize) -> Read<Type> {
        self.parts += 1;
        if self.parts > TYPE_PARTS_MAX {
            return Err(unsupported::PARTS);
        }
        // A result is unwrapped before it is encoded. Staying one level below the limit is safe for
        // both arguments and results.
        if depth + 1 >= VAL_DEPTH_MAX {
            return Err(unsupported::DEPTH);
        }
        match ty {
            ComponentValType::Primitive(ty) => primitive(*ty),
            ComponentValType::Type(id) => self.defined(*id, depth + 1),
        }
    }

    fn boxed(&mut self, ty: &ComponentValType, depth: usize) -> Read<Box<Type>> {
        self.value(ty, depth).map(Box::new)
    }

    fn maybe(&mut self, ty: &Option<ComponentValType>, depth: usize) -> Read<Option<Box<Type>>> {
        ty.as_ref().map(|ty| self.boxed(ty, depth)).transpose()
    }

    fn defined(&mut self, id: ComponentDefinedTypeId, depth: usize) -> Read<Type> {
        let types = self.types;
        Ok(match &types[id] {
            ComponentDefinedType::Primitive(ty) => primitive(*ty)?,
            ComponentDefinedType::List { element, .. } => Type::List(self.boxed(element, depth)?),
            ComponentDefinedType::Record(record) => {
                let fields = record.fields.iter().map(|(name, ty)| self.field(name, ty, depth));
                Type::record(fields.collect::<Read<_>>()?)
            }
            ComponentDefinedType::Tuple(tuple) => {
                let parts = tuple.types.iter().map(|ty| self.value(ty, depth));
                Type::Tuple(parts.collect::<Read<_>>()?)
            }
            ComponentDefinedType::Variant(variant) => {
                let cases = variant.cases.iter().map(|(name, case)| {
                    let payload = case.ty.as_ref().map(|ty| self.value(ty, depth)).transpose()?;
                    Ok((self.case(name)?, payload))
                });
                let cases = cases.collect::<Read<Vec<_>>>()?;
                check_distinct(cases.iter().map(|(name, _)| name))?;
                Type::Variant(cases)
            }
            ComponentDefinedType::Enum(cases) => {
                let cases = cases.iter().map(|name| self.case(name)).collect::<Read<Vec<_>>>()?;
                check_distinct(cases.iter())?;
                Type::Enum(cases)
            }
            ComponentDefinedType::Flags(flags) => {
                Type::Flags(flags.iter().map(|name| self.name(name)).collect::<Read<_>>()?)
            }
            ComponentDefinedType::Option { ty, .. } => Type::Option(self.boxed(ty, depth)?),
            ComponentDefinedType::Result { ok, err, .. } => {
                Type::Result(self.maybe(ok, depth)?, self.maybe(err, depth)?)
            }
            ComponentDefinedType::Own(_) | ComponentDefinedType::Borrow(_) => {
                return Err(unsupported::RESOURCE);
            }
            ComponentDefinedType::Future { .. } | ComponentDefinedType::Stream { .. } => {
                return Err(unsupported::FUTURE);
            }
            ComponentDefinedType::Map { .. } => return Err(unsupported::MAP),
            ComponentDefinedType::FixedLengthList { .. } => return Err(unsupported::FIXED_LIST),
        })
    }
}

type Read<T> = Result<T, UnsupportedReason>;

/// Validation has compared only the labels, and two labels can stand for one name.
fn check_distinct<'a>(mut cases: impl Iterator<Item = &'a String>) -> Read<()> {
    let mut seen = BTreeSet::new();
    if cases.all(|name| seen.insert(name)) { Ok(()) } else { Err(unsupported::EQUAL_CASES) }
}

fn primitive(ty: PrimitiveValType) -> Read<Type> {
    Ok(match ty {
        PrimitiveValType::Bool => Type::Bool,
        PrimitiveValType::S8 => Type::S8,
        PrimitiveValType::U8 => Type::U8,
        PrimitiveValType::S16 => Type::S16,
        PrimitiveValType::U16 => Type::U16,
        PrimitiveValType::S32 => Type::S32,
        PrimitiveValType::U32 => Type::U32,
        PrimitiveValType::S64 => Type::S64,
        PrimitiveValType::U64 => Type::U64,
        PrimitiveValType::F32 => Type::F32,
        PrimitiveValType::F64 => Type::F64,
        PrimitiveValType::Char => Type::Char,
        PrimitiveValType::String => Type::String,
        PrimitiveValType::ErrorContext => return Err(unsupported::ERROR_CONTEXT),
    })
}

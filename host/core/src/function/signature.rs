//! Function signatures that the host extracts from a component.
//!
//! The CLI, the client and the language bindings use these types to check and print arguments
//! without the component. The text format is WIT. Out of scope: resources, futures and streams,
//! which Aspen does not support.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::case_name::display_case;
use crate::ids::ComponentHash;
use crate::placement::Routing;

/// The functions of a component.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub component: ComponentHash,
    /// Size of the component in bytes.
    pub bytes: u64,
    /// The functions, sorted by name.
    pub functions: Vec<FunctionSignature>,
    /// The schemas of the declared tables as JSON, sorted by name.
    pub tables: Vec<String>,
}

impl Manifest {
    /// Returns the function with this name.
    pub fn function(&self, name: &str) -> Option<&FunctionSignature> {
        self.functions.iter().find(|function| function.name == name)
    }
}

/// One exported function.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FunctionSignature {
    /// The function's name as written in WIT.
    pub name: String,
    /// Parameters in order.
    pub params: Vec<Field>,
    /// The type of the result, if there is one.
    pub result: Option<Type>,
    /// How the function must be called.
    pub routing: Routing,
    /// The precision and the scale of the decimal arguments that declare them, by their path.
    pub digits: BTreeMap<String, (u8, u8)>,
}

impl FunctionSignature {
    /// Hashes the names of the parameters, in order. They give stored arguments their meaning.
    pub fn parameters_hash(&self) -> u64 {
        let names: Vec<_> = self.params.iter().map(|param| &*param.name).collect();
        seahash::hash(names.join(",").as_bytes())
    }

    /// Returns true if a caller may pass this many arguments. It may omit the options at the end.
    pub fn accepts_count(&self, count: usize) -> bool {
        let Some(omitted) = self.params.get(count..) else { return false };
        omitted.iter().all(|param| matches!(param.ty, Type::Option(_)))
    }

    /// True if every timer that was set for `other` can call this function with the same meaning.
    pub fn accepts_timers_of(&self, other: &FunctionSignature) -> bool {
        accepts_fields(&self.params, &other.params)
            && self.narrowed_digits(other).is_empty()
            && self.routing.cross_shard >= other.routing.cross_shard
            && self.routing.keeps_keys_of(&other.routing)
    }

    /// True if a parameter of `other` has another position in this function.
    pub fn reorders(&self, other: &FunctionSignature) -> bool {
        let position = |old: &Field| self.params.iter().position(|new| new.name == old.name);
        other.params.iter().enumerate().any(|(at, old)| position(old).is_some_and(|it| it != at))
    }
}

/// A function parameter or a record field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Field {
    /// The name as written in WIT.
    pub name: String,
    pub ty: Type,
}

/// A value type of the component model.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Type {
    /// `bool`
    Bool,
    /// `s8`
    S8,
    /// `u8`
    U8,
    /// `s16`
    S16,
    /// `u16`
    U16,
    /// `s32`
    S32,
    /// `u32`
    U32,
    /// `s64`
    S64,
    /// `u64`
    U64,
    /// `f32`
    F32,
    /// `f64`
    F64,
    /// `char`
    Char,
    /// `string`
    String,
    /// `list<T>`
    List(Box<Type>),
    /// `record { field: T, ... }`
    Record(Vec<Field>),
    /// `tuple<T, ...>`
    Tuple(Vec<Type>),
    /// `variant { case(T), ... }`. The name of a case may be any text.
    Variant(Vec<(String, Option<Type>)>),
    /// `enum { case, ... }`. The name of a case may be any text.
    Enum(Vec<String>),
    /// `option<T>`
    Option(Box<Type>),
    /// `result<T, E>`
    Result(Option<Box<Type>>, Option<Box<Type>>),
    /// `flags { flag, ... }`
    Flags(Vec<String>),
    /// `decimal` of `aspen:function/types`
    Decimal,
    /// `timestamp` of `aspen:function/types`
    Timestamp,
    /// `uuid` of `aspen:function/types`
    Uuid,
    /// `date` of `aspen:function/types`
    Date,
}

impl Type {
    /// Returns a record, or the type of `aspen:function/types` that has these fields.
    pub fn record(fields: Vec<Field>) -> Type {
        let mut known = [Type::Decimal, Type::Date, Type::Timestamp, Type::Uuid].into_iter();
        known.find(|ty| ty.carrier().as_slice() == fields).unwrap_or(Type::Record(fields))
    }

    /// For a type of `aspen:function/types`, returns the only field of its WIT record.
    pub fn carrier(&self) -> Option<Field> {
        let (name, ty) = match self {
            Type::Decimal => ("decimal-text", Type::String),
            Type::Date => ("date-text", Type::String),
            Type::Timestamp => ("unix-micros", Type::S64),
            Type::Uuid => ("uuid-text", Type::String),
            _ => return None,
        };
        Some(Field { name: name.into(), ty })
    }

    /// True for `list<u8>`, whose values are stored as contiguous bytes.
    pub fn is_bytes(&self) -> bool {
        matches!(self, Type::List(element) if **element == Type::U8)
    }

    /// True if this type equals `other`, except that it may have more cases.
    fn accepts(&self, other: &Type) -> bool {
        match (self, other) {
            (Type::Enum(new), Type::Enum(old)) => old.iter().all(|case| new.contains(case)),
            (Type::Variant(new), Type::Variant(old)) => old.iter().all(|case| new.contains(case)),
            (Type::List(new), Type::List(old)) | (Type::Option(new), Type::Option(old)) => {
                new.accepts(old)
            }
            (Type::Record(new), Type::Record(old)) => accepts_fields(new, old),
            _ => self == other,
        }
    }
}

fn accepts_fields(new: &[Field], old: &[Field]) -> bool {
    new.len() == old.len()
        && new.iter().zip(old).all(|(new, old)| new.name == old.name && new.ty.accepts(&old.ty))
}

fn list<T: fmt::Display>(
    f: &mut fmt::Formatter<'_>,
    (open, close): (&str, &str),
    items: impl IntoIterator<Item = T>,
) -> fmt::Result {
    f.write_str(open)?;
    for (at, item) in items.into_iter().enumerate() {
        write!(f, "{}{item}", if at == 0 { "" } else { ", " })?;
    }
    f.write_str(close)
}

impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name, self.ty)
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part = |part: &Option<Box<Type>>| part.as_ref().map_or("_".into(), |t| t.to_string());
        match self {
            Type::Bool => f.write_str("bool"),
            Type::S8 => f.write_str("s8"),
            Type::U8 => f.write_str("u8"),
            Type::S16 => f.write_str("s16"),
            Type::U16 => f.write_str("u16"),
            Type::S32 => f.write_str("s32"),
            Type::U32 => f.write_str("u32"),
            Type::S64 => f.write_str("s64"),
            Type::U64 => f.write_str("u64"),
            Type::F32 => f.write_str("f32"),
            Type::F64 => f.write_str("f64"),
            Type::Char => f.write_str("char"),
            Type::String => f.write_str("string"),
            Type::Decimal => f.write_str("decimal"),
            Type::Date => f.write_str("date"),
            Type::Timestamp => f.write_str("timestamp"),
            Type::Uuid => f.write_str("uuid"),
            Type::List(element) => write!(f, "list<{element}>"),
            Type::Record(fields) => list(f, ("record { ", " }"), fields),
            Type::Tuple(parts) => list(f, ("tuple<", ">"), parts),
            Type::Variant(cases) => list(
                f,
                ("variant { ", " }"),
                cases.iter().map(|(name, payload)| match payload {
                    Some(payload) => format!("{}({payload})", display_case(name)),
                    None => display_case(name).into(),
                }),
            ),
            Type::Enum(cases) => {
                list(f, ("enum { ", " }"), cases.iter().map(|name| display_case(name)))
            }
            Type::Option(inner) => write!(f, "option<{inner}>"),
            Type::Result(None, None) => f.write_str("result"),
            Type::Result(ok, None) => write!(f, "result<{}>", part(ok)),
            Type::Result(ok, err) => write!(f, "result<{}, {}>", part(ok), part(err)),
            Type::Flags(flags) => list(f, ("flags { ", " }"), flags),
        }
    }
}

/// `transfer: func(from: string, to: string, amount: u64) -> result<u64, string>`
impl fmt::Display for FunctionSignature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: func", self.name)?;
        list(f, ("(", ")"), &self.params)?;
        self.result.as_ref().map_or(Ok(()), |result| write!(f, " -> {result}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signature_is_displayed_as_wit() {
        let field = |name: &str, ty| Field { name: name.into(), ty };
        let signature = FunctionSignature {
            name: "transfer".into(),
            routing: Routing::default(),
            digits: BTreeMap::new(),
            params: vec![
                field("from", Type::String),
                field("tags", Type::List(Box::new(Type::U8))),
            ],
            result: Some(Type::Result(
                Some(Box::new(Type::Record(vec![field("left", Type::U64)]))),
                Some(Box::new(Type::Variant(vec![
                    ("no".into(), None),
                    ("low".into(), Some(Type::U64)),
                ]))),
            )),
        };
        assert_eq!(
            signature.to_string(),
            "transfer: func(from: string, tags: list<u8>) -> \
             result<record { left: u64 }, variant { no, low(u64) }>"
        );
    }
}

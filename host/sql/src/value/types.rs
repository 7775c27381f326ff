//! [`Type`]: the types of SQL, and PostgreSQL's rules for combining them (its manual, chapter 10).
//!
//! DataFusion sees only the Arrow type that represents each one. It never converts between them, so
//! its own rules, which differ, do not apply.

use std::fmt::{self, Display};
use std::sync::Arc;

use aspen_tables::types::{Cases, Type as FieldType};
use datafusion::arrow::datatypes::{DECIMAL256_MAX_PRECISION, DataType};
use datafusion::error::DataFusionError;

use super::numeric::SCALE_MAX;
use crate::error::{Result, invalid, unsupported};

#[derive(Clone, Debug, PartialEq)]
pub enum Type {
    /// A quoted literal or `NULL`, whose type depends on its context.
    Unknown,
    Boolean,
    Integer,
    BigInt,
    /// A number with a scale.
    Numeric(u8),
    Real,
    Double,
    Text,
    Bytea,
    Date,
    Time,
    Timestamp,
    TimestampTz,
    Interval,
    Uuid,
    Json,
    /// The text of a value whose type has this name, such as `inet`. It can only be printed, and
    /// cast to text or to its [original](Type::original) type.
    Opaque(Arc<str>),
    Enum(Arc<Cases>),
    Array(Box<Type>),
}

/// A `numeric` whose values do not share a scale.
pub const NUMERIC: Type = Type::Numeric(SCALE_MAX);

impl Type {
    /// Returns the type of a table's field.
    pub fn of_field(ty: &FieldType) -> Type {
        match ty.required() {
            FieldType::Bool => Self::Boolean,
            FieldType::U8 | FieldType::U16 | FieldType::S8 | FieldType::S16 => Self::Integer,
            FieldType::S32 => Self::Integer,
            FieldType::U32 | FieldType::S64 => Self::BigInt,
            FieldType::U64 => Self::Numeric(0),
            FieldType::F32 => Self::Real,
            FieldType::F64 => Self::Double,
            FieldType::String => Self::Text,
            FieldType::Bytes => Self::Bytea,
            FieldType::Decimal(Some((_, scale))) => Self::Numeric(*scale),
            FieldType::Decimal(None) => NUMERIC,
            FieldType::Date => Self::Date,
            FieldType::Timestamp => Self::TimestampTz,
            FieldType::Uuid => Self::Uuid,
            FieldType::Enum(cases) => Self::Enum(Arc::new(cases.clone())),
            FieldType::Flags(_) => Self::Text.array(),
            FieldType::List(element) => match Self::of_field(element) {
                // PostgreSQL has no arrays of arrays.
                Self::Array(_) | Self::Json => Self::Json,
                element => element.array(),
            },
            _ => Self::Json,
        }
    }

    /// Returns the type with an internal name; see [`type_name`].
    pub fn named(name: &str) -> Option<Type> {
        Some(match name {
            "bool" => Self::Boolean,
            "int2" | "int4" => Self::Integer,
            "int8" => Self::BigInt,
            "numeric" => NUMERIC,
            "float4" => Self::Real,
            "float8" => Self::Double,
            "text" | "varchar" => Self::Text,
            "bytea" => Self::Bytea,
            "date" => Self::Date,
            "time" => Self::Time,
            "timestamp" => Self::Timestamp,
            "timestamptz" => Self::TimestampTz,
            "interval" => Self::Interval,
            "uuid" => Self::Uuid,
            "json" | "jsonb" => Self::Json,
            _ => return None,
        })
    }

    /// Returns the type that a field of this type has if it declares the SQL type `name`.
    pub fn declared(&self, name: &str) -> Type {
        let named = Type::named(&type_name(name)).filter(|_| !name.ends_with(']'));
        match (self, named) {
            (Self::Array(element), _) => element.declared(name).array(),
            (Self::TimestampTz, Some(ty))
            | (_, Some(ty @ (Self::Text | Self::Time | Self::Interval | Self::Json))) => ty,
            // A date or a number is stored as a string only if some values, such as `infinity`, do
            // not fit its type. Reading those must not fail.
            _ => Self::Opaque(name.into()),
        }
    }

    /// Returns the type after which an opaque type is named, if that is implemented.
    pub fn original(&self) -> Option<Type> {
        let Self::Opaque(name) = self else { return None };
        let ty = Type::named(&type_name(name))?;
        Some(if name.ends_with(']') { ty.array() } else { ty })
    }

    /// Returns the error for an operation that this opaque type does not have.
    pub fn needs_cast(&self, operation: impl Display) -> DataFusionError {
        let name = self.to_string();
        let remedy = match self.original() {
            Some(ty) => {
                &format!("cast it to {ty} in the rows whose values are valid for that type")
            }
            None if name == "inet" => "cast it to text, which has the netmask, as in '10.0.0.1/32'",
            None if name.ends_with("citext") => "use lower(x::text), which ignores case",
            None => "a cast to text gives its printed form, which may compare differently",
        };
        invalid(format!("a value of type {self} is stored as text, and {operation}; {remedy}"))
    }

    /// Fails if an array of this type would have several dimensions.
    pub fn check_element(&self) -> Result<()> {
        match self {
            Self::Opaque(name) if name.ends_with(']') => {
                Err(unsupported("an array of several dimensions"))
            }
            _ => Ok(()),
        }
    }

    /// Returns the representation; see `datum.rs`.
    pub fn arrow(&self) -> DataType {
        match self {
            Self::Boolean => DataType::Boolean,
            Self::Integer | Self::BigInt | Self::Enum(_) => DataType::Int64,
            Self::Date | Self::Time | Self::Timestamp | Self::TimestampTz => DataType::Int64,
            Self::Numeric(scale) => DataType::Decimal256(DECIMAL256_MAX_PRECISION, *scale as i8),
            Self::Interval => DataType::Decimal256(DECIMAL256_MAX_PRECISION, 0),
            Self::Real | Self::Double => DataType::Float64,
            Self::Unknown | Self::Text | Self::Json | Self::Opaque(_) => DataType::Utf8,
            Self::Bytea | Self::Uuid => DataType::Binary,
            Self::Array(element) => DataType::new_list(element.arrow(), true),
        }
    }

    pub fn array(self) -> Type {
        Self::Array(Box::new(self))
    }

    /// Returns the type of an array's elements, or else this type.
    pub fn element(&self) -> &Type {
        if let Self::Array(element) = self { element } else { self }
    }

    pub fn is_integer(&self) -> bool {
        matches!(self, Self::Integer | Self::BigInt)
    }

    pub fn is_float(&self) -> bool {
        matches!(self, Self::Real | Self::Double)
    }

    pub fn is_number(&self) -> bool {
        matches!(self.rank(), Some((Category::Number, _)))
    }

    /// Returns true for dates and timestamps.
    pub fn is_instant(&self) -> bool {
        matches!(self.rank(), Some((Category::Instant, _)))
    }

    /// Returns the decimal places of an exact number.
    pub fn scale(&self) -> u8 {
        if let Self::Numeric(scale) = self { *scale } else { 0 }
    }

    /// Returns the type to which both are converted in a `CASE`, a `UNION` and the like.
    pub fn common(&self, other: &Type) -> Result<Type> {
        match (self, other) {
            (Self::Unknown, ty) | (ty, Self::Unknown) => return Ok(ty.clone()),
            (Self::Numeric(own), Self::Numeric(other)) => {
                return Ok(Self::Numeric(*own.max(other)));
            }
            (Self::Array(own), Self::Array(other)) => return Ok(own.common(other)?.array()),
            _ if self == other => return Ok(self.clone()),
            _ => {}
        }
        match (self.rank(), other.rank()) {
            (Some((category, own)), Some((same, rank))) if category == same => {
                Ok(if own > rank { self.clone() } else { other.clone() })
            }
            _ => Err(invalid(format!("types {self} and {other} cannot be matched; add a cast"))),
        }
    }

    /// Returns the category of a type, in which it converts implicitly to those of a higher rank.
    fn rank(&self) -> Option<(Category, u8)> {
        Some(match self {
            Self::Integer => (Category::Number, 0),
            Self::BigInt => (Category::Number, 1),
            Self::Numeric(_) => (Category::Number, 2),
            Self::Real => (Category::Number, 3),
            Self::Double => (Category::Number, 4),
            Self::Date => (Category::Instant, 0),
            Self::Timestamp => (Category::Instant, 1),
            Self::TimestampTz => (Category::Instant, 2),
            _ => return None,
        })
    }
}

/// Returns PostgreSQL's internal name of a type, without its modifiers.
pub fn type_name(written: &str) -> String {
    let written = written.to_ascii_lowercase();
    let name = written.split(['(', '[']).next().unwrap_or_default();
    let internal = match name.trim_start_matches("pg_catalog.") {
        "smallint" => "int2",
        "int" | "integer" => "int4",
        "bigint" => "int8",
        "real" => "float4",
        "float" | "double precision" => "float8",
        "dec" | "decimal" => "numeric",
        "boolean" => "bool",
        "character varying" => "varchar",
        "timestamp without time zone" => "timestamp",
        "timestamp with time zone" => "timestamptz",
        "time without time zone" => "time",
        other => other,
    };
    internal.into()
}

#[derive(PartialEq)]
enum Category {
    Number,
    Instant,
}

impl Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unknown => "unknown",
            Self::Boolean => "boolean",
            Self::Integer => "integer",
            Self::BigInt => "bigint",
            Self::Numeric(_) => "numeric",
            Self::Real => "real",
            Self::Double => "double precision",
            Self::Text => "text",
            Self::Bytea => "bytea",
            Self::Date => "date",
            Self::Time => "time",
            Self::Timestamp => "timestamp",
            Self::TimestampTz => "timestamptz",
            Self::Interval => "interval",
            Self::Uuid => "uuid",
            Self::Json => "json",
            Self::Opaque(name) => name,
            Self::Enum(_) => "enum",
            Self::Array(element) => return write!(f, "{element}[]"),
        })
    }
}

//! PostgreSQL's types, and the type that stands for each of Aspen's.
//!
//! Only built-in scalar types are announced. For an enum, a composite or an array, several drivers
//! would query the catalog, which the gateway does not have. JDBC does so even for `jsonb`, so
//! nested values are `json`.

use std::fmt;

use aspen_core::function::Type;

/// The OID with which a client leaves a parameter's type to the server.
pub const UNSPECIFIED: u32 = 0;

/// The OID of `unknown`, the type of a quoted literal.
pub const UNKNOWN: u32 = 705;

/// The OID of `void`. JDBC sends a parameter of this type in place of a function's result.
pub const VOID: u32 = 2278;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PgType {
    Bool,
    Int2,
    Int4,
    Int8,
    Float4,
    Float8,
    Numeric,
    /// `numeric(20, 0)`, which holds a `u64`.
    Numeric20,
    Text,
    Bytea,
    Date,
    /// A timestamp without a time zone, which is never accepted.
    Timestamp,
    TimestampTz,
    Uuid,
    Json,
    Jsonb,
}

/// The type of a parameter or of a cast.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InputType {
    Scalar(PgType),
    Array(PgType),
}

/// Each type with its OID, the OID of its array, and its names (PostgreSQL's `pg_type.dat`).
const TYPES: [(PgType, u32, u32, &[&str]); 18] = [
    (PgType::Bool, 16, 1000, &["boolean", "bool"]),
    (PgType::Int2, 21, 1005, &["smallint", "int2"]),
    (PgType::Int4, 23, 1007, &["integer", "int4", "int"]),
    (PgType::Int8, 20, 1016, &["bigint", "int8"]),
    (PgType::Float4, 700, 1021, &["real", "float4"]),
    (PgType::Float8, 701, 1022, &["double precision", "float8", "float"]),
    (PgType::Numeric, 1700, 1231, &["numeric", "decimal"]),
    (PgType::Text, 25, 1009, &["text"]),
    (PgType::Text, 1043, 1015, &["character varying", "varchar"]),
    (PgType::Text, 1042, 1014, &["bpchar"]),
    (PgType::Text, 19, 1003, &[]),
    (PgType::Bytea, 17, 1001, &["bytea"]),
    (PgType::Date, 1082, 1182, &["date"]),
    (PgType::Timestamp, 1114, 1115, &["timestamp without time zone", "timestamp"]),
    (PgType::TimestampTz, 1184, 1185, &["timestamp with time zone", "timestamptz"]),
    (PgType::Uuid, 2950, 2951, &["uuid"]),
    (PgType::Json, 114, 199, &["json"]),
    (PgType::Jsonb, 3802, 3807, &["jsonb"]),
];

impl PgType {
    /// Returns the smallest type that holds every value of `ty`.
    pub fn of(ty: &Type) -> PgType {
        match ty {
            Type::Bool => PgType::Bool,
            Type::S8 | Type::U8 | Type::S16 => PgType::Int2,
            Type::U16 | Type::S32 => PgType::Int4,
            Type::U32 | Type::S64 => PgType::Int8,
            Type::U64 => PgType::Numeric20,
            Type::F32 => PgType::Float4,
            Type::F64 => PgType::Float8,
            Type::Decimal => PgType::Numeric,
            Type::Char | Type::String | Type::Enum(_) => PgType::Text,
            Type::Date => PgType::Date,
            Type::Timestamp => PgType::TimestampTz,
            Type::Uuid => PgType::Uuid,
            Type::List(_) if ty.is_bytes() => PgType::Bytea,
            // SQL has only one null, so an option of an option needs JSON.
            Type::Option(inner) if !matches!(**inner, Type::Option(_)) => PgType::of(inner),
            Type::Option(_)
            | Type::List(_)
            | Type::Record(_)
            | Type::Tuple(_)
            | Type::Variant(_)
            | Type::Result(..)
            | Type::Flags(_) => PgType::Json,
        }
    }

    /// Returns the type with this name, which is in lower case with single spaces.
    pub fn named(name: &str) -> Option<PgType> {
        TYPES.iter().find(|(.., names)| names.contains(&name)).map(|(ty, ..)| *ty)
    }

    pub fn oid(self) -> u32 {
        self.entry().1
    }

    /// Returns the size of a value in bytes, or -1 if it varies.
    pub fn size(self) -> i16 {
        match self {
            PgType::Bool => 1,
            PgType::Int2 => 2,
            PgType::Int4 | PgType::Float4 | PgType::Date => 4,
            PgType::Int8 | PgType::Float8 | PgType::Timestamp | PgType::TimestampTz => 8,
            PgType::Uuid => 16,
            _ => -1,
        }
    }

    /// Returns the type modifier, or -1 for none. JDBC rounds a `numeric` to the scale in it.
    pub fn modifier(self) -> i32 {
        // The precision is in the upper half, and the header size of a value is added.
        if self == PgType::Numeric20 { (20 << 16) + 4 } else { -1 }
    }

    fn entry(self) -> &'static (PgType, u32, u32, &'static [&'static str]) {
        let listed = if self == PgType::Numeric20 { PgType::Numeric } else { self };
        TYPES.iter().find(|(ty, ..)| *ty == listed).expect("every type is listed")
    }
}

impl InputType {
    pub fn with_oid(wanted: u32) -> Option<InputType> {
        for (ty, oid, array_oid, _) in TYPES {
            if wanted == oid {
                return Some(InputType::Scalar(ty));
            }
            if wanted == array_oid {
                return Some(InputType::Array(ty));
            }
        }
        None
    }

    pub fn oid(self) -> u32 {
        match self {
            InputType::Scalar(ty) => ty.oid(),
            InputType::Array(element) => element.entry().2,
        }
    }
}

impl fmt::Display for PgType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.entry().3[0])
    }
}

/// Returns the SQL name of a function, a parameter or a field: `from-balance` is `from_balance`.
pub fn sql_name(wit_name: &str) -> String {
    wit_name.replace('-', "_").to_ascii_lowercase()
}

/// Returns true if `name` is the SQL name of `wit_name`, or that name itself.
pub fn is_name_of(name: &str, wit_name: &str) -> bool {
    let in_sql = |byte: u8| if byte == b'-' { b'_' } else { byte.to_ascii_lowercase() };
    name == wit_name || name.bytes().eq(wit_name.bytes().map(in_sql))
}

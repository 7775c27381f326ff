//! [`Val`]: a value of the component model.
//!
//! Out of scope: type information. Values do not carry their record type; see
//! [`crate::function::Type`].

use bytes::Bytes;
use chrono::{DateTime, Datelike, NaiveDate, Utc};
use rust_decimal::Decimal;
use uuid::Uuid;

/// A value. Floats are kept as their bits, so that equality and hashing are exact.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Val {
    /// `bool`
    Bool(bool),
    /// `s8`
    S8(i8),
    /// `u8`
    U8(u8),
    /// `s16`
    S16(i16),
    /// `u16`
    U16(u16),
    /// `s32`
    S32(i32),
    /// `u32`
    U32(u32),
    /// `s64`
    S64(i64),
    /// `u64`
    U64(u64),
    /// `f32`, as bits
    F32(u32),
    /// `f64`, as bits
    F64(u64),
    /// `char`
    Char(char),
    /// `string`
    String(String),
    /// `list<u8>`, stored contiguously
    Bytes(Bytes),
    /// any other list
    List(Vec<Val>),
    /// `record`: names and values in declared order
    Record(Vec<(String, Val)>),
    /// `tuple`
    Tuple(Vec<Val>),
    /// `variant`: the case and its payload
    Variant(String, Option<Box<Val>>),
    /// `enum`: the case
    Enum(String),
    /// `option`
    Option(Option<Box<Val>>),
    /// `result`
    Result(Result<Option<Box<Val>>, Option<Box<Val>>>),
    /// `flags`: those that are set, in declared order
    Flags(Vec<String>),
    /// `decimal`
    Decimal(Decimal),
    /// `timestamp`: whole microseconds in the years 1 to 9999
    Timestamp(DateTime<Utc>),
    /// `uuid`
    Uuid(Uuid),
    /// `date`: a day in the years 1 to 9999
    Date(NaiveDate),
}

/// Returns the date of this day, if it is in range. 0001-01-01 is day 1.
pub(super) fn date(day: i32) -> Option<NaiveDate> {
    NaiveDate::from_num_days_from_ce_opt(day).filter(|date| (1..=9999).contains(&date.year()))
}

/// Returns the timestamp at this many microseconds since 1970, if it is in range.
pub(super) fn timestamp(micros: i64) -> Option<DateTime<Utc>> {
    DateTime::from_timestamp_micros(micros).filter(|time| (1..=9999).contains(&time.year()))
}

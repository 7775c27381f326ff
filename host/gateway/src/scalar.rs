//! Parses the text of a single value.
//!
//! Guarantees that a text is refused if its value would be rounded, or would depend on a time zone
//! setting. Out of scope: nested values (`json.rs`).

use std::fmt::Display;

use aspen_core::function::Type;
use aspen_core::val::Val;
use aspen_tables::TableError;
use aspen_tables::scalar::{self, Date, Timestamp};
use bytes::Bytes;
use chrono::TimeDelta;
use data_encoding::HEXLOWER_PERMISSIVE;

use crate::error::{Result, SqlError, code, excerpt};
use crate::number;

pub const TIME_ZONE_HINT: &str =
    "Send a timestamp with a time zone, such as 2030-01-31 08:00:00+01.";

/// Parses a value in PostgreSQL's text format.
pub fn parse(text: &str, ty: &Type) -> Result<Val> {
    let trimmed = text.trim_ascii();
    Ok(match ty {
        Type::Bool => Val::Bool(boolean(trimmed)?),
        Type::S8 => Val::S8(integer(trimmed, ty)?),
        Type::U8 => Val::U8(integer(trimmed, ty)?),
        Type::S16 => Val::S16(integer(trimmed, ty)?),
        Type::U16 => Val::U16(integer(trimmed, ty)?),
        Type::S32 => Val::S32(integer(trimmed, ty)?),
        Type::U32 => Val::U32(integer(trimmed, ty)?),
        Type::S64 => Val::S64(integer(trimmed, ty)?),
        Type::U64 => Val::U64(integer(trimmed, ty)?),
        Type::F32 => Val::F32(float::<f32>(trimmed, ty)?.to_bits()),
        Type::F64 => Val::F64(float::<f64>(trimmed, ty)?.to_bits()),
        Type::Decimal => Val::Decimal(decimal(trimmed)?),
        Type::Char => {
            Val::Char(text.parse().map_err(|_| SqlError::expected("one character", text))?)
        }
        Type::String => Val::String(text.into()),
        Type::Enum(cases) if cases.iter().any(|case| case == text) => Val::Enum(text.into()),
        Type::Date => Val::Date(date(trimmed)?),
        Type::Timestamp => Val::Timestamp(timestamp(trimmed)?),
        Type::Uuid => Val::Uuid(scalar::parse_uuid(trimmed).map_err(invalid)?),
        Type::List(_) if ty.is_bytes() => Val::Bytes(bytea(text)?),
        _ => return Err(SqlError::expected(ty, text)),
    })
}

/// Returns true if the values of a type are numbers.
pub fn is_number(ty: &Type) -> bool {
    use Type::{Decimal, F32, F64, S8, S16, S32, S64, U8, U16, U32, U64};
    matches!(ty, S8 | U8 | S16 | U16 | S32 | U32 | S64 | U64 | F32 | F64 | Decimal)
}

pub fn boolean(text: &str) -> Result<bool> {
    match &*text.to_ascii_lowercase() {
        "t" | "true" | "y" | "yes" | "on" | "1" => Ok(true),
        "f" | "false" | "n" | "no" | "off" | "0" => Ok(false),
        _ => Err(SqlError::expected("true or false", text)),
    }
}

pub fn integer<T: TryFrom<i128>>(text: &str, ty: impl Display) -> Result<T> {
    let whole = number::integer(text).ok_or_else(|| SqlError::expected("an integer", text))?;
    T::try_from(whole).map_err(|_| {
        SqlError::new(code::NUMERIC_VALUE_OUT_OF_RANGE, format!("{whole} is out of range for {ty}"))
    })
}

fn float<F: number::Float>(text: &str, ty: &Type) -> Result<F> {
    if let Some(float) = number::exact_float(text) {
        return Ok(float);
    }
    if number::round_to_float::<F>(text).is_none() {
        return Err(SqlError::expected(format_args!("a number in the range of {ty}"), text));
    }
    let message = format!("{} has more digits than {ty} holds", excerpt(text));
    Err(SqlError::new(code::NUMERIC_VALUE_OUT_OF_RANGE, message)
        .hint("To round the value, cast it with ::real or ::float8."))
}

fn decimal(text: &str) -> Result<scalar::Decimal> {
    let error = match scalar::parse_decimal(text) {
        Ok(decimal) => return Ok(decimal),
        Err(error) => invalid(error),
    };
    // The value may still fit without its trailing zeros.
    let shortest = number::shortest(text).and_then(|text| scalar::parse_decimal(&text).ok());
    shortest.ok_or(error)
}

/// Parses `2030-01-31`. JDBC appends an offset, and node-postgres the time of midnight.
pub fn date(text: &str) -> Result<Date> {
    let (day, rest) = text.split_at_checked("2030-01-31".len()).unwrap_or((text, ""));
    let rest = rest.strip_prefix([' ', 'T']).unwrap_or(rest);
    let zone = match rest.strip_prefix("00:00:00") {
        Some(fraction) => fraction.trim_start_matches(['.', '0']),
        None => rest,
    };
    if !zone.is_empty() && offset(zone).is_none() {
        return Err(SqlError::expected("a date without a time of day", text));
    }
    scalar::parse_date(day).map_err(invalid)
}

/// Parses `2030-01-31 08:00:00.5+01`, or RFC 3339.
pub fn timestamp(text: &str) -> Result<Timestamp> {
    let malformed =
        || SqlError::expected("a timestamp with an offset from UTC", text).hint(TIME_ZONE_HINT);
    let (day, rest) = text.split_at_checked("2030-01-31 ".len()).ok_or_else(malformed)?;
    let is_clock = |letter: char| letter.is_ascii_digit() || matches!(letter, ':' | '.');
    let (clock, zone) = rest.split_at(rest.find(|letter| !is_clock(letter)).unwrap_or(rest.len()));
    let offset = offset(zone).ok_or_else(malformed)?;

    // Java omits the seconds if they are zero.
    let seconds = if clock.len() == "08:00".len() { ":00" } else { "" };
    let local = scalar::parse_timestamp(&format!("{day}{clock}{seconds}Z")).map_err(invalid)?;
    let time = local.checked_sub_signed(offset).ok_or_else(malformed)?;
    scalar::to_micros(time).map_err(invalid)?;
    Ok(time)
}

/// Parses `Z`, `UTC`, `+01`, `+0530`, `+05:30` or `+05:21:10`.
fn offset(text: &str) -> Option<TimeDelta> {
    let text = text.trim_ascii_start();
    if matches!(text, "Z" | "UTC" | "GMT") {
        return Some(TimeDelta::zero());
    }
    let unsigned = text.strip_prefix(['+', '-'])?;
    let fields = match unsigned.split_at_checked(2)? {
        (hours, minutes) if minutes.len() == 2 => vec![hours, minutes],
        _ => unsigned.splitn(3, ':').collect(),
    };
    let mut seconds = 0;
    for (field, (unit, limit)) in fields.into_iter().zip([(3_600, 15), (60, 59), (1, 59)]) {
        if field.len() != 2 || !field.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        seconds += unit * field.parse::<i64>().ok().filter(|count| *count <= limit)?;
    }
    Some(TimeDelta::seconds(if text.starts_with('-') { -seconds } else { seconds }))
}

/// Parses the hex format or the escape format of `bytea` (section 8.4 of PostgreSQL's manual).
pub fn bytea(text: &str) -> Result<Bytes> {
    if let Some(digits) = text.strip_prefix("\\x") {
        return hexadecimal(digits);
    }
    let mut bytes = vec![];
    let mut rest = text.as_bytes();
    loop {
        let (byte, after) = match rest {
            [] => return Ok(bytes.into()),
            [b'\\', b'\\', after @ ..] => (b'\\', after),
            [b'\\', a @ b'0'..=b'3', b @ b'0'..=b'7', c @ b'0'..=b'7', after @ ..] => {
                ((a - b'0') << 6 | (b - b'0') << 3 | (c - b'0'), after)
            }
            [b'\\', ..] => return Err(SqlError::expected("bytes such as \\x00ff", text)),
            [byte, after @ ..] => (*byte, after),
        };
        bytes.push(byte);
        rest = after;
    }
}

pub fn hexadecimal(digits: &str) -> Result<Bytes> {
    match HEXLOWER_PERMISSIVE.decode(digits.as_bytes()) {
        Ok(bytes) => Ok(bytes.into()),
        Err(_) => Err(SqlError::expected("pairs of hexadecimal digits", digits)),
    }
}

pub fn invalid(error: TableError) -> SqlError {
    SqlError::new(code::INVALID_TEXT_REPRESENTATION, error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamp_is_accepted_as_each_driver_writes_it() {
        for text in [
            "1970-01-01 01:00:00+01",
            "1970-01-01T00:00:00.000Z",
            "1970-01-01 05:21:10+05:21:10",
            "1969-12-31 18:30:00 -0530",
            "1970-01-01 00:00:00 UTC",
            "1970-01-01T01:00+01:00",
        ] {
            assert_eq!(timestamp(text).map(|time| time.timestamp_micros()), Ok(0), "{text}");
        }
        for text in [
            "2030-01-31 08:00:00",
            "2030-01-31",
            "2030-01-31 08:00:00.0000001Z",
            "2030-01-31 08:00:00 CET",
            "2030-01-31 08:00:00+01 BC",
            "0001-01-01 00:00:00+01",
            "infinity",
        ] {
            assert!(timestamp(text).is_err(), "{text}");
        }
    }

    #[test]
    fn date_may_have_an_offset_but_no_time_of_day() {
        for text in ["2030-01-31", "2030-01-31 -08", "2030-01-31T00:00:00.000+01:00"] {
            assert_eq!(date(text).unwrap().to_string(), "2030-01-31");
        }
        for text in ["2030-01-31T23:00:00Z", "2030-01-31 00:00:00.001Z", "2030-01-31 BC"] {
            assert!(date(text).is_err(), "{text}");
        }
    }

    #[test]
    fn decimal_loses_only_trailing_zeros() {
        assert_eq!(decimal("1E-7").unwrap().to_string(), "0.0000001");
        assert_eq!(decimal(&format!("-1.5{}", "0".repeat(40))).unwrap().to_string(), "-1.5");
        assert!(decimal(&format!("0.{}", "3".repeat(29))).is_err());
    }

    #[test]
    fn bytea_has_two_formats() {
        assert_eq!(bytea(r"\x00fF").unwrap(), [0, 255].as_slice());
        assert_eq!(bytea(r"a\\\377").unwrap(), b"a\\\xff".as_slice());
        assert!(bytea(r"\q").is_err() && bytea(r"\x0").is_err());
    }
}

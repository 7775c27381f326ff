//! Decimals, dates, timestamps and UUIDs: their ranges and their text.
//!
//! Guarantees that no conversion rounds. The libraries' own parsers drop excess digits.

use std::ops::RangeInclusive;

use chrono::{DateTime, Datelike, NaiveDate, SecondsFormat, Utc};
pub use rust_decimal::Decimal;
pub use uuid::Uuid;

use crate::error::TableError;
use crate::error::TableErrorKind::Invalid;

/// A calendar day without a time zone. Aspen stores the years 1 to 9999.
pub type Date = NaiveDate;

/// A point in time. Aspen stores whole microseconds, in the years 1 to 9999.
pub type Timestamp = DateTime<Utc>;

/// The valid timestamps, in microseconds since 1970. Python's `datetime` has the same range.
pub const TIMESTAMP_MICROS: RangeInclusive<i64> = -62_135_596_800_000_000..=253_402_300_799_999_999;

/// The longest text of a decimal or a timestamp, including redundant zeros.
const TEXT_BYTES_MAX: usize = 80;

/// Parses a decimal such as `-19.99` or `1.5e3`, and keeps its scale.
///
/// # Errors
/// `Invalid` if the text is malformed, or needs more than 96 bits or 28 decimal places.
pub fn parse_decimal(text: &str) -> Result<Decimal, TableError> {
    let parse = || {
        let (digits, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
        fraction.bytes().all(|byte| byte.is_ascii_digit()).then_some(())?;
        let mantissa: i128 = [whole, fraction].concat().parse().ok()?;
        let scale = fraction.len() as i32 - i32::from(exponent.parse::<i8>().ok()?);
        let mantissa = mantissa.checked_mul(10_i128.checked_pow(scale.min(0).unsigned_abs())?)?;
        Decimal::try_from_i128_with_scale(mantissa, scale.max(0) as u32).ok()
    };
    let parsed = (text.len() <= TEXT_BYTES_MAX).then(parse).flatten();
    parsed.ok_or_else(|| expected("a decimal of up to 28 digits, such as 19.99", text))
}

/// Returns the same number with exactly `scale` decimal places.
///
/// # Errors
/// `Invalid` if that would change it, or if it would have more than `precision` digits.
pub fn rescale(number: Decimal, precision: u8, scale: u8) -> Result<Decimal, TableError> {
    let shortest = number.normalize();
    let Some(zeros) = u32::from(scale).checked_sub(shortest.scale()) else {
        return Err(
            Invalid.error(format!("{number} has more than {scale} decimal places; round it first"))
        );
    };
    let mantissa = shortest.mantissa().checked_mul(10_i128.pow(zeros));
    let mantissa = mantissa.filter(|it| it.unsigned_abs() < 10_u128.pow(precision.into()));
    let scaled = mantissa.and_then(|it| Decimal::try_from_i128_with_scale(it, scale.into()).ok());
    scaled.ok_or_else(|| {
        Invalid.error(format!("{number} is too large for decimal({precision}, {scale})"))
    })
}

/// Parses RFC 3339, or PostgreSQL's `2030-01-31 08:00:00+01`. An offset is required.
///
/// # Errors
/// `Invalid` if the text is malformed, and as for [`to_micros`].
pub fn parse_timestamp(text: &str) -> Result<Timestamp, TableError> {
    let parse = |text: &str| DateTime::parse_from_rfc3339(text).ok();
    let time = (text.len() <= TEXT_BYTES_MAX)
        .then(|| parse(text).or_else(|| parse(&[text, ":00"].concat())))
        .flatten();
    let time = time.ok_or_else(|| expected("a timestamp such as 2030-01-31T08:00:00Z", text))?;
    let fraction = text.split_once('.').map_or("", |(_, rest)| rest).bytes();
    if fraction.take_while(u8::is_ascii_digit).skip(6).any(|digit| digit != b'0') {
        return Err(expected("a timestamp in whole microseconds", text));
    }
    to_micros(time.to_utc()).map(|_| time.to_utc())
}

/// Returns the microseconds since 1970.
///
/// # Errors
/// `Invalid` for a finer fraction, a leap second, or a year outside 1 to 9999.
pub fn to_micros(time: Timestamp) -> Result<i64, TableError> {
    let nanos = time.timestamp_subsec_nanos();
    let wanted = match time.timestamp_micros() {
        _ if !nanos.is_multiple_of(1_000) => "a timestamp in whole microseconds",
        _ if nanos >= 1_000_000_000 => "a timestamp without a leap second",
        micros if TIMESTAMP_MICROS.contains(&micros) => return Ok(micros),
        _ => "a timestamp in the years 1 to 9999",
    };
    Err(expected(wanted, &format_timestamp(time)))
}

/// Returns the timestamp at this many microseconds since 1970, if it is in range.
#[inline]
pub fn from_micros(micros: i64) -> Option<Timestamp> {
    DateTime::from_timestamp_micros(micros).filter(|_| TIMESTAMP_MICROS.contains(&micros))
}

/// Formats a timestamp as RFC 3339 in UTC.
pub fn format_timestamp(time: Timestamp) -> String {
    time.to_rfc3339_opts(SecondsFormat::AutoSi, true)
}

/// Parses a date in the format `2030-01-31`, which is also how it is displayed and stored.
///
/// # Errors
/// `Invalid` for any other format, and unless the day exists in the years 1 to 9999.
pub fn parse_date(text: &str) -> Result<Date, TableError> {
    date_of(text).ok_or_else(|| expected("a date such as 2030-01-31, in the years 1 to 9999", text))
}

/// Like [`parse_date`], without an error message.
pub fn date_of(text: &str) -> Option<Date> {
    let [a, b, c, d, b'-', e, f, b'-', g, h] = *text.as_bytes() else { return None };
    let year = digits(&[a, b, c, d]).filter(|year| *year > 0)?;
    Date::from_ymd_opt(year as i32, digits(&[e, f])?, digits(&[g, h])?)
}

/// Returns true if a date is in the years 1 to 9999.
pub fn is_valid_date(date: Date) -> bool {
    (1..=9999).contains(&date.year())
}

fn digits(text: &[u8]) -> Option<u32> {
    text.iter().try_fold(0, |number, byte| Some(10 * number + char::from(*byte).to_digit(10)?))
}

/// Parses a UUID in any case, with or without hyphens.
///
/// # Errors
/// `Invalid` if the text is malformed.
pub fn parse_uuid(text: &str) -> Result<Uuid, TableError> {
    Uuid::try_parse(text).map_err(|_| expected("a UUID", text))
}

fn expected(what: &str, text: &str) -> TableError {
    Invalid.error(format!("expected {what}, found \"{text:.TEXT_BYTES_MAX$}\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimal_is_parsed_exactly_or_rejected() {
        for (text, exact) in [("1.50", "1.50"), ("-.5", "-0.5"), ("1.5E+3", "1500"), ("-0", "0")] {
            assert_eq!(parse_decimal(text).unwrap().to_string(), exact);
        }
        let long = format!("0.{}", "3".repeat(29));
        for text in ["", ".", ".-5", "1_0", "NaN", "1e29", "1e-29", "1e127", "1 ", &long] {
            assert!(parse_decimal(text).is_err(), "{text}");
        }
    }

    #[test]
    fn date_has_one_format() {
        for text in ["0001-01-01", "2028-02-29", "9999-12-31"] {
            assert_eq!(parse_date(text).unwrap().to_string(), text);
        }
        for text in ["0000-12-31", "2030-02-29", "2030-1-31", "+030-01-31", "2030-01-31T00:00:00Z"]
        {
            assert!(parse_date(text).is_err(), "{text}");
        }
    }

    #[test]
    fn timestamp_is_parsed_exactly_or_rejected() {
        for text in ["1970-01-01 01:00:00.000001+01", "1970-01-01T00:00:00.000001000Z"] {
            assert_eq!(parse_timestamp(text).unwrap().timestamp_micros(), 1);
        }
        for text in [
            "2030-01-01T00:00:00",
            "2030-01-01T00:00:00.0000000001Z",
            "2016-12-31T23:59:60Z",
            "0001-01-01T00:00:00+01:00",
        ] {
            assert!(parse_timestamp(text).is_err(), "{text}");
        }
    }
}

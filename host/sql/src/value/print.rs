//! Formats values as PostgreSQL does with its default settings, in the time zone UTC.

use std::fmt::Write;

use aspen_tables::scalar::Uuid;
use data_encoding::HEXLOWER;

use super::datum::Datum;
use super::time::{HOUR, Interval, MINUTE, SECOND, calendar, time_of};
use super::types::Type;

/// The significant digits that a `real` and a `double precision` always keep.
pub const REAL_DIGITS: usize = f32::DIGITS as usize;
pub const DOUBLE_DIGITS: usize = f64::DIGITS as usize;

/// Returns the result of casting a value to text, or `NULL` for null.
pub fn text(datum: &Datum, ty: &Type) -> String {
    match (datum, ty) {
        (Datum::Null, _) => "NULL".into(),
        (Datum::Boolean(value), _) => value.to_string(),
        (&Datum::Integer(micros), Type::Date) => calendar(micros).date().to_string(),
        (&Datum::Integer(micros), Type::Time) => clock(micros.unsigned_abs()),
        (&Datum::Integer(micros), Type::Timestamp | Type::TimestampTz) => {
            let zone = if *ty == Type::TimestampTz { "+00" } else { "" };
            format!("{} {}{zone}", calendar(micros).date(), clock(time_of(micros) as u64))
        }
        (&Datum::Integer(position), Type::Enum(cases)) => {
            cases.iter().nth(position as usize).cloned().unwrap_or_default()
        }
        (Datum::Integer(number), _) => number.to_string(),
        (Datum::Numeric(number), _) => number.displayed().to_string(),
        (Datum::Float(number), _) => float(*number, ty),
        (Datum::Text(text), _) => text.clone(),
        (Datum::Bytes(bytes), Type::Uuid) => {
            Uuid::from_slice(bytes).unwrap_or_default().to_string()
        }
        (Datum::Bytes(bytes), _) => format!("\\x{}", HEXLOWER.encode(bytes)),
        (Datum::Interval(value), _) => interval(*value),
        (Datum::Array(elements), _) => {
            let ty = if let Type::Array(element) = ty { element } else { ty };
            let elements = Vec::from_iter(elements.iter().map(|element| quoted(element, ty)));
            format!("{{{}}}", elements.join(","))
        }
    }
}

/// Like [`text`], but a boolean is `t` or `f`, as in an array or in `concat`.
pub fn output(datum: &Datum, ty: &Type) -> String {
    match datum {
        Datum::Boolean(value) => if *value { "t" } else { "f" }.into(),
        _ => text(datum, ty),
    }
}

/// Returns a value as JSON. A number keeps all of its digits.
pub fn json(datum: &Datum, ty: &Type) -> String {
    match (datum, ty) {
        (Datum::Null, _) => "null".into(),
        (Datum::Array(elements), Type::Array(ty)) => {
            let elements = Vec::from_iter(elements.iter().map(|element| json(element, ty)));
            format!("[{}]", elements.join(","))
        }
        // A line break can only be white space between tokens.
        (Datum::Text(text), Type::Json) => text.replace(['\r', '\n'], " "),
        (Datum::Float(number), _) if !number.is_finite() => format!("\"{}\"", text(datum, ty)),
        _ if ty.is_number() || *ty == Type::Boolean => text(datum, ty),
        _ => serde_json::Value::from(text(datum, ty)).to_string(),
    }
}

fn quoted(element: &Datum, ty: &Type) -> String {
    let text = output(element, ty);
    let is_special = |letter: char| "{},\"\\\x0b".contains(letter) || letter.is_ascii_whitespace();
    let is_ambiguous = text.is_empty() || text.eq_ignore_ascii_case("null");
    if element.is_null() || !(is_ambiguous || text.contains(is_special)) {
        return text;
    }
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

/// Returns the shortest text that rounds to a float.
fn float(number: f64, ty: &Type) -> String {
    if number.is_infinite() {
        return if number > 0.0 { "Infinity" } else { "-Infinity" }.into();
    }
    let (plain, scientific, digits) = match ty {
        Type::Real => ((number as f32).to_string(), format!("{:e}", number as f32), REAL_DIGITS),
        _ => (number.to_string(), format!("{number:e}"), DOUBLE_DIGITS),
    };
    if let Some((mantissa, exponent)) = scientific.split_once('e')
        && let Ok(exponent) = exponent.parse::<i32>()
        && !(-4..digits as i32).contains(&exponent)
    {
        return format!("{mantissa}e{exponent:+03}");
    }
    plain
}

/// Formats microseconds as `08:00:00.5`.
fn clock(micros: u64) -> String {
    let [hour, minute, second] = [HOUR, MINUTE, SECOND].map(i64::unsigned_abs);
    let whole =
        format!("{:02}:{:02}:{:02}", micros / hour, micros / minute % 60, micros / second % 60);
    let fraction = format!(".{:06}", micros % second);
    whole + fraction.trim_end_matches('0').trim_end_matches('.')
}

/// Formats an interval in the style `postgres` (its manual, section 8.5.5).
fn interval(Interval { months, days, micros }: Interval) -> String {
    let mut text = String::new();
    // A positive part has a sign if it follows a negative one.
    let mut plus = "";
    for (count, unit) in [(months / 12, "year"), (months % 12, "mon"), (days, "day")] {
        if count != 0 {
            let sign = if count > 0 { plus } else { "" };
            let _ = write!(text, "{sign}{count} {unit}{} ", if count == 1 { "" } else { "s" });
            plus = if count < 0 { "+" } else { "" };
        }
    }
    if micros != 0 || text.is_empty() {
        text += if micros < 0 { "-" } else { plus };
        text += &clock(micros.unsigned_abs());
    }
    text.trim_end().into()
}

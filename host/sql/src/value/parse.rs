//! Parses text as a value.
//!
//! Guarantees that a text means what it means to PostgreSQL with its default settings, in the time
//! zone UTC. PostgreSQL accepts many more spellings of dates and intervals; those are errors.

use std::sync::LazyLock;

use aspen_import::split_array;
use aspen_tables::scalar::Uuid;
use data_encoding::HEXLOWER_PERMISSIVE;
use regex::{Captures, Regex};
use serde_json::value::RawValue;

use super::datum::Datum;
use super::numeric::Numeric;
use super::time::{DAY, HOUR, Interval, MINUTE, MONTH_DAYS, SECOND, date};
use super::types::Type;
use crate::error::{Result, invalid};

static TIMESTAMP: LazyLock<Regex> = LazyLock::new(|| {
    pattern(
        r"^(?<date> [0-9]{4}-[0-9]{1,2}-[0-9]{1,2} | [0-9]{4}/[0-9]{1,2}/[0-9]{1,2} | [0-9]{8})
          (?: (?:\ +|T) (?<time>[0-9:.]+) \ *
              (?: Z | UTC | GMT
                | (?<sign>[+-]) (?<hours>[0-9]{2}) (?: :?(?<minutes>[0-9]{2}))? )? )?$",
    )
});

static CLOCK: LazyLock<Regex> = LazyLock::new(|| {
    pattern(r"^([0-9]{1,10}) : ([0-5]?[0-9]) (?: : ([0-5]?[0-9] (?: \.[0-9]+)?))?$")
});

/// A number with its unit, or a time of day, at the start of an interval.
static QUANTITY: LazyLock<Regex> = LazyLock::new(|| {
    pattern(
        r"^\ * (?<sign>[+-]?) \ *
          (?: (?<time>[0-9]+:[0-9:.]+) | (?<count>[0-9]{1,15} (?:\.[0-9]+)?) \ * (?<unit>[a-z]*) )
          (?: \ + | $)",
    )
});

/// The names of each unit of an interval, and its months, days and microseconds.
const UNITS: [(&str, [i64; 3]); 11] = [
    ("century centuries", [1200, 0, 0]),
    ("decade decades", [120, 0, 0]),
    ("year years y yr yrs", [12, 0, 0]),
    ("month months mon mons", [1, 0, 0]),
    ("week weeks w", [0, 7, 0]),
    ("day days d", [0, 1, 0]),
    ("hour hours h hr hrs", [0, 0, HOUR]),
    ("minute minutes m min mins", [0, 0, MINUTE]),
    ("second seconds s sec secs", [0, 0, SECOND]),
    ("millisecond milliseconds ms msec", [0, 0, 1_000]),
    ("microsecond microseconds us usec", [0, 0, 1]),
];

/// Parses a value of a type.
pub fn parse(original: &str, ty: &Type) -> Result<Datum> {
    let text = original.trim_ascii();
    let parsed: Option<Datum> = match ty {
        Type::Unknown | Type::Text | Type::Opaque(_) => Some(original.into()),
        Type::Boolean => match &*text.to_ascii_lowercase() {
            "t" | "true" | "y" | "yes" | "on" | "1" => Some(true.into()),
            "f" | "false" | "n" | "no" | "off" | "0" => Some(false.into()),
            _ => None,
        },
        Type::Integer | Type::BigInt => text.parse::<i64>().ok().map(Datum::from),
        Type::Numeric(_) => Numeric::parse(text).transpose()?.map(Datum::from),
        Type::Real => float(text, text.parse::<f32>().ok().map(f64::from)),
        Type::Double => float(text, text.parse().ok()),
        Type::Bytea => match original.strip_prefix("\\x") {
            Some(digits) => HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok().map(Datum::from),
            None => (!original.contains('\\')).then(|| Datum::Bytes(original.into())),
        },
        Type::Date | Type::Timestamp | Type::TimestampTz => timestamp(text, ty).map(Datum::from),
        Type::Time => clock(text).filter(|micros| *micros <= DAY).map(Datum::from),
        Type::Interval => interval(&text.to_ascii_lowercase()).map(Datum::from),
        Type::Uuid => Uuid::try_parse(original).ok().map(|id| Datum::Bytes(id.as_bytes().into())),
        Type::Json => serde_json::from_str::<&RawValue>(text).ok().map(|_| original.into()),
        Type::Enum(cases) => cases.position(original).map(Datum::from),
        Type::Array(element) => match split_array(text, usize::MAX) {
            Some(items) => {
                let parse_item = |item: Option<String>| match item {
                    Some(text) => parse(&text, element),
                    None => Ok(Datum::Null),
                };
                Some(Datum::Array(items.into_iter().map(parse_item).collect::<Result<_>>()?))
            }
            None => None,
        },
    };
    parsed.ok_or_else(|| invalid(format!("invalid input for type {ty}: {original:?}{}", hint(ty))))
}

fn hint(ty: &Type) -> String {
    match ty {
        Type::Date => "; write it as '2030-01-31'".into(),
        Type::Time => "; write it as '08:00:00'".into(),
        Type::Timestamp | Type::TimestampTz => "; write it as '2030-01-31 08:00:00+01'".into(),
        Type::Interval => "; write it as '1 month 2 days 03:00:00'".into(),
        Type::Enum(cases) => {
            format!("; the labels are {}", Vec::from_iter(cases.iter().cloned()).join(", "))
        }
        _ => String::new(),
    }
}

/// Rejects a number that has overflowed or underflowed.
fn float(text: &str, number: Option<f64>) -> Option<Datum> {
    let number = number?;
    let mantissa = text.split(['e', 'E']).next()?;
    let has_digits = mantissa.contains(|digit| matches!(digit, '1'..='9'));
    (!has_digits || number.is_finite() && number != 0.0).then_some(number.into())
}

fn timestamp(text: &str, ty: &Type) -> Option<i64> {
    let parts = TIMESTAMP.captures(text)?;
    let digits = &parts["date"];
    let fields = match Vec::from_iter(digits.split(['-', '/']))[..] {
        [year, month, day] => [year, month, day],
        _ => [&digits[..4], &digits[4..6], &digits[6..]],
    };
    let [year, month, day] = fields.map(|field| field.parse().unwrap_or(0));
    let midnight = date(year, month, day)?;
    let time = match parts.name("time") {
        Some(time) => clock(time.as_str()).filter(|micros| *micros <= DAY)?,
        None => 0,
    };
    let offset = number(&parts, "hours") * HOUR + number(&parts, "minutes") * MINUTE;
    let is_west = parts.name("sign").is_some_and(|sign| sign.as_str() == "-");
    // The types without a time zone ignore the offset.
    Some(match ty {
        Type::Date => midnight,
        Type::Timestamp => midnight + time,
        _ if is_west => midnight + time + offset,
        _ => midnight + time - offset,
    })
}

fn number(parts: &Captures<'_>, name: &str) -> i64 {
    parts.name(name).and_then(|digits| digits.as_str().parse().ok()).unwrap_or(0)
}

/// Parses `8:00` or `08:00:00.5`.
fn clock(text: &str) -> Option<i64> {
    let parts = CLOCK.captures(text)?;
    let seconds: f64 = parts.get(3).map_or(Ok(0.0), |seconds| seconds.as_str().parse()).ok()?;
    let minutes = parts[1].parse::<i64>().ok()? * 60 + parts[2].parse::<i64>().ok()?;
    minutes.checked_mul(MINUTE)?.checked_add((seconds * SECOND as f64).round_ties_even() as i64)
}

fn interval(text: &str) -> Option<Interval> {
    if let Some(text) = text.strip_suffix(" ago").filter(|text| !text.ends_with("ago")) {
        return interval(text)?.negate().ok();
    }
    let mut total = Interval::default();
    let mut rest = text;
    loop {
        let parts = QUANTITY.captures(rest)?;
        rest = &rest[parts[0].len()..];
        let sign = if &parts["sign"] == "-" { -1 } else { 1 };
        let part = match parts.name("time") {
            Some(time) => Interval { micros: sign * clock(time.as_str())?, ..Interval::default() },
            None if parts["unit"].is_empty() => {
                let unit = if rest.contains(':') { "day" } else { "second" };
                (rest.is_empty() || unit == "day")
                    .then(|| quantity(sign, &parts["count"], unit))??
            }
            None => quantity(sign, &parts["count"], &parts["unit"])?,
        };
        total = total.add(part).ok()?;
        if rest.is_empty() {
            return Some(total);
        }
    }
}

/// Returns a number of a unit. A fraction is carried to the smaller units, but no further than to
/// months for years.
fn quantity(sign: i64, count: &str, unit: &str) -> Option<Interval> {
    let (_, sizes) = UNITS.iter().find(|(names, _)| names.split(' ').any(|name| name == unit))?;
    let (whole, fraction) = count.split_once('.').unwrap_or((count, "0"));
    let whole: i128 = whole.parse().ok()?;
    let fraction: f64 = format!("0.{fraction}").parse().ok()?;
    let [mut months, mut days, mut micros] = sizes.map(|size| whole * i128::from(size));
    if sizes[0] > 1 {
        months += (fraction * sizes[0] as f64).round_ties_even() as i128;
    } else {
        let more_days = fraction * (sizes[0] * MONTH_DAYS + sizes[1]) as f64;
        days += more_days as i128;
        micros += (more_days.fract() * DAY as f64 + fraction * sizes[2] as f64).round() as i128;
    }
    let sign = i128::from(sign);
    Interval::new(sign * months, sign * days, sign * micros).ok()
}

fn pattern(text: &str) -> Regex {
    Regex::new(&format!("(?x){text}")).expect("the pattern is a valid constant")
}

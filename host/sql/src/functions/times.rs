//! Functions of dates, times and intervals (the PostgreSQL manual, section 9.9).

use chrono::{Datelike, Offset, TimeZone};
use chrono_tz::Tz;

use super::call::Call;
use super::to_char::{format_number, format_time, parse_time};
use super::typed::{Typed, apply};
use crate::error::{Result, invalid, out_of_range, unsupported};
use crate::value::datum::Datum;
use crate::value::numeric::Numeric;
use crate::value::time::{
    DAY, HOUR, Interval, MINUTE, MONTH_DAYS, SECOND, calendar, checked_timestamp, date, time_of,
};
use crate::value::types::Type::{Date, Double, Integer, Text, Time, Timestamp, TimestampTz};
use crate::value::types::{NUMERIC, Type};

const INTERVAL: Type = Type::Interval;

/// The years for which the rules of time zones are complete in `chrono-tz`.
const ZONE_YEARS: std::ops::RangeInclusive<i32> = 1970..=2037;

pub(super) fn bind(call: &Call<'_>) -> Option<Result<Typed>> {
    Some(match (call.name, call.types().as_slice()) {
        ("date", [_]) => call.arguments[0].clone().cast(&Date),
        ("extract", [_, _]) => extract(call),
        ("date_part", [_, _]) => extract(call).and_then(|number| number.cast(&Double)),
        ("date_trunc", [_, Timestamp]) => call.to(&[Text, Timestamp], Timestamp, truncate),
        ("date_trunc", _) => call.to(&[Text, TimestampTz], TimestampTz, truncate),
        ("age", _) => call.to(&[TimestampTz, TimestampTz], INTERVAL, |values| {
            Ok(Interval::age(values[0].integer(), values[1].integer())?.into())
        }),
        ("justify_hours", _) => call.to(&[INTERVAL], INTERVAL, |values| {
            let interval = values[0].interval();
            let length = Interval { months: 0, ..interval }.length();
            let day = i128::from(DAY);
            Ok(Interval::new(interval.months.into(), length / day, length % day)?.into())
        }),
        ("justify_interval", _) => call.to(&[INTERVAL], INTERVAL, |values| {
            let length = values[0].interval().length();
            let [day, month] = [DAY, MONTH_DAYS * DAY].map(i128::from);
            Ok(Interval::new(length / month, length % month / day, length % day)?.into())
        }),
        ("make_date", _) => call.to(&[Integer, Integer, Integer], Date, |values| {
            let [year, month, day] = [0, 1, 2].map(|at| values[at].integer());
            Ok(date(year, month, day).ok_or_else(|| out_of_range("date field"))?.into())
        }),
        ("timezone", [_, Timestamp]) => call.to(&[Text, Timestamp], TimestampTz, from_local),
        ("timezone", _) => call.to(&[Text, TimestampTz], Timestamp, |values| {
            let time = values[1].integer();
            Ok((time + offset(zone(values[0].text())?, time)?).into())
        }),
        ("to_char", [ty, _]) if ty.is_instant() => call.to(&[TimestampTz, Text], Text, |values| {
            Ok(format_time(values[0].integer(), values[1].text())?.into())
        }),
        ("to_char", _) => call.to(&[NUMERIC, Text], Text, |values| {
            Ok(format_number(values[0].numeric(), values[1].text())?.into())
        }),
        ("to_date", _) => call.to(&[Text, Text], Date, |values| {
            let time = parse_time(values[0].text(), values[1].text())?;
            Ok((time - time_of(time)).into())
        }),
        ("to_timestamp", [_, _]) => call.to(&[Text, Text], TimestampTz, |values| {
            Ok(parse_time(values[0].text(), values[1].text())?.into())
        }),
        ("to_timestamp", _) => call.to(&[Double], TimestampTz, |values| {
            let micros = (values[0].float() * SECOND as f64).round_ties_even();
            Ok(checked_timestamp(if micros.is_nan() { i128::MAX } else { micros as i128 })?.into())
        }),
        _ => return None,
    })
}

/// Returns the name of a field in lower case and in the singular.
fn unit(name: &str) -> String {
    name.to_ascii_lowercase().trim_end_matches('s').into()
}

fn extract(call: &Call<'_>) -> Result<Typed> {
    let ty = call.arguments[1].ty.clone();
    if !(ty.is_instant() || ty == Time || ty == INTERVAL) {
        return Err(call.undefined());
    }
    let arguments = call.coerced(&[Text, ty.clone()])?;
    let Some(Datum::Text(name)) = arguments[0].value() else {
        return Err(unsupported("a field that is not a constant"));
    };
    let name = unit(&name);
    let scale = match &*name {
        "epoch" if ty == Date => 0,
        "epoch" | "second" => 6,
        "millisecond" => 3,
        _ => 0,
    };
    apply("extract", arguments, Type::Numeric(scale), move |values| {
        let found = match &values[1] {
            Datum::Interval(interval) => field_of_interval(&name, *interval),
            time if ty == Time => field_of_time(&name, time.integer()),
            time => field_of_timestamp(&name, time.integer()),
        };
        Ok(found.ok_or_else(|| unsupported(format!("the field {name} of type {ty}")))?.into())
    })
}

fn field_of_time(name: &str, micros: i64) -> Option<Numeric> {
    let (digits, scale) = match name {
        "epoch" => (micros, 6),
        "hour" => (micros / HOUR, 0),
        "minute" => (micros / MINUTE % 60, 0),
        "second" => (micros % MINUTE, 6),
        "millisecond" => (micros % MINUTE, 3),
        "microsecond" => (micros % MINUTE, 0),
        _ => return None,
    };
    Some(Numeric::new(digits.into(), scale))
}

fn field_of_timestamp(name: &str, micros: i64) -> Option<Numeric> {
    let time = calendar(micros);
    let year = time.year() as u32;
    let number = match name {
        "epoch" => return field_of_time(name, micros),
        "millennium" => year.div_ceil(1000),
        "century" => year.div_ceil(100),
        "decade" => year / 10,
        "year" => year,
        "isoyear" => time.iso_week().year() as u32,
        "quarter" => time.quarter(),
        "month" => time.month(),
        "week" => time.iso_week().week(),
        "day" => time.day(),
        "doy" => time.ordinal(),
        "dow" => time.weekday().num_days_from_sunday(),
        "isodow" => time.weekday().number_from_monday(),
        _ => return field_of_time(name, time_of(micros)),
    };
    Some(Numeric::new(number.into(), 0))
}

fn field_of_interval(name: &str, interval: Interval) -> Option<Numeric> {
    let years = interval.months / 12;
    let number = match name {
        "epoch" => {
            // Here a year has 365.25 days.
            let rest = Interval { months: interval.months % 12, ..interval };
            let micros = i128::from(years) * i128::from(365 * DAY + DAY / 4) + rest.length();
            return Some(Numeric::new(micros, 6));
        }
        "year" => years,
        "month" => interval.months % 12,
        "day" => interval.days,
        _ => return field_of_time(name, interval.micros),
    };
    Some(Numeric::new(number.into(), 0))
}

fn truncate(values: &[Datum]) -> Result<Datum> {
    let micros = values[1].integer();
    let time = calendar(micros);
    let [year, month] = [time.year().into(), i64::from(time.month())];
    let multiple_of = |length: i64| Some(micros - micros.rem_euclid(length));
    let truncated = match &*unit(values[0].text()) {
        "century" => date((year - 1) / 100 * 100 + 1, 1, 1),
        "decade" => date(year / 10 * 10, 1, 1),
        "year" => date(year, 1, 1),
        "quarter" => date(year, (month - 1) / 3 * 3 + 1, 1),
        "month" => date(year, month, 1),
        "week" => {
            let days = i64::from(time.weekday().num_days_from_monday());
            Some(micros - time_of(micros) - days * DAY)
        }
        "day" => multiple_of(DAY),
        "hour" => multiple_of(HOUR),
        "minute" => multiple_of(MINUTE),
        "second" => multiple_of(SECOND),
        "millisecond" => multiple_of(SECOND / 1000),
        "microsecond" => Some(micros),
        other => return Err(unsupported(format!("the unit {other} of date_trunc"))),
    };
    Ok(truncated.ok_or_else(|| out_of_range("timestamp"))?.into())
}

/// Finds a time zone. To PostgreSQL, most names without a slash are fixed offsets.
fn zone(name: &str) -> Result<Tz> {
    if name.eq_ignore_ascii_case("UTC") || name.eq_ignore_ascii_case("GMT") {
        return Ok(Tz::UTC);
    }
    let found = name.parse().ok().filter(|_| name.contains('/'));
    found.ok_or_else(|| invalid(format!("unknown time zone {name}; use a name like Europe/Paris")))
}

/// Returns the microseconds by which a zone is ahead of UTC at a time.
fn offset(zone: Tz, timestamp: i64) -> Result<i64> {
    let time = calendar(timestamp);
    if zone != Tz::UTC && !ZONE_YEARS.contains(&time.year()) {
        return Err(unsupported(format!("a time zone in the year {}", time.year())));
    }
    Ok(i64::from(zone.offset_from_utc_datetime(&time).fix().local_minus_utc()) * SECOND)
}

/// Converts a local time. One that is skipped has the offset before the change, and one that is
/// repeated the offset after it (the PostgreSQL manual, section B.2).
fn from_local(values: &[Datum]) -> Result<Datum> {
    let zone = zone(values[0].text())?;
    let local = values[1].integer();
    let before = offset(zone, local - DAY)?;
    let after = offset(zone, local + DAY)?;
    let is_after = offset(zone, local - after)? == after;
    Ok((local - if is_after { after } else { before }).into())
}

//! The templates of `to_char` and `to_date` (the PostgreSQL manual, section 9.8).
//!
//! Guarantees that a pattern is either formatted as in PostgreSQL or refused.

use bigdecimal::RoundingMode;
use chrono::{Datelike, NaiveDate, NaiveDateTime, Timelike};

use crate::error::{Result, invalid, unsupported};
use crate::value::numeric::Numeric;
use crate::value::time::{calendar, micros, midnight};

/// PostgreSQL's other patterns for times. They are recognized first, so that they are not taken for
/// shorter patterns or for literal text.
const REFUSED: [&str; 22] = [
    "A.D.", "A.M.", "P.M.", "B.C.", "AD", "BC", "CC", "FF", "FX", "IDDD", "IYY", "IY", "I", "J",
    "OF", "RM", "SSSS", "SP", "TH", "TM", "TZ", "Y,YYY",
];

/// The width to which the names of months and days are padded.
const NAME_WIDTH: usize = 9;

/// Formats a timestamp.
pub fn format_time(timestamp: i64, template: &str) -> Result<String> {
    let time = calendar(timestamp);
    let mut text = String::new();
    let mut rest = template;
    while !rest.is_empty() {
        if let Some(quoted) = rest.strip_prefix('"') {
            let literal;
            (literal, rest) = quoted.split_once('"').unwrap_or((quoted, ""));
            text += literal;
            continue;
        }
        let unpadded = rest.strip_prefix("FM").or(rest.strip_prefix("fm"));
        rest = unpadded.unwrap_or(rest);
        let Some((length, padded)) = field(time, rest)? else {
            let mut letters = rest.chars();
            text.extend(letters.next());
            rest = letters.as_str();
            continue;
        };
        if unpadded.is_none() {
            text += &padded;
        } else {
            text += &padded.parse::<u32>().map_or(padded.trim_end().into(), |it| it.to_string());
        }
        rest = &rest[length..];
    }
    if template.contains('\\') {
        return Err(unsupported("a backslash in a template"));
    }
    Ok(text)
}

/// Returns the length of the pattern at the start of `rest`, and its value.
fn field(time: NaiveDateTime, rest: &str) -> Result<Option<(usize, String)>> {
    let starts = |pattern: &str| {
        rest.starts_with(pattern) || rest.starts_with(&pattern.to_ascii_lowercase())
    };
    if let Some(pattern) = REFUSED.iter().find(|pattern| starts(pattern))
        && !["IYYY", "IW"].into_iter().any(starts)
        && (*pattern == "IDDD" || !starts("ID"))
    {
        return Err(unsupported(format!("the pattern {pattern} of to_char")));
    }

    let names = [("Month", "%B"), ("Mon", "%b"), ("Day", "%A"), ("Dy", "%a")];
    for (pattern, code) in names {
        let width = if code.ends_with(char::is_uppercase) { NAME_WIDTH } else { 0 };
        let name = format!("{:width$}", time.format(code).to_string());
        for case in [str::to_string, str::to_uppercase, str::to_lowercase] {
            if rest.starts_with(&case(pattern)) {
                return Ok(Some((pattern.len(), case(&name))));
            }
        }
    }
    if starts("AM") || starts("PM") {
        let code = if rest.starts_with(char::is_uppercase) { "%p" } else { "%P" };
        return Ok(Some((2, time.format(code).to_string())));
    }

    let year = time.year() as u32;
    // A pattern precedes those that it starts with.
    let numbers = [
        ("HH24", 2, time.hour()),
        ("HH12", 2, time.hour12().1),
        ("HH", 2, time.hour12().1),
        ("MI", 2, time.minute()),
        ("SS", 2, time.second()),
        ("YYYY", 4, year),
        ("YYY", 3, year % 1000),
        ("YY", 2, year % 100),
        ("Y", 1, year % 10),
        ("IYYY", 4, time.iso_week().year() as u32),
        ("IW", 2, time.iso_week().week()),
        ("ID", 1, time.weekday().number_from_monday()),
        ("MM", 2, time.month()),
        ("DDD", 3, time.ordinal()),
        ("DD", 2, time.day()),
        ("D", 1, time.weekday().number_from_sunday()),
        ("WW", 2, time.ordinal0() / 7 + 1),
        ("W", 1, time.day0() / 7 + 1),
        ("Q", 1, time.quarter()),
        ("MS", 3, time.nanosecond() / 1_000_000),
        ("US", 6, time.nanosecond() / 1_000),
    ];
    let found = numbers.into_iter().find(|(pattern, ..)| starts(pattern));
    Ok(found.map(|(pattern, width, number)| (pattern.len(), format!("{number:0width$}"))))
}

/// Parses a timestamp whose template has a whole date, and optionally a time.
pub fn parse_time(text: &str, template: &str) -> Result<i64> {
    const CODES: [(&str, &str); 8] = [
        ("YYYY", "%Y"),
        ("MONTH", "%B"),
        ("MON", "%b"),
        ("MM", "%m"),
        ("DD", "%d"),
        ("HH24", "%H"),
        ("MI", "%M"),
        ("SS", "%S"),
    ];
    let mut format = String::new();
    let upper_case = template.to_ascii_uppercase();
    let mut rest = &*upper_case;
    while !rest.is_empty() {
        let (pattern, code) = match CODES.iter().find(|(pattern, _)| rest.starts_with(pattern)) {
            Some(found) => *found,
            None if rest.starts_with([' ', '-', '/', '.', ',', ':']) => (&rest[..1], &rest[..1]),
            None => return Err(unsupported(format!("the template {template}"))),
        };
        format += code;
        rest = &rest[pattern.len()..];
    }
    let parsed = if format.contains("%H") {
        NaiveDateTime::parse_from_str(text, &format).map(micros)
    } else {
        NaiveDate::parse_from_str(text, &format).map(midnight)
    };
    parsed.map_err(|error| invalid(format!("{text:?} does not match {template}: {error}")))
}

/// Formats a number. The template has `9`, `0`, `,` and `.`, and may start with `FM`.
pub fn format_number(number: Numeric, template: &str) -> Result<String> {
    let normalized = template.to_ascii_uppercase().replace('D', ".").replace('G', ",");
    let unpadded = normalized.strip_prefix("FM");
    let digits = unpadded.unwrap_or(&normalized);
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let is_digit = |letter| letter == '9' || letter == '0';
    if !whole.starts_with(is_digit)
        || !whole.ends_with(is_digit)
        || !whole.replace(',', "").chars().chain(fraction.chars()).all(is_digit)
        || digits.ends_with('.')
        || fraction.len() > f64::DIGITS as usize
    {
        return Err(unsupported(format!("the template {template}")));
    }

    let rounded = number.round(fraction.len() as i64, RoundingMode::HalfUp)?.to_string();
    let magnitude = rounded.trim_start_matches('-');
    let (before, mut after) = magnitude.split_once('.').unwrap_or((magnitude, ""));
    // Zero has no digit before a decimal point.
    let before = if before == "0" && !fraction.is_empty() { "" } else { before };
    let places = whole.replace(',', "");
    if before.len() > places.len() {
        return Err(invalid(format!("{rounded} does not fit the template {template}")));
    }

    let width = places.find('0').map_or(0, |first| places.len() - first);
    let mut remaining = format!("{before:0>width$}");
    let mut reversed = String::new();
    for letter in whole.chars().rev() {
        if letter == ',' && !remaining.is_empty() {
            reversed.push(',');
        } else {
            reversed.extend(remaining.pop());
        }
    }
    reversed += &rounded[..rounded.len() - magnitude.len()];
    let mut text: String = reversed.chars().rev().collect();
    if unpadded.is_none() {
        text = format!("{text:>0$}", whole.len() + 1);
    } else {
        let required = fraction.rfind('0').map_or(0, |last| last + 1);
        after = &after[..after.trim_end_matches('0').len().max(required)];
        if after.is_empty() && text.is_empty() {
            text.push('0');
        }
    }
    Ok(if fraction.is_empty() { text } else { format!("{text}.{after}") })
}

//! [`Interval`], and the calendar. Dates and timestamps are microseconds since 1970 in UTC.
//!
//! The rules are those of the PostgreSQL manual, section 9.9, and of its `timestamp.c`.

use aspen_tables::scalar::TIMESTAMP_MICROS;
use chrono::{DateTime, Datelike, Months, NaiveDate, NaiveDateTime};
use datafusion::arrow::datatypes::i256;

use crate::error::{Result, invalid, out_of_range};

pub const SECOND: i64 = 1_000_000;
pub const MINUTE: i64 = 60 * SECOND;
pub const HOUR: i64 = 60 * MINUTE;
pub const DAY: i64 = 24 * HOUR;

/// The length of a month when intervals are compared or scaled.
pub const MONTH_DAYS: i64 = 30;

/// A duration whose months and days depend on the calendar.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Interval {
    pub months: i32,
    pub days: i32,
    pub micros: i64,
}

impl Interval {
    pub fn new(months: i128, days: i128, micros: i128) -> Result<Interval> {
        match (months.try_into(), days.try_into(), micros.try_into()) {
            (Ok(months), Ok(days), Ok(micros)) => Ok(Interval { months, days, micros }),
            _ => Err(out_of_range("interval")),
        }
    }

    /// Returns the difference of two timestamps, in days and less than a day.
    pub fn of_micros(micros: i64) -> Interval {
        Interval { months: 0, days: (micros / DAY) as i32, micros: micros % DAY }
    }

    /// Returns the months, days and microseconds.
    pub fn parts(self) -> [i128; 3] {
        [self.months.into(), self.days.into(), self.micros.into()]
    }

    /// Returns the microseconds by which intervals are compared.
    pub fn length(self) -> i128 {
        let [months, days, micros] = self.parts();
        (months * i128::from(MONTH_DAYS) + days) * i128::from(DAY) + micros
    }

    /// Encodes the interval as a number that sorts by its length.
    pub fn pack(self) -> i256 {
        let calendar = u128::from(self.months as u32) << 32 | u128::from(self.days as u32);
        i256::from_parts(calendar, self.length())
    }

    pub fn unpack(packed: i256) -> Interval {
        let (calendar, length) = packed.to_parts();
        let whole = Interval { months: (calendar >> 32) as i32, days: calendar as i32, micros: 0 };
        Interval { micros: (length - whole.length()) as i64, ..whole }
    }

    pub fn add(self, other: Interval) -> Result<Interval> {
        let [own, other] = [self.parts(), other.parts()];
        Self::new(own[0] + other[0], own[1] + other[1], own[2] + other[2])
    }

    pub fn negate(self) -> Result<Interval> {
        let [months, days, micros] = self.parts();
        Self::new(-months, -days, -micros)
    }

    /// Multiplies or divides each part, and carries its fraction to the next smaller one.
    pub fn scale(self, scale: impl Fn(f64) -> f64) -> Result<Interval> {
        let months = scale(self.months.into());
        let days = scale(self.days.into());
        let carried_days = to_six_places(months.fract() * MONTH_DAYS as f64);
        let day_seconds = (DAY / SECOND) as f64;
        let seconds =
            to_six_places((days.fract() + carried_days - carried_days.trunc()) * day_seconds);
        let whole_days = (seconds / day_seconds).trunc();
        let seconds = seconds - whole_days * day_seconds;
        let micros = (scale(self.micros as f64) + seconds * SECOND as f64).round_ties_even();
        if !micros.is_finite() {
            return Err(out_of_range("interval"));
        }
        let days = days.trunc() + whole_days + carried_days.trunc();
        Self::new(months as i128, days as i128, micros as i128)
    }

    /// Adds the interval to a timestamp. A day that its month lacks becomes the last one.
    pub fn after(self, timestamp: i64) -> Result<i64> {
        let months = Months::new(self.months.unsigned_abs());
        let shifted = match self.months {
            0.. => calendar(timestamp).checked_add_months(months),
            _ => calendar(timestamp).checked_sub_months(months),
        };
        let shifted = micros(shifted.ok_or_else(|| out_of_range("timestamp"))?);
        checked_timestamp(i128::from(shifted) + Interval { months: 0, ..self }.length())
    }

    /// Subtracts two timestamps field by field, as `age` does.
    pub fn age(end: i64, start: i64) -> Result<Interval> {
        let earlier = calendar(start.min(end));
        let later = calendar(start.max(end));
        let mut time = time_of(start.max(end)) - time_of(start.min(end));
        let mut days = later.day() as i32 - earlier.day() as i32;
        let mut months =
            12 * (later.year() - earlier.year()) + later.month() as i32 - earlier.month() as i32;
        if time < 0 {
            time += DAY;
            days -= 1;
        }
        while days < 0 {
            days += i32::from(earlier.num_days_in_month());
            months -= 1;
        }
        let age = Interval { months, days, micros: time };
        if end < start { age.negate() } else { Ok(age) }
    }
}

/// Returns a timestamp if it is in the years 1 to 9999.
pub fn checked_timestamp(micros: i128) -> Result<i64> {
    match i64::try_from(micros) {
        Ok(micros) if TIMESTAMP_MICROS.contains(&micros) => Ok(micros),
        _ => Err(invalid("date or timestamp out of range; the years are 1 to 9999")),
    }
}

/// Returns the fields of a valid timestamp.
pub fn calendar(timestamp: i64) -> NaiveDateTime {
    DateTime::from_timestamp_micros(timestamp).unwrap_or_default().naive_utc()
}

pub fn micros(time: NaiveDateTime) -> i64 {
    time.and_utc().timestamp_micros()
}

pub fn midnight(date: NaiveDate) -> i64 {
    i64::from(date.to_epoch_days()) * DAY
}

/// Returns the start of a day, if it exists.
pub fn date(year: i64, month: i64, day: i64) -> Option<i64> {
    let year = Some(year).filter(|year| (1..=9999).contains(year))? as i32;
    NaiveDate::from_ymd_opt(year, month.try_into().ok()?, day.try_into().ok()?).map(midnight)
}

/// Returns the microseconds since midnight.
pub fn time_of(timestamp: i64) -> i64 {
    timestamp.rem_euclid(DAY)
}

fn to_six_places(number: f64) -> f64 {
    (number * 1e6).round_ties_even() / 1e6
}

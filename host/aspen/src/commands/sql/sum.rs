//! An exact `sum`, which replaces SQLite's in statements that use decimals or large `u64` values.
//!
//! A decimal reaches SQLite as the nearest float, from which its digits can be recovered.
//! Guarantees that the sum of such values is exact, or that there is a warning.

use std::sync::Arc;

use aspen_tables::scalar::Decimal;
use rusqlite::functions::{Aggregate, Context as Call, FunctionFlags, WindowAggregate};
use rusqlite::types::{Value, ValueRef};
use rusqlite::{Connection, Result};

use super::context::{Context, EXACT_ALTERNATIVE};
use super::convert::{FLOAT_DIGITS, parse_unsigned, to_decimal, to_float};
use crate::failure::Failure;

/// Replaces `sum`. `has_floats` is true if the statement also uses float columns.
pub fn register(database: &Connection, context: Arc<Context>, has_floats: bool) -> Result<()> {
    let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_DETERMINISTIC;
    database.create_window_function("sum", 1, flags, Sum { context, has_floats })
}

struct Sum {
    context: Arc<Context>,
    has_floats: bool,
}

/// The values in a group or a window frame.
#[derive(Clone, Copy, Default)]
struct Total {
    values: i64,
    /// The number of values that are not integers.
    reals: i64,
    /// The sum of the exact values is `mantissa / 10^scale`.
    mantissa: i128,
    scale: u32,
    /// The number and the sum of the other values, and the rounding error of that sum.
    inexact: i64,
    float: f64,
    error: f64,
}

impl Total {
    /// Adds an exact value. Returns `None` if the sum would overflow.
    fn plus(self, number: Decimal) -> Option<Total> {
        let scale = self.scale.max(number.scale());
        let scaled = |mantissa: i128, from| mantissa.checked_mul(10_i128.pow(scale - from));
        let mantissa = scaled(self.mantissa, self.scale)?
            .checked_add(scaled(number.mantissa(), number.scale())?)?;
        Some(Total { mantissa, scale, ..self })
    }

    /// Adds a float with Kahan-Babuška summation (Neumaier, 1974), as SQLite does.
    fn add_float(&mut self, number: f64) {
        let sum = self.float + number;
        let [small, large] = if self.float.abs() < number.abs() {
            [self.float, number]
        } else {
            [number, self.float]
        };
        self.error += Some(large - sum + small).filter(|it| it.is_finite()).unwrap_or(0.0);
        self.float = sum;
    }

    fn text(self) -> String {
        let digits =
            format!("{:0width$}", self.mantissa.unsigned_abs(), width = self.scale as usize + 1);
        let (whole, fraction) = digits.split_at(digits.len() - self.scale as usize);
        let sign = if self.mantissa < 0 { "-" } else { "" };
        format!("{sign}{whole}.{fraction}").trim_end_matches('.').into()
    }
}

impl Sum {
    /// Adds the argument of a call if `sign` is 1, and removes it if `sign` is -1.
    fn add(&self, call: &Call<'_>, total: &mut Total, sign: i64) -> Result<()> {
        let mut value = call.get_raw(0);
        if let ValueRef::Text(text) = value {
            let text = String::from_utf8_lossy(text);
            if parse_unsigned(&text).is_some() {
                return Err(self.overflow());
            }
            let real = || text.trim().parse().map(ValueRef::Real).unwrap_or(ValueRef::Blob(&[]));
            value = text.trim().parse().map_or_else(|_| real(), ValueRef::Integer);
        }
        let (exact, float) = match value {
            ValueRef::Null => return Ok(()),
            ValueRef::Integer(number) => (Some(Decimal::from(number)), number as f64),
            ValueRef::Real(number) => {
                total.reals += sign;
                let is_short = |it: &Decimal| to_float(it.mantissa(), it.scale()).is_some();
                (to_decimal(number).filter(is_short), number)
            }
            _ => {
                return Err(self
                    .context
                    .fail(Failure::usage("sum() of a value that is not a number")));
            }
        };
        total.values += sign;
        match exact.and_then(|number| total.plus(if sign < 0 { -number } else { number })) {
            Some(sum) => *total = sum,
            None => {
                total.inexact += sign;
                total.add_float(float * sign as f64);
            }
        }
        Ok(())
    }

    fn overflow(&self) -> rusqlite::Error {
        let message = format!("an integer exceeds 64 bits; {EXACT_ALTERNATIVE}");
        self.context.fail(Failure::usage(message))
    }

    fn result(&self, total: Total) -> Result<Value> {
        let nearest = || total.text().parse().unwrap_or(f64::NAN);
        if total.values == 0 {
            return Ok(Value::Null);
        } else if total.inexact != 0 {
            if !self.has_floats {
                self.context.warn(format!("a sum was rounded; {EXACT_ALTERNATIVE}"));
            }
            return Ok(Value::Real(total.float + total.error + nearest()));
        } else if total.reals == 0 {
            let sum = i64::try_from(total.mantissa / 10_i128.pow(total.scale));
            return sum.map(Value::Integer).map_err(|_| self.overflow());
        } else if let Some(sum) = to_float(total.mantissa, total.scale) {
            return Ok(Value::Real(sum));
        }
        let (value, consequence) = if self.has_floats {
            (Value::Real(nearest()), "was rounded")
        } else {
            (Value::Text(total.text()), "is text, which does not sort or compare as a number")
        };
        self.context.warn(format!(
            "a sum with more than {FLOAT_DIGITS} digits {consequence}; {EXACT_ALTERNATIVE}"
        ));
        Ok(value)
    }
}

impl Aggregate<Total, Value> for Sum {
    fn init(&self, _: &mut Call<'_>) -> Result<Total> {
        Ok(Total::default())
    }

    fn step(&self, call: &mut Call<'_>, total: &mut Total) -> Result<()> {
        self.add(call, total, 1)
    }

    fn finalize(&self, _: &mut Call<'_>, total: Option<Total>) -> Result<Value> {
        self.result(total.unwrap_or_default())
    }
}

impl WindowAggregate<Total, Value> for Sum {
    fn value(&self, total: Option<&mut Total>) -> Result<Value> {
        self.result(total.copied().unwrap_or_default())
    }

    fn inverse(&self, call: &mut Call<'_>, total: &mut Total) -> Result<()> {
        self.add(call, total, -1)
    }
}

//! [`Numeric`]: exact decimal arithmetic, with the rounding of PostgreSQL's `numeric`.
//!
//! Guarantees that a result is PostgreSQL's up to [`SCALE_MAX`] decimal places, or an error.

use std::fmt::{self, Display};
use std::sync::LazyLock;

use bigdecimal::num_bigint::BigInt;
use bigdecimal::{BigDecimal, RoundingMode, Signed, ToPrimitive, Zero};
use datafusion::arrow::datatypes::i256;

use crate::error::{Result, division_by_zero, invalid};

/// The most decimal places. An Arrow column has one scale, so this is also the scale of the columns
/// in which PostgreSQL gives each value its own, such as quotients.
pub const SCALE_MAX: u8 = 36;

/// The most digits of a value. DataFusion's sums wrap at 76 digits, which takes 10^10 such values.
const DIGITS_MAX: usize = 66;

/// The significant digits of a quotient (`NUMERIC_MIN_SIG_DIGITS` in PostgreSQL's `numeric.h`).
const QUOTIENT_DIGITS: i64 = 16;

/// The largest exponent of a literal. It bounds the work of parsing.
const EXPONENT_MAX: u64 = 1_000;

static POWERS_OF_TEN: LazyLock<Vec<i256>> =
    LazyLock::new(|| (0..=76).map(|exponent| i256::from_i128(10).wrapping_pow(exponent)).collect());

/// The number `digits / 10^scale`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Numeric {
    pub digits: i256,
    /// At most twice [`SCALE_MAX`].
    pub scale: u8,
}

impl Numeric {
    pub fn new(digits: i128, scale: u8) -> Numeric {
        Numeric { digits: i256::from_i128(digits), scale }
    }

    /// Parses text such as `-1.50` or `1e3`. Returns `None` if it is not a number.
    pub fn parse(text: &str) -> Option<Result<Numeric>> {
        let number: BigDecimal = text.parse().ok()?;
        if number.fractional_digit_count().unsigned_abs() > EXPONENT_MAX {
            return Some(Err(overflow()));
        }
        if number.normalized().fractional_digit_count() > SCALE_MAX.into() {
            let message = format!("{text} has more than {SCALE_MAX} decimal places; use float8");
            return Some(Err(invalid(message)));
        }
        Some(Self::from_big(&number))
    }

    /// Rounds a float to a number of significant digits.
    pub fn from_float(number: f64, digits: usize) -> Result<Numeric> {
        match format!("{number:.*e}", digits - 1).parse() {
            Ok(rounded) => Self::from_big(&rounded),
            Err(_) => Err(invalid(format!("cannot convert {number} to numeric"))),
        }
    }

    /// Rounds a number to at most [`SCALE_MAX`] places.
    pub fn from_big(number: &BigDecimal) -> Result<Numeric> {
        let scale = number.fractional_digit_count().clamp(0, SCALE_MAX.into());
        let rounded = number.with_scale_round(scale, RoundingMode::HalfUp);
        let (digits, _) = rounded.into_bigint_and_exponent();
        let mut bytes = digits.to_signed_bytes_le();
        if bytes.len() < size_of::<i256>() {
            bytes.resize(size_of::<i256>(), if digits.is_negative() { 0xff } else { 0 });
        }
        let digits = i256::from_le_bytes(bytes.try_into().map_err(|_| overflow())?);
        Ok(Numeric { digits, scale: scale as u8 })
    }

    pub fn to_big(self) -> BigDecimal {
        BigDecimal::new(BigInt::from_signed_bytes_le(&self.digits.to_le_bytes()), self.scale.into())
    }

    /// Returns the nearest float.
    pub fn to_float(self) -> f64 {
        self.to_string().parse().expect("a decimal is a valid float")
    }

    /// Rounds to an integer, with ties away from zero.
    pub fn to_integer(self) -> Option<i64> {
        self.digits_at(0).ok()?.to_i128()?.try_into().ok()
    }

    /// Returns the digits at another scale. Ties are rounded away from zero.
    #[inline]
    pub fn digits_at(self, scale: u8) -> Result<i256> {
        let digits = if scale == self.scale {
            self.digits
        } else if scale > self.scale {
            self.digits.checked_mul(power_of_ten(scale - self.scale)).ok_or_else(overflow)?
        } else {
            self.round(scale.into(), RoundingMode::HalfUp)?.digits
        };
        // The first test is cheaper, and almost always decides.
        if digits.to_i128().is_none() && digits.wrapping_abs() >= POWERS_OF_TEN[DIGITS_MAX] {
            return Err(overflow());
        }
        Ok(digits)
    }

    /// Rounds to a number of decimal places, which may be negative.
    pub fn round(self, places: i64, mode: RoundingMode) -> Result<Numeric> {
        let places = places.clamp(-2 * DIGITS_MAX as i64, SCALE_MAX.into());
        Self::from_big(&self.to_big().with_scale_round(places, mode))
    }

    /// Removes the trailing zeros after the decimal point.
    pub fn trimmed(mut self) -> Numeric {
        for zeros in [32, 16, 8, 4, 2, 1] {
            let power = power_of_ten(zeros);
            if self.scale >= zeros && self.digits.wrapping_rem(power) == i256::ZERO {
                self =
                    Numeric { digits: self.digits.wrapping_div(power), scale: self.scale - zeros };
            }
        }
        self
    }

    pub fn negate(self) -> Numeric {
        Numeric { digits: self.digits.wrapping_neg(), ..self }
    }

    pub fn add(self, other: Numeric) -> Result<Numeric> {
        let scale = self.scale.max(other.scale);
        Ok(Numeric { digits: self.digits_at(scale)?.wrapping_add(other.digits_at(scale)?), scale })
    }

    pub fn multiply(self, other: Numeric) -> Result<Numeric> {
        match self.digits.checked_mul(other.digits) {
            Some(digits) => Ok(Numeric { digits, scale: self.scale + other.scale }),
            None => Self::from_big(&(self.to_big() * other.to_big())),
        }
    }

    /// Divides at the scale that `select_div_scale` in PostgreSQL's `numeric.c` chooses.
    pub fn divide(self, divisor: Numeric) -> Result<Numeric> {
        let (weight, first) = self.leading_group();
        let (divisor_weight, divisor_first) = divisor.leading_group();
        let quotient_weight = weight - divisor_weight - i64::from(first <= divisor_first);
        let scale = (QUOTIENT_DIGITS - 4 * quotient_weight)
            .max(self.displayed().scale.into())
            .max(divisor.displayed().scale.into())
            .min(SCALE_MAX.into());
        // One more digit decides the rounding.
        let quotient = self.truncated_quotient(divisor, scale as u32 + 1)?;
        Self::from_big(&quotient.with_scale_round(scale, RoundingMode::HalfUp))
    }

    /// Returns the quotient, rounded toward zero.
    pub fn divide_whole(self, divisor: Numeric) -> Result<Numeric> {
        Self::from_big(&self.truncated_quotient(divisor, 0)?)
    }

    /// Returns the remainder, which has the sign of the dividend.
    pub fn remainder(self, divisor: Numeric) -> Result<Numeric> {
        Self::from_big(&(self.to_big() - self.truncated_quotient(divisor, 0)? * divisor.to_big()))
    }

    /// Returns the value as it is printed: without padding up to [`SCALE_MAX`].
    pub fn displayed(self) -> Numeric {
        if self.scale == SCALE_MAX { self.trimmed() } else { self }
    }

    fn truncated_quotient(self, divisor: Numeric, scale: u32) -> Result<BigDecimal> {
        let integer = |number: Numeric, zeros: u32| {
            number.to_big().into_bigint_and_exponent().0 * BigInt::from(10).pow(zeros)
        };
        let denominator = integer(divisor, self.scale.into());
        if denominator.is_zero() {
            return Err(division_by_zero());
        }
        let numerator = integer(self, scale + u32::from(divisor.scale));
        Ok(BigDecimal::new(numerator / denominator, scale.into()))
    }

    /// Returns the exponent and the value of the first digit in base 10,000.
    fn leading_group(self) -> (i64, i64) {
        let number = self.to_big().abs();
        if number.is_zero() {
            return (0, 0);
        }
        let weight = (number.digits() as i64 - 1 - i64::from(self.scale)).div_euclid(4);
        let shifted = number * BigDecimal::new(1.into(), 4 * weight);
        (weight, shifted.with_scale_round(0, RoundingMode::Down).to_i64().unwrap_or_default())
    }
}

impl Display for Numeric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scale = usize::from(self.scale);
        let digits = format!("{:0>1$}", self.digits.wrapping_abs().to_string(), scale + 1);
        let (whole, fraction) = digits.split_at(digits.len() - scale);
        let sign = if self.digits.is_negative() { "-" } else { "" };
        let point = if scale > 0 { "." } else { "" };
        write!(f, "{sign}{whole}{point}{fraction}")
    }
}

fn power_of_ten(exponent: u8) -> i256 {
    POWERS_OF_TEN[usize::from(exponent)]
}

fn overflow() -> datafusion::error::DataFusionError {
    invalid(format!(
        "numeric out of range: a value has at most {DIGITS_MAX} digits, of which a quotient uses \
         {SCALE_MAX} for decimal places; use float8"
    ))
}

//! Exact conversions between the text of a number, Rust's numbers and PostgreSQL's binary
//! `numeric`.
//!
//! Guarantees that no digit is dropped, except by [`round_to_float`].

use std::fmt::{Display, LowerExp, Write};
use std::str::FromStr;

use bytes::{BufMut, BytesMut};

/// Maximum number of digits on each side of the point of a binary `numeric`. Every float fits. The
/// format can state 131,072 digits in ten bytes.
const NUMERIC_DIGITS_MAX: i32 = 400;

/// The values of the sign field of a binary `numeric` (PostgreSQL's `utils/adt/numeric.c`).
const POSITIVE: u16 = 0x0000;
const NEGATIVE: u16 = 0x4000;
const NAN: u16 = 0xC000;
const INFINITY: u16 = 0xD000;
const NEGATIVE_INFINITY: u16 = 0xF000;

/// A finite number without redundant zeros: `digits` times ten to the power of `exponent`.
#[derive(Debug, PartialEq, Eq)]
struct Digits {
    is_negative: bool,
    /// Empty for zero.
    digits: String,
    exponent: i64,
}

impl Digits {
    /// Parses a number such as `-1.50` or `2E+3`.
    fn parse(text: &str) -> Option<Digits> {
        let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all = [whole, fraction].concat();
        if all.is_empty() || !all.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let exponent = i64::from(exponent.parse::<i32>().ok()?);

        let digits = all.trim_matches('0');
        if digits.is_empty() {
            return Some(Digits { is_negative: false, digits: String::new(), exponent: 0 });
        }
        let trailing_zeros = all.len() - all.trim_end_matches('0').len();
        Some(Digits {
            is_negative: text.starts_with('-'),
            digits: digits.into(),
            exponent: exponent - fraction.len() as i64 + trailing_zeros as i64,
        })
    }
}

/// Returns the same number without redundant zeros, as in `-15e-1`.
pub fn shortest(text: &str) -> Option<String> {
    let Digits { is_negative, digits, exponent } = Digits::parse(text)?;
    Some(format!("{}0{digits}e{exponent}", if is_negative { "-" } else { "" }))
}

/// Parses a whole number in any notation, such as `5`, `5.0` or `5e3`.
pub fn integer(text: &str) -> Option<i128> {
    if let Ok(number) = text.parse() {
        return Some(number);
    }
    let Digits { is_negative, digits, exponent } = Digits::parse(text)?;
    if digits.is_empty() {
        return Some(0);
    }
    let factor = 10_i128.checked_pow(exponent.try_into().ok()?)?;
    let magnitude = digits.parse::<i128>().ok()?.checked_mul(factor)?;
    Some(if is_negative { -magnitude } else { magnitude })
}

/// `f32` or `f64`.
pub trait Float: Copy + FromStr + Display + LowerExp + Into<f64> {}

impl Float for f32 {}
impl Float for f64 {}

/// Returns the nearest float, unless the number overflows or underflows.
pub fn round_to_float<F: Float>(text: &str) -> Option<F> {
    let float: F = text.parse().ok()?;
    let wide: f64 = float.into();
    let Some(written) = Digits::parse(text) else {
        // An exponent that is too long to parse is not one of the words NaN and Infinity.
        return (!text.contains(|letter: char| letter.is_ascii_digit())).then_some(float);
    };
    let has_underflowed = wide == 0.0 && !written.digits.is_empty();
    (wide.is_finite() && !has_underflowed).then_some(float)
}

/// Returns the nearest float if it has every digit that was written. So `0.1` is accepted, but
/// `16777217` is not an `f32`.
pub fn exact_float<F: Float>(text: &str) -> Option<F> {
    let float: F = round_to_float(text)?;
    let Some(written) = Digits::parse(text) else { return Some(float) };

    // The shortest form is usually, but not always, the nearest one with that many digits.
    if Digits::parse(&format!("{float:e}"))? == written {
        return Some(float);
    }
    let precision = written.digits.len().saturating_sub(1).min(NUMERIC_DIGITS_MAX as usize);
    (Digits::parse(&format!("{float:.precision$e}"))? == written).then_some(float)
}

/// Returns the shortest text that reads back as the same float, in PostgreSQL's spelling.
pub fn float_text<F: Float>(float: F) -> String {
    let wide: f64 = float.into();
    if wide.is_nan() {
        "NaN".into()
    } else if wide.is_infinite() {
        if wide > 0.0 { "Infinity".into() } else { "-Infinity".into() }
    } else if wide == 0.0 || (1e-4..1e15).contains(&wide.abs()) {
        float.to_string()
    } else {
        format!("{float:e}")
    }
}

/// Decodes a binary `numeric`: the number of groups, the weight of the first, the sign and the
/// scale, followed by the groups of four decimal digits. All are 16 bits, big-endian.
pub fn decode_numeric(bytes: &[u8]) -> Option<String> {
    let (words, []) = bytes.as_chunks::<2>() else { return None };
    let ([count, weight, sign, scale], groups) = words.split_first_chunk()?;
    let weight = i32::from(i16::from_be_bytes(*weight));
    let scale = i32::from(u16::from_be_bytes(*scale));
    if groups.len() != usize::from(u16::from_be_bytes(*count)) {
        return None;
    }

    let mut text = String::new();
    match u16::from_be_bytes(*sign) {
        POSITIVE => {}
        NEGATIVE => text.push('-'),
        NAN => return Some("NaN".into()),
        INFINITY => return Some("Infinity".into()),
        NEGATIVE_INFINITY => return Some("-Infinity".into()),
        _ => return None,
    }

    // Digits beyond the stated scale are kept, although PostgreSQL would drop them.
    let last_weight = (weight + 1 - groups.len() as i32).min(-((scale + 3) / 4));
    if 4 * weight.max(-last_weight) > NUMERIC_DIGITS_MAX {
        return None;
    }
    let mut whole = String::new();
    let mut fraction = String::new();
    for position in (last_weight..=weight.max(0)).rev() {
        let group = usize::try_from(weight - position).ok().and_then(|index| groups.get(index));
        let group = group.map_or(0, |group| u16::from_be_bytes(*group));
        if group > 9_999 {
            return None;
        }
        write!(if position < 0 { &mut fraction } else { &mut whole }, "{group:04}").ok()?;
    }

    let whole = whole.trim_start_matches('0');
    text += if whole.is_empty() { "0" } else { whole };
    fraction.truncate(fraction.trim_end_matches('0').len().max(scale as usize));
    if !fraction.is_empty() {
        text = text + "." + &fraction;
    }
    Some(text)
}

/// Encodes `mantissa` divided by ten to the power of `scale`, which is at most 28, as a binary
/// `numeric`.
pub fn encode_numeric(mantissa: i128, scale: u32, output: &mut BytesMut) {
    // Align the point with a boundary between groups. A decimal has 96 bits, so this fits.
    let fraction_groups = scale.div_ceil(4);
    let mut rest = mantissa.unsigned_abs() * 10_u128.pow(4 * fraction_groups - scale);
    let mut groups = vec![];
    while rest > 0 {
        groups.push((rest % 10_000) as u16);
        rest /= 10_000;
    }
    let weight = if mantissa == 0 { 0 } else { groups.len() as i16 - 1 - fraction_groups as i16 };
    let trailing_zeros = groups.iter().take_while(|group| **group == 0).count();
    let groups = &groups[trailing_zeros..];

    output.put_u16(groups.len() as u16);
    output.put_i16(weight);
    output.put_u16(if mantissa < 0 { NEGATIVE } else { POSITIVE });
    output.put_u16(scale as u16);
    for group in groups.iter().rev() {
        output.put_u16(*group);
    }
}

#[cfg(test)]
mod tests {
    use aspen_tables::scalar::Decimal;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn integer_is_exact_in_any_notation() {
        for (text, number) in [("5.0", 5), ("-1.5E+3", -1500), ("0e99", 0), ("+7", 7)] {
            assert_eq!(integer(text), Some(number), "{text}");
        }
        for text in ["5.5", "1e-1", "1e99", "", "-", ".", "1_0", "NaN", "--1", "1e2147483647"] {
            assert_eq!(integer(text), None, "{text}");
        }
    }

    #[test]
    fn float_must_have_every_written_digit() {
        for text in ["0.1", "0.10000000000000001", "12345678901234567000", "-0", "NaN", "5e-324"] {
            assert!(exact_float::<f64>(text).is_some(), "{text}");
        }
        for text in ["9007199254740993", "1e400", "1e-400", "1e99999999999", "0x10"] {
            assert_eq!(exact_float::<f64>(text), None, "{text}");
        }
        assert_eq!(exact_float("0.10000000149011612"), Some(0.1_f32));
        assert_eq!(exact_float::<f32>("16777217"), None);
    }

    /// The output of `numeric_send` in PostgreSQL.
    #[test]
    fn numeric_has_the_layout_of_postgresql() {
        for (text, words) in [
            ("1000.10", &[2, 0, 0, 2, 1000, 1000][..]),
            ("-0.0000001", &[1, 0xFFFE, 0x4000, 7, 10]),
            ("100000000", &[1, 2, 0, 0, 1]),
            ("0.00", &[0, 0, 0, 2]),
        ] {
            let bytes = Vec::from_iter(words.iter().flat_map(|word: &u16| word.to_be_bytes()));
            assert_eq!(decode_numeric(&bytes).as_deref(), Some(text));
            let number: Decimal = text.parse().unwrap();
            let mut encoded = BytesMut::new();
            encode_numeric(number.mantissa(), number.scale(), &mut encoded);
            assert_eq!(encoded, bytes, "{text}");
        }
    }

    proptest! {
        #[test]
        fn numeric_round_trips(
            mantissa in -(1_i128 << 95)..1 << 95,
            shift in 0..96,
            scale in 0..29_u32,
        ) {
            let number = Decimal::from_i128_with_scale(mantissa >> shift, scale);
            let mut encoded = BytesMut::new();
            encode_numeric(number.mantissa(), scale, &mut encoded);
            prop_assert_eq!(decode_numeric(&encoded), Some(number.to_string()));
        }

        #[test]
        fn float_round_trips(wide in any::<f64>(), narrow in any::<f32>()) {
            prop_assert_eq!(exact_float(&float_text(wide)), Some(wide));
            prop_assert_eq!(exact_float(&float_text(narrow)), Some(narrow));
        }
    }
}

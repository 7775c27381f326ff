//! Writes and reads the elements of order-preserving keys in FoundationDB's tuple encoding
//! (<https://github.com/apple/foundationdb/blob/main/design/tuple.md>).
//!
//! Guarantees that values of one type sort in their natural order.

pub const NULL: u8 = 0x00;
pub const BYTES: u8 = 0x01;
pub const TEXT: u8 = 0x02;
/// The type code for zero. `ZERO + n` marks a positive `n`-byte integer and `ZERO - n` a negative
/// one.
pub const ZERO: u8 = 0x14;
/// The type codes of integers with more than 8 bytes. Their length follows, complemented if they
/// are negative.
pub const LONG_NEGATIVE: u8 = ZERO - 9;
pub const LONG_POSITIVE: u8 = ZERO + 9;
pub const DOUBLE: u8 = 0x21;
pub const FALSE: u8 = 0x26;
pub const TRUE: u8 = 0x27;
pub const UUID: u8 = 0x30;
/// Follows a zero byte inside a string; a zero byte without it ends the string. No element starts
/// with this byte.
pub const ESCAPE: u8 = 0xff;

/// Appends a string whose `code` is [`BYTES`] or [`TEXT`].
pub fn append_string(key: &mut Vec<u8>, code: u8, bytes: &[u8]) {
    key.push(code);
    for byte in bytes {
        key.push(*byte);
        if *byte == 0 {
            key.push(ESCAPE);
        }
    }
    key.push(0);
}

/// Appends an integer. Negative values store the complement of their magnitude so that they sort
/// correctly.
pub fn append_integer(key: &mut Vec<u8>, is_negative: bool, amount: u64) {
    let bytes = (u64::BITS - amount.leading_zeros()).div_ceil(8) as usize;
    let shown = if is_negative { !amount } else { amount };
    key.push(if is_negative { ZERO - bytes as u8 } else { ZERO + bytes as u8 });
    key.extend_from_slice(&shown.to_be_bytes()[8 - bytes..]);
}

/// Like [`append_integer`], for up to 128 bits.
pub fn append_long_integer(key: &mut Vec<u8>, is_negative: bool, amount: u128) {
    if let Ok(amount) = u64::try_from(amount) {
        return append_integer(key, is_negative, amount);
    }
    let bytes = (u128::BITS - amount.leading_zeros()).div_ceil(8) as u8;
    key.extend(if is_negative { [LONG_NEGATIVE, !bytes] } else { [LONG_POSITIVE, bytes] });
    let shown = if is_negative { !amount } else { amount };
    key.extend_from_slice(&shown.to_be_bytes()[16 - usize::from(bytes)..]);
}

/// Takes an integer off `input`, which follows its type `code`.
pub fn take_integer(code: u8, input: &mut &[u8]) -> Option<i128> {
    let length = match code {
        LONG_NEGATIVE => !*input.split_off_first()?,
        LONG_POSITIVE => *input.split_off_first()?,
        _ => Some(code.abs_diff(ZERO)).filter(|length| *length <= 8)?,
    };
    let mut amount: i128 = 0;
    for byte in input.split_off(..usize::from(length))? {
        amount = amount.checked_mul(256)? + i128::from(if code < ZERO { !byte } else { *byte });
    }
    Some(if code < ZERO { -amount } else { amount })
}

/// Takes a string off `input`, which follows its type code.
pub fn take_string(input: &mut &[u8]) -> Option<Vec<u8>> {
    let mut bytes = vec![];
    loop {
        let byte = *input.split_off_first()?;
        if byte == 0 {
            let Some(rest) = input.strip_prefix(&[ESCAPE]) else { return Some(bytes) };
            *input = rest;
        }
        bytes.push(byte);
    }
}

/// Takes a float off `input`, which follows its type code.
pub fn take_float(input: &mut &[u8], is_descending: bool) -> Option<f64> {
    let bits = u64::from_be_bytes(input.split_off(..8)?.try_into().ok()?);
    let bits = if is_descending { !bits } else { bits };
    Some(f64::from_bits(if bits >> 63 == 1 { bits ^ 1 << 63 } else { !bits }))
}

/// Appends a float. Unlike in FoundationDB, there is one zero and one NaN, which is greater than
/// infinity, as in PostgreSQL.
pub fn append_float(key: &mut Vec<u8>, number: f64, is_descending: bool) {
    // Adding zero turns -0.0 into 0.0.
    let bits = if number.is_nan() { 0x7ff8 << 48 } else { (number + 0.0).to_bits() };
    let bits = if bits >> 63 == 1 { !bits } else { bits | 1 << 63 };
    key.push(DOUBLE);
    key.extend_from_slice(&if is_descending { !bits } else { bits }.to_be_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_of_any_length_sort_and_are_read_back() {
        let positive = (0..100).flat_map(|bits| [(1 << bits) - 1, 1 << bits]);
        let mut numbers: Vec<i128> = positive.flat_map(|number| [-number, number]).collect();
        numbers.sort_unstable();
        let mut keys = vec![];
        for number in numbers {
            let mut key = vec![];
            append_long_integer(&mut key, number < 0, number.unsigned_abs());
            let mut rest = &key[1..];
            assert_eq!((take_integer(key[0], &mut rest), rest.len()), (Some(number), 0));
            keys.push(key);
        }
        assert!(keys.is_sorted());
    }
}

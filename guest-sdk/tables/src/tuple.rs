//! Writes the elements of order-preserving keys in FoundationDB's tuple encoding
//! (<https://github.com/apple/foundationdb/blob/main/design/tuple.md>).
//!
//! Guarantees that values of one type sort in their natural order. Out of scope: decoding.

pub const NULL: u8 = 0x00;
pub const BYTES: u8 = 0x01;
pub const TEXT: u8 = 0x02;
/// The type code for zero. `ZERO + n` marks a positive `n`-byte integer and `ZERO - n` a negative
/// one.
pub const ZERO: u8 = 0x14;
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

/// Appends a float. Unlike in FoundationDB, there is one zero and one NaN, which is greater than
/// infinity, as in PostgreSQL.
pub fn append_float(key: &mut Vec<u8>, number: f64, is_descending: bool) {
    // Adding zero turns -0.0 into 0.0.
    let bits = if number.is_nan() { 0x7ff8 << 48 } else { (number + 0.0).to_bits() };
    let bits = if bits >> 63 == 1 { !bits } else { bits | 1 << 63 };
    key.push(DOUBLE);
    key.extend_from_slice(&if is_descending { !bits } else { bits }.to_be_bytes());
}

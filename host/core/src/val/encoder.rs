//! Value encoding; `val.rs` describes the format.

use bytes::{BufMut, Bytes};
use chrono::Datelike;
use snafu::ensure;

use crate::limits::{VAL_DEPTH_MAX, VAL_NODES_MAX, VALS_BYTES_MAX};
use crate::val::error::{
    DateSnafu, DeepSnafu, FORMAT, LargeSnafu, ManySnafu, TimestampSnafu, ValError,
};
use crate::val::value::{Val, date, timestamp};

/// Encodes values: the arguments of a call, or its result.
pub fn encode_vals(vals: &[Val]) -> Result<Bytes, ValError> {
    let mut encoder = ValEncoder::new(vals.len());
    for val in vals {
        encoder.val(val, 0)?;
    }
    encoder.finish()
}

/// Encodes values piece by piece, for a caller that has them in another form than [`Val`].
///
/// Each method that takes a `depth` appends one value. The depth of an outermost value is 0. All
/// methods fail as soon as the values exceed a limit of `aspen_core::limits`.
#[derive(Debug)]
pub struct ValEncoder {
    out: Vec<u8>,
    nodes: usize,
}

/// The start of a value whose parts the caller appends next.
#[derive(Clone, Copy, Debug)]
pub enum Compound<'a> {
    /// This many items.
    List(usize),
    Tuple(usize),
    /// This many fields, each a [`ValEncoder::name`] and a value.
    Record(usize),
    /// This many names.
    Flags(usize),
    Enum(&'a str),
    Variant {
        case: &'a str,
        has_payload: bool,
    },
    Option {
        is_some: bool,
    },
    Result {
        is_ok: bool,
        has_payload: bool,
    },
}

impl ValEncoder {
    /// Starts a message of `count` values.
    pub fn new(count: usize) -> ValEncoder {
        let mut encoder = ValEncoder { out: Vec::with_capacity(64), nodes: 0 };
        encoder.unsigned(FORMAT, count as u64);
        encoder
    }

    /// Returns the number of values so far, including nested ones.
    pub fn values(&self) -> usize {
        self.nodes
    }

    pub fn finish(self) -> Result<Bytes, ValError> {
        let bytes = self.out.len();
        ensure!(bytes <= VALS_BYTES_MAX, LargeSnafu { bytes });
        Ok(self.out.into())
    }

    pub fn string(&mut self, text: &str, depth: usize) -> Result<(), ValError> {
        self.count(depth)?;
        self.out.push(13);
        self.text(text.as_bytes())
    }

    pub fn bytes(&mut self, bytes: &[u8], depth: usize) -> Result<(), ValError> {
        self.count(depth)?;
        self.out.push(14);
        self.text(bytes)
    }

    /// Appends the name of a record's next field, or of a flag.
    pub fn name(&mut self, name: &str) -> Result<(), ValError> {
        self.text(name.as_bytes())
    }

    pub fn start(&mut self, compound: Compound<'_>, depth: usize) -> Result<(), ValError> {
        self.count(depth)?;
        match compound {
            Compound::List(count) => self.unsigned(15, count as u64),
            Compound::Record(count) => self.unsigned(16, count as u64),
            Compound::Tuple(count) => self.unsigned(17, count as u64),
            Compound::Variant { case, has_payload } => {
                self.out.push(18);
                self.name(case)?;
                self.out.push(has_payload.into());
            }
            Compound::Enum(case) => {
                self.out.push(19);
                self.name(case)?;
            }
            Compound::Option { is_some } => self.unsigned(20, is_some.into()),
            Compound::Result { is_ok, has_payload } => {
                self.unsigned(21, is_ok.into());
                self.out.push(has_payload.into());
            }
            Compound::Flags(count) => self.unsigned(22, count as u64),
        }
        Ok(())
    }

    pub fn val(&mut self, val: &Val, depth: usize) -> Result<(), ValError> {
        let (compound, parts) = match val {
            Val::String(text) => return self.string(text, depth),
            Val::Bytes(bytes) => return self.bytes(bytes, depth),
            Val::Record(fields) => {
                self.start(Compound::Record(fields.len()), depth)?;
                for (name, val) in fields {
                    self.name(name)?;
                    self.val(val, depth + 1)?;
                }
                return Ok(());
            }
            Val::Flags(flags) => {
                self.start(Compound::Flags(flags.len()), depth)?;
                return flags.iter().try_for_each(|flag| self.name(flag));
            }
            Val::List(vals) => (Compound::List(vals.len()), &vals[..]),
            Val::Tuple(vals) => (Compound::Tuple(vals.len()), &vals[..]),
            Val::Enum(case) => (Compound::Enum(case), &[][..]),
            Val::Variant(case, payload) => {
                (Compound::Variant { case, has_payload: payload.is_some() }, as_slice(payload))
            }
            Val::Option(some) => (Compound::Option { is_some: some.is_some() }, as_slice(some)),
            Val::Result(result @ (Ok(payload) | Err(payload))) => {
                let has_payload = payload.is_some();
                (Compound::Result { is_ok: result.is_ok(), has_payload }, as_slice(payload))
            }
            scalar => return self.scalar(scalar, depth),
        };
        self.start(compound, depth)?;
        parts.iter().try_for_each(|part| self.val(part, depth + 1))
    }

    fn scalar(&mut self, val: &Val, depth: usize) -> Result<(), ValError> {
        self.count(depth)?;
        match val {
            Val::Bool(truth) => self.unsigned(1, u64::from(*truth)),
            Val::S8(number) => self.signed(2, i64::from(*number)),
            Val::U8(number) => self.unsigned(3, u64::from(*number)),
            Val::S16(number) => self.signed(4, i64::from(*number)),
            Val::U16(number) => self.unsigned(5, u64::from(*number)),
            Val::S32(number) => self.signed(6, i64::from(*number)),
            Val::U32(number) => self.unsigned(7, u64::from(*number)),
            Val::S64(number) => self.signed(8, *number),
            Val::U64(number) => self.unsigned(9, *number),
            Val::F32(bits) => {
                self.out.push(10);
                self.out.put_u32_le(*bits);
            }
            Val::F64(bits) => {
                self.out.push(11);
                self.out.put_u64_le(*bits);
            }
            Val::Char(char) => self.unsigned(12, u64::from(u32::from(*char))),
            Val::Decimal(number) => {
                let is_negative = number.mantissa() < 0;
                self.unsigned(23, u64::from(number.scale()) << 1 | u64::from(is_negative));
                let magnitude = number.mantissa().unsigned_abs();
                self.number((magnitude >> 64) as u64);
                self.number(magnitude as u64);
            }
            Val::Timestamp(time) => {
                ensure!(timestamp(time.timestamp_micros()) == Some(*time), TimestampSnafu);
                self.signed(24, time.timestamp_micros());
            }
            Val::Uuid(id) => self.out.extend([25].iter().chain(id.as_bytes())),
            Val::Date(day) => {
                let number = day.num_days_from_ce();
                ensure!(date(number).is_some(), DateSnafu);
                self.unsigned(26, number.unsigned_abs().into());
            }
            #[expect(clippy::unreachable, reason = "the only caller matches the other variants")]
            _ => unreachable!("`val` encodes all other values"),
        }
        Ok(())
    }

    fn count(&mut self, depth: usize) -> Result<(), ValError> {
        ensure!(depth < VAL_DEPTH_MAX, DeepSnafu);
        self.nodes += 1;
        ensure!(self.nodes <= VAL_NODES_MAX, ManySnafu);
        Ok(())
    }

    fn number(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.out.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.out.push(number as u8);
    }

    fn signed(&mut self, tag: u8, number: i64) {
        self.out.push(tag);
        self.number(((number << 1) ^ (number >> 63)) as u64);
    }

    fn unsigned(&mut self, tag: u8, number: u64) {
        self.out.push(tag);
        self.number(number);
    }

    fn text(&mut self, text: &[u8]) -> Result<(), ValError> {
        ensure!(text.len() <= VALS_BYTES_MAX, LargeSnafu { bytes: text.len() });
        self.number(text.len() as u64);
        self.out.extend_from_slice(text);
        ensure!(self.out.len() <= 2 * VALS_BYTES_MAX, LargeSnafu { bytes: self.out.len() });
        Ok(())
    }
}

fn as_slice(payload: &Option<Box<Val>>) -> &[Val] {
    payload.as_deref().map_or(&[], std::slice::from_ref)
}

//! The arguments of the native methods, as prepared by `lib/arguments.js`.
//!
//! Convert the arguments before starting an async task, because JavaScript may modify a buffer once
//! the method returns.

use aspen_bindings::{Invocation, ScanRequest, expectation, key_range, read_at};
use aspen_client::{Error, Expectation, KeyRange, ReadAt, ScanOptions};
use aspen_core::val::decode_vals;
use napi::bindgen_prelude::Buffer;
use napi_derive::napi;

/// A key range or a prefix.
#[napi(object)]
pub struct Range {
    pub start: Buffer,
    pub end: Option<Buffer>,
    pub is_prefix: bool,
}

impl Range {
    pub fn convert(self) -> KeyRange {
        key_range(self.start.to_vec(), self.end.map(|end| end.to_vec()), self.is_prefix)
    }
}

/// A read mode and its operand (a maximum age, a revision or a timestamp).
#[napi(object)]
pub struct At {
    pub mode: String,
    pub operand: f64,
}

impl At {
    pub fn convert(self) -> Result<ReadAt, Error> {
        read_at(&self.mode, self.operand)
    }
}

/// The arguments of a scan.
#[napi(object)]
pub struct ScanArguments {
    pub range: Range,
    pub token: Option<String>,
    pub limit: Option<u32>,
    pub reverse: bool,
    pub keys_only: bool,
    pub at: At,
}

impl ScanArguments {
    pub fn convert(self) -> Result<ScanRequest, Error> {
        let options = ScanOptions::default()
            .limit(self.limit.map(|limit| limit as usize))
            .reverse(self.reverse)
            .keys_only(self.keys_only)
            .at(self.at.convert()?);
        Ok(ScanRequest { range: self.range.convert(), token: self.token, options })
    }
}

/// The options of a consumer.
#[napi(object)]
pub struct ConsumerArguments {
    pub start: Option<String>,
    pub before: bool,
    pub takeover_ms: Option<f64>,
}

/// When a timer runs. `first_ms` is a Unix time if `is_absolute`, and a delay otherwise.
#[napi(object)]
pub struct Timing {
    pub first_ms: f64,
    pub is_absolute: bool,
    pub every_ms: Option<f64>,
}

/// A key with its expected version or mod revision.
#[napi(object)]
pub struct Expected {
    pub key: Buffer,
    pub version: Option<i64>,
    pub mod_revision: Option<i64>,
}

impl Expected {
    pub fn expectation(&self) -> Expectation {
        expectation(self.version.map(i64::cast_unsigned), self.mod_revision.map(i64::cast_unsigned))
    }
}

/// A function to call, with its encoded arguments.
#[napi(object)]
pub struct Target {
    pub component: String,
    pub function: String,
    pub key: Option<Buffer>,
    pub args: Buffer,
}

impl Target {
    pub fn convert(self) -> Result<Invocation, Error> {
        let key = self.key.map(Vec::from);
        let args = decode_vals(&self.args.to_vec().into())?;
        Ok(Invocation { component: self.component, function: self.function, key, args })
    }
}

//! [`WaveError`]: errors from parsing typed values.

use aspen_core::error_text::debug_is_text;
use aspen_core::key::EscapeError;
use snafu::Snafu;

/// A function's arguments could not be parsed.
#[derive(Clone, PartialEq, Eq, Snafu)]
#[snafu(visibility(pub(super)))]
pub enum WaveError {
    /// The number of arguments is wrong.
    #[snafu(display("{function} takes {expected} arguments, {found} were given: {signature}"))]
    Count {
        function: String,
        /// Arguments that it takes.
        expected: usize,
        /// Arguments given.
        found: usize,
        signature: String,
    },
    /// A part of a value is wrong.
    #[snafu(display("{place}: {source}"))]
    Inside {
        /// The argument, field, case or element.
        place: String,
        #[snafu(source(from(WaveError, Box::new)))]
        source: Box<WaveError>,
    },
    /// A different token was expected here.
    #[snafu(display("expected {expected}, found {found}"))]
    Expected { expected: String, found: String },
    /// The type has no flag, field or case of this name.
    #[snafu(display("there is no {kind} {label}, but {}", known.join(", ")))]
    Unknown {
        /// Flag, field or case.
        kind: &'static str,
        label: String,
        /// The names that the type has.
        known: Vec<String>,
    },
    /// A flag or field is given twice.
    #[snafu(display("{kind} {label} is there twice"))]
    Twice { kind: &'static str, label: String },
    /// A record is missing a required field.
    #[snafu(display("field {label} is missing"))]
    Missing { label: String },
    /// A quoted string contains an invalid escape sequence.
    #[snafu(display("{source}"), context(false))]
    Escape { source: EscapeError },
}

debug_is_text!(WaveError);

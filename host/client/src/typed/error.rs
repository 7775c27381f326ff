//! The error of a typed call, which adds the function's own error type to [`Error`].

use std::fmt::{self, Debug, Display};

use aspen_core::ids::Fuel;

use crate::error::{Error, ErrorKind};

/// A typed call failed, or its outcome is unknown. `E` is the function's own error type.
#[derive(Clone, Debug)]
pub enum TypedCallError<E> {
    /// The function returned an error and wrote nothing.
    Returned { error: E, fuel: Fuel },
    /// Any other error. If the function no longer matches the generated client, the kind is
    /// `FailedPrecondition`, or `OutcomeUnknown` if the call was applied and its result cannot be
    /// decoded.
    Other(Error),
}

impl<E> TypedCallError<E> {
    /// Returns the kind of error.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Returned { .. } => ErrorKind::FunctionError,
            Self::Other(error) => error.kind(),
        }
    }
}

impl<E: Debug> Display for TypedCallError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Returned { error, .. } => write!(f, "the function returned an error: {error:?}"),
            Self::Other(error) => Display::fmt(error, f),
        }
    }
}

impl<E: Debug> std::error::Error for TypedCallError<E> {}

impl<E: Debug> From<TypedCallError<E>> for Error {
    fn from(error: TypedCallError<E>) -> Self {
        match error {
            TypedCallError::Other(error) => error,
            returned => Error::new(returned.kind(), returned.to_string()),
        }
    }
}

/// Returns the error for a component or function that differs from the generated client.
pub(super) fn outdated(name: &str, difference: impl Display) -> Error {
    Error::precondition(format!(
        "{name} does not match the generated client: {difference}; regenerate the client with \
         `aspen function client-gen`"
    ))
}

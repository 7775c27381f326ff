//! Errors of typed calls.
//!
//! Guarantees that the function's own error is returned as a typed value. Every other error
//! documents whether anything was written.

use std::fmt::{self, Debug};

use aspen_core::function::GuestFault;
use aspen_core::ids::{Fuel, Revision};
use aspen_core::refusal::Refusal;
use aspen_core::transaction::ConflictError;
use snafu::Snafu;

use crate::error::{RequestError, debug_is_text, text_of};
use crate::typed::convert::Mismatch;

/// A typed call failed, or its outcome is unknown. `E` is the function's own error type.
#[derive(Snafu)]
#[snafu(visibility(pub(super)))]
pub enum TypedCallError<E: Debug + 'static> {
    /// The function returned its error case; it wrote nothing.
    #[snafu(display("the function returned an error: {error:?}"))]
    Returned {
        error: E,
        /// Fuel used.
        fuel: Fuel,
    },
    /// The function failed; it wrote nothing.
    #[snafu(display("the function failed: {}", fault.explained(log)))]
    Faulted {
        /// The kind of failure.
        fault: GuestFault,
        /// Fuel charged.
        fuel: Fuel,
        /// The log lines of the call: see [`crate::CallError::Faulted`].
        log: Vec<String>,
    },
    /// The alias points to a component that does not match the generated client.
    #[snafu(display(
        "{function} of {component} is not what this client was made for: {change}; make the client \
         again with `aspen client-gen`"
    ))]
    Changed {
        /// The component's alias.
        component: String,
        function: String,
        /// The difference.
        change: Change,
    },
    /// A `call_if` read was invalidated, or a cross-shard call kept conflicting. Nothing was
    /// written.
    #[snafu(display("conflict on {} keys", conflicts.len()))]
    Conflict {
        /// Every read that failed.
        conflicts: Vec<ConflictError>,
    },
    /// The call was not started.
    #[snafu(display("{refusal}"))]
    Refused { refusal: Refusal },
    /// The request failed. The call may still have been applied.
    #[snafu(display("{source}"), context(false))]
    Request { source: RequestError },
}

impl<E: Debug + 'static> Debug for TypedCallError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&text_of(self))
    }
}

debug_is_text!(CheckError);

/// How an uploaded function differs from the one the client was generated for.
#[derive(Clone, PartialEq, Eq, Snafu)]
#[snafu(visibility(pub(super)))]
pub enum Change {
    /// The function does not exist. Nothing was written.
    #[snafu(display("there is no such function"))]
    NoFunction,
    /// The function takes different arguments. Nothing was written.
    #[snafu(display("the arguments do not fit the function"))]
    Arguments,
    /// The function returned an error of a different type. Nothing was written.
    #[snafu(display("it returned another error, and wrote nothing: {source}"))]
    Error {
        /// The difference.
        source: Mismatch,
    },
    /// The function returned a different type. The call was applied, unless it was a query or dry
    /// run.
    #[snafu(display("{}it returned something else: {source}", show(*applied)))]
    Result {
        /// The difference.
        source: Mismatch,
        /// The revision at which the call was applied.
        applied: Option<Revision>,
    },
}

debug_is_text!(Change);

fn show(applied: Option<Revision>) -> String {
    applied.map_or(String::new(), |revision| format!("it was applied ({revision}), but "))
}

/// A component could not be verified to match the generated client.
#[derive(Snafu)]
#[snafu(visibility(pub(super)))]
pub enum CheckError {
    /// Some functions are missing or have different types.
    #[snafu(display(
        "{component} is not what this client was made for, which wants {}; make the client again \
         with `aspen client-gen`",
        missing.join(" and ")
    ))]
    Different {
        /// The component's alias.
        component: String,
        /// The signatures that the client expects.
        missing: Vec<String>,
    },
    /// The cluster did not describe the component.
    #[snafu(display("{source}"), context(false))]
    Describe { source: RequestError },
}

//! Typed calls: runtime support for the modules that `aspen function client-gen` generates.
//!
//! A generated module has a struct with one method per function, and a Rust type for each WIT type.
//! A method takes the arguments and returns a [`Call`]. It needs a routing key only if the function
//! does not declare its routing, and runs as a call, query or dry run:
//!
//! ```text
//! seats.confirm("UA1545", 7).await?                              as the function declares
//! bank.transfer("ada", "ben", 30).key("ada").await?              once, through the log
//! bank.balance("ada").key("ada").query(at).await?.value          read-only, bypasses the log
//! bank.transfer("ada", "ben", 30).key("ada").dry_run().await?    what it would do
//! bank.transfer("ada", "ben", 30).key("ada").call_if(reads).await?   if these still hold
//! ```
//!
//! Each table gets a row type, and a struct whose methods return a [`Select`].
//!
//! Guarantees that a wrong argument type is a compile error. The function's own errors become
//! [`TypedCallError::Returned`]. A function that no longer matches the module yields an error
//! rather than a panic. Out of scope: code generation (`aspen-toolchain`).

mod convert;
mod error;

mod call;
mod wit;
mod column;
mod table;

pub use aspen_core::val::{IntoPayload, IntoVal};
pub use aspen_tables::scalar::{Date, Decimal, Timestamp, Uuid};
pub use aspen_tables::{chrono, rust_decimal, scalar, uuid};
pub use call::{Call, Component, TypedDryRun, TypedReply};
pub use column::{Argument, Column};
pub use convert::{FromPayload, FromVal, Mismatch};
pub use error::TypedCallError;
pub use table::{Changes, Groups, Rows, Select, Table, TypedWatch};
#[doc(hidden)]
pub use wit::{case, field, fields, flags, no_payload, payload, unknown};

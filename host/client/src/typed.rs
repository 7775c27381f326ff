//! Typed calls: runtime support for the modules that `aspen function client-gen` generates.
//!
//! A generated module has a struct with one method per function, and a Rust type for each WIT type.
//! A method takes the arguments and returns a [`Call`]. The application sets the routing key, then
//! runs it as a call, query or dry run:
//!
//! ```text
//! bank.transfer("ada", "ben", 30).key("ada").await?              once, through the log
//! bank.balance("ada").key("ada").query(at).await?.value          read-only, bypasses the log
//! bank.transfer("ada", "ben", 30).key("ada").dry_run().await?    what it would do
//! bank.transfer("ada", "ben", 30).key("ada").call_if(reads).await?   if these still hold
//! ```
//!
//! Each table gets a row type, and a struct whose methods return a [`Select`].
//!
//! Guarantees that a wrong argument type or a missing routing key is a compile error. The
//! function's own errors become [`TypedCallError::Returned`]. A function that no longer matches the
//! module yields an error rather than a panic. Out of scope: code generation (`aspen-toolchain`).

mod convert;
mod error;

mod call;
mod wit;
mod column;
mod table;

pub use aspen_core::val::{IntoPayload, IntoVal};
pub use call::{Call, Component, KeyedCall, TypedDryRun, TypedReply};
pub use column::{Argument, Column};
pub use convert::{FromPayload, FromVal, Mismatch};
pub use error::TypedCallError;
pub use table::{Changes, Groups, Rows, Select, Table, TypedWatch};
#[doc(hidden)]
pub use wit::{case, field, fields, flags, no_payload, payload, unknown};

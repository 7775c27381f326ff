//! Transactions: a read set to validate, and the operations to run after validation.
//!
//! Users build a [`WriteCommand`] directly or with [`TransactionBuilder`]. Every variant is
//! converted to a [`Transact`] for the log. Out of scope: applying transactions
//! (`apply/transact.rs`).

mod read_set;
mod operation;
mod transact;
mod conflict;
mod write_command;
mod builder;
mod claim;

pub use builder::{BuildError, TransactionBuilder};
pub use claim::{Claim, Fingerprint};
pub use conflict::{Actual, ConflictError, Conflicts};
pub use operation::{Expiry, Operation, OperationResult, WriteOp, got_bytes};
pub use read_set::{Compare, Expectation, Read, Relation, check_read_set, read_keys};
pub use transact::Transact;
pub use write_command::WriteCommand;

//! The parts of one replica's state that are shared by the apply worker, readers and snapshot
//! builders.
//!
//! Guarantees that these parts are thread-safe and that the replica's first failure is recorded in
//! one place. Out of scope: the operations on them (`read`, `apply`). Start reading at `shared.rs`.

mod call_recorder;
mod lazy_file;
mod memory_view;
mod prefetch;
mod read_transaction;
mod request;
mod shared;
mod verifications;

pub use call_recorder::{ApplyObserver, CallOrigin, CallRecorder, CallRun};
pub use lazy_file::LazyFile;
pub use memory_view::MemoryView;
pub use prefetch::prefetch;
pub use read_transaction::ReadTransaction;
pub use request::{ApplyRequest, Inspection};
pub use shared::Shared;
pub use verifications::VerificationTask;

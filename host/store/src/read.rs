//! Reads a shard's state concurrently with apply.
//!
//! Guarantees that each read sees a single revision. Out of scope: the transaction itself
//! (`replica/read_transaction.rs`) and waiting for a revision, which is up to the caller. Start
//! with `reader.rs`.

mod pinned;
mod reader;
mod changes;
mod fetch;
mod historical;
mod scrub;

pub use changes::ChangesRead;
pub use historical::HistoryRefusal;
pub use pinned::{Gate, PinnedView};
pub use reader::StateReader;
pub use scrub::Scrub;

//! Log entries: the commands that they contain, their outcomes, and batches of entries.
//!
//! Their encoding is frozen by `tests/golden`.

mod reshard;
mod catalog;
mod command;
mod batch;
mod outcome;

pub use batch::{EntryBatch, EntryReader, decode_batch, entry_count};
pub use catalog::{CatalogChange, CheckedChange, Deployment, Source};
pub use command::{Command, Entry, RestoredPart, Senders, UploadPart};
pub use outcome::{DryRun, Outcome, OutcomeKind, QueryReply};
pub use reshard::{Import, ReshardStep, SentPage, Settings};

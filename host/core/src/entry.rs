//! Log entries: the commands that they contain, their outcomes, and batches of entries.
//!
//! Their encoding is frozen by `tests/golden`.

mod reshard;
mod command;
mod batch;
mod outcome;

pub use batch::{EntryBatch, EntryReader, decode_batch, entry_count};
pub use command::{Command, Entry, RestoredPart, Upload, UploadPart};
pub use outcome::{DryRun, Outcome, OutcomeKind, QueryReply};
pub use reshard::{Aliases, Import, ReshardStep, SentPage, Settings};

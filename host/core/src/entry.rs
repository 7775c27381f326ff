//! Log entries: the commands that they contain, their outcomes, and batches of entries.
//!
//! Golden vectors in `host/protocol/tests/codec` pin their encoding.

mod claim;
mod command;
mod batch;
mod outcome;

pub use batch::{EntryBatch, EntryReader, decode_batch, entry_count};
pub use claim::{Claim, Fingerprint};
pub use command::{Command, Entry, RestoredPart, Upload, UploadPart};
pub use outcome::{DryRun, Outcome, OutcomeKind, QueryReply};

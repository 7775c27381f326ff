//! A shard's state on disk: the SQLite database, its rows, and the segments of its change log.
//!
//! Guarantees that a file is rejected unless it holds a complete state of this shard, that flushes
//! are atomic, and that a corrupt page is never used (`vfs.rs`). Out of scope:
//! unflushed writes (`buffer`) and rebuilding lost state (`recovery`). Start reading at
//! `schema.rs`, then `sqlite_state.rs`.

mod change_index;
mod check;
mod checkpoint_marker;
mod row;
mod copy;
mod error;
mod meta;
mod records;
mod resident_store;
mod schema;
pub mod segments;
mod session_store;
mod sqlite_state;
mod state_file;
mod vacuum;
mod vfs;
mod view;

pub use change_index::{
    BLOCK_HEADER_BYTES, Block, check_after as check_changes_after, extents as change_extents,
    first_after as first_change_after, read as read_changes,
};
pub use check::{check_small_tables, examine};
pub use copy::copy;
pub use error::{StateFileError, is_corruption, to_io_error};
pub use meta::{MEMBERSHIP, Owner, PROGRESS, Progress, get};
pub use resident_store::ResidentStore;
pub use schema::{close, create, open_read_only, set_cache_size};
pub use session_store::RetainedOutcome;
pub use sqlite_state::{Flush, RemoveOldFile, SqliteState, StateBytes, sync};
pub use state_file::{StateFile, find_newest, newest};
pub use vacuum::vacuum;
pub use vfs::checksum_vfs;
pub use view::SqliteView;

#[cfg(test)]
pub use schema::tests as schema_tests;

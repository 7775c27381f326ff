//! Durable file operations: rename, delete and sync, including the parent directory. Large files
//! are written incrementally and throttled to leave disk and CPU capacity for requests.
//!
//! Each error names the file and the operation. Out of scope: file contents.

mod background_sync;
mod durable;
mod names;
mod throttle;
mod space;
mod shrink;
#[cfg(madsim)]
pub mod sim_files;
mod write_back;

pub use background_sync::with_background_sync;
pub use durable::{
    directory_of, publish, remove, remove_database, remove_directory, remove_large_database, sync,
    sync_directory, sync_if_present,
};
pub use names::{names, with_suffix};
pub use shrink::{DoomedFile, shorten, shrink_after};
pub use space::has_capacity;
pub use throttle::{
    Boost, ThrottledWork, book_rest, boost_for, is_boosted, may_rest, note_backlog, throttle,
};
pub use write_back::{write_back, write_behind};

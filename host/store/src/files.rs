//! Files whose changes survive a power cut: rename, delete and sync with their folder. Large files reach the disk in
//! pieces, at a pace that leaves the disk and the cores to requests.
//!
//! Each error names the file and the operation. Leaves out the content of the files.

mod background_sync;
mod durable;
mod names;
mod pace;
mod room;
mod shrink;
#[cfg(madsim)]
pub mod sim_files;
mod write_back;

pub use background_sync::with_background_sync;
pub use durable::{
    folder_of, publish, remove, remove_database, remove_folder, remove_large_database, sync,
    sync_folder, sync_if_present,
};
pub use names::{names, with_suffix};
pub use pace::{Hurry, PacedWork, book_rest, hurry_for, is_hurried, may_rest, note_backlog, pace};
pub use room::has_room;
pub use shrink::{DoomedFile, shorten, shrink_after};
pub use write_back::{write_back, write_behind};

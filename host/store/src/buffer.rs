//! Buffers a shard's writes in memory and flushes them to its state file.
//!
//! ```text
//! apply -- BufferedState --> batch --> LiveState: memtables over a file
//!                                        |-- OverlayView reads both
//!                                        |-- Flusher writes the immutable memtables to the file
//! ```
//!
//! Guarantees that a batch becomes visible atomically and that readers never wait for flush I/O.
//! Out of scope: flush scheduling (`apply/worker.rs`). Start with `live_state.rs`.

mod buffered_state;
mod cached_file;
mod digests;
mod file_source;
mod flusher;
mod live_state;
mod overlay;
mod read_latency;
mod stored_records;

pub use buffered_state::BufferedState;
pub use file_source::FileSource;
pub use flusher::{FileResult, Flusher};
pub use live_state::{LiveState, Status};
pub use overlay::{OverlayView, find};
pub use read_latency::ReadLatency;
pub use stored_records::{Access, StoredRecords};

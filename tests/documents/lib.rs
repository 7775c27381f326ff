//! The Rust code blocks in the README and `docs/`. They form a separate package, so editing a page
//! recompiles nothing else.
//!
//! `build.rs` takes the blocks out of the pages, `tests/rust_blocks.rs` runs them on a cluster. The
//! shell blocks are run by `host/aspen/tests/process/documents.rs`.

//! The Rust code blocks in the README and `docs/`. They form a separate package, so editing a page
//! recompiles nothing else.
//!
//! `build.rs` extracts the blocks from the pages, and `tests/rust_blocks.rs` runs them against a
//! cluster. The shell blocks are run by `tests/system/tests/process/documents.rs`.

//! `aspen data`: exports and imports of keys. `aspen data versions` is in `changes.rs`.

pub mod export;
pub mod import;

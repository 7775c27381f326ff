//! `aspen debug`. `aspen debug route` is in `keys.rs`.

pub mod replay;

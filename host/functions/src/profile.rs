//! The execution profile: every setting that affects the outcome of a call.
//!
//! Guarantees that replicas with the same profile compute the same outcome, writes and fuel for a
//! call, regardless of CPU, operating system and load. Increment [`PROFILE_VERSION`] for any change
//! to this module or `instrument` that can affect an outcome. Out of scope: per-node settings in
//! `Options` (optimization level, cache); tests verify that they do not affect outcomes. Limits are
//! in `profile/limits.rs`, fuel costs in `profile/prices.rs`, per-class limits in
//! `profile/class.rs`, and wasmtime settings in `profile/engine.rs`.

use aspen_core::ids::ProfileId;

pub(crate) mod class;
pub(crate) mod engine;
pub mod limits;
pub mod prices;

/// The profile version, incremented whenever an outcome may change.
/// `tests/golden` detects such changes. A binary that introduces a new version must support both
/// profiles, so that a running cluster can migrate (`switch_profile` in `aspen-node`).
pub const PROFILE_VERSION: u32 = 1;

/// The id of the profile defined in this module.
pub(crate) const PROFILE: ProfileId = ProfileId::new(PROFILE_VERSION);

/// The wasmtime version pinned in the workspace. Part of the cache key for compiled code.
pub const WASMTIME_VERSION: &str = "48.0.12";

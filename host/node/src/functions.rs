//! Uploaded components, and functions that run in the background.
//!
//! `check.rs` validates and compiles a component locally, `compile_ahead.rs` compiles it on every
//! replica before the entry is proposed, `components.rs` serves component metadata, `profile.rs`
//! switches a shard's profile, and `background.rs` runs functions outside apply. Out of scope:
//! admission control (`admission`), queries (`requests/query.rs`) and cross-shard calls
//! (`cross_shard`).

mod background;
mod check;
mod compile_ahead;
mod components;
mod profile;

pub use background::run_in_background;
pub use compile_ahead::{check_staged, compile, compile_everywhere};
pub use components::answer;
pub use profile::switch_profile;

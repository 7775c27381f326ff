//! The vocabulary of the lifecycle test: operator actions, kinds of state, and sequences.
//!
//! The simulator runs the sequences (`sim/lifecycle.rs`). This part needs no simulator, so the
//! first tier tests it, and checks that it covers every command. See `docs/internals/lifecycle.md`.

mod action;
mod coverage;
mod inventory;
mod sequence;

pub use action::{Action, StateKind};
pub use coverage::Coverage;
pub use inventory::{Covered, INVENTORY, Listed};
pub use sequence::{Sequence, Step};

//! Tools for function authors: project templates, builds, tests and typed client generation.
//!
//! Out of scope: argument parsing and output (the `aspen` crate).
//!
//! Modules in dependency order; each may import only earlier ones:
//! - `language`: the languages of functions and clients
//! - `build`, `scaffold`: new functions and their components
//! - `test_engine`: runs a component for the tests of its project
//! - `client_gen`: typed client generation

pub mod language;
pub mod build;
pub mod scaffold;
pub mod test_engine;
pub mod client_gen;

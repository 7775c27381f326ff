//! Tools for function authors: project templates, builds, tests and typed client generation.
//!
//! Out of scope: argument parsing and output (the `aspen` crate).
//!
//! Modules in dependency order; each may import only earlier ones:
//! - `language`: the languages of functions and clients
//! - `declarations`: routing directives in WIT
//! - `build`: the component of a project
//! - `sources`: detects changes to a project's source files
//! - `test_engine`: runs a component for the tests of its project
//! - `client_gen`: typed client generation
//! - `scaffold`: new projects

pub mod language;
pub mod declarations;
pub mod build;
pub mod sources;
pub mod test_engine;
pub mod client_gen;
pub mod scaffold;

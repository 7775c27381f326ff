//! Automated style checks: headers, line width, vocabulary, crate dependencies and module layering.
//!
//! Each rule is tested on small sources that violate it. Crates are discovered from the directory
//! tree, so new crates are checked automatically and none is exempt.
//!
//! Out of scope: anything that clippy checks (see the root `Cargo.toml`). Start reading at
//! `layers.rs`.

mod sources;

mod edges;
mod engine;
mod headers;
mod links;
mod sdk_reference;
mod targets;
mod weight;
mod vocabulary;
mod width;

mod syntax;

mod imports;
mod lifecycle;
mod modules;

mod cycles;
mod layers;

//! The catalog: checking and ordering its changes, and installing it on every shard.
//!
//! ```text
//! client          leader of shard 0                       leader of each other shard
//!   change ---->  checks it (submit.rs), and commits it
//!                 in one entry, as the next version
//!   wait ------>  asks each leader for that version --->  (or polls shard 0 by itself)
//!                 serves the update and the components <- fetches them (installer.rs)
//!          <----  lists the shards that lag (wait.rs)     compiles, and installs in one entry
//! ```
//!
//! Guarantees that a committed change reaches every shard without its client, including the shards
//! outside the current layout. Out of scope: applying the entries (`aspen_core::apply`), and
//! changes of tables, which a job makes in several versions (`jobs`). See `docs/design/catalog.md`.

mod context;
mod dependents;
mod installer;
mod plan;
mod reads;
mod restore;
mod submit;
mod wait;

pub use context::{CatalogContext, CheckError, Connector};
pub use dependents::Dependents;
pub use installer::Installer;
pub use plan::{check_key_scope, key_scope, plan_table, schemas_of};
pub use reads::{stored_components, tables};
pub use restore::{activate, restore_component, restored};
pub use submit::submit;
pub use wait::{await_catalog, await_layout};

//! An in-memory shard for testing functions.
//!
//! [`Harness::invoke`] runs the built component in the engine of `aspen test`, with the fuel,
//! memory limits and 32-bit arithmetic of a node. Use it to test exports:
//!
//! ```ignore
//! let mut shard = Harness::new();
//! assert_eq!(shard.invoke(Component::add, ("hits".into(), 2)), Ok(2));
//! assert!(shard.fuel() < Some(100_000));
//! ```
//!
//! [`Harness::call`] and [`Harness::run`] run a closure natively on the same keys. Use them to
//! prepare and inspect data, for fast unit tests, and for the fault simulation in [`faults`]. They
//! follow the rules for commits, versions, tags and sizes, and panic where a node would end the
//! call. They have no fuel or memory limit, and a `static` keeps its value between calls, whereas a
//! node resets the instance after each. `docs/reference/guest-differences.md` has the list.
//!
//! ```
//! use aspen_guest::{store, testing::Harness};
//!
//! let mut shard = Harness::new().with("{1}/name", "ada");
//! let greet =
//!     || store::get("{1}/name").ok_or("nobody").map(|name| store::put("{1}/greeted", name));
//! shard.call(greet).unwrap();
//! assert_eq!(shard.get("{1}/greeted"), Some(b"ada".to_vec()));
//! ```

pub use self::engine::{Export, Fault};
pub use self::harness::Harness;

mod engine;
pub mod faults;
mod harness;
pub(crate) mod host;
mod limits;
pub(crate) mod tables;
mod wire;
mod world;

//! Runs nodes on real sockets: bootstrapping, joining, development clusters, metrics and health.
//!
//! Out of scope: argument parsing and output (the `aspen` crate). The simulator has no sockets, so
//! it uses only [`discovery`] and [`health`].
//!
//! Modules in dependency order; each may import only earlier ones:
//! - `discovery`: how nodes that share a secret find each other and form one cluster
//! - `listen_config`, `server`, `member`, `dev`, `join`, `declared`: nodes in this process
//! - `metrics`: node metrics in Prometheus format
//! - `health`: the checks of a running cluster

// The simulator's runtime is a drop-in replacement for tokio.
#[cfg(madsim)]
extern crate madsim_tokio as tokio;

pub mod discovery;
#[cfg(not(madsim))]
pub mod listen_config;
#[cfg(not(madsim))]
pub mod server;
#[cfg(not(madsim))]
pub mod member;
#[cfg(not(madsim))]
pub mod dev;
#[cfg(not(madsim))]
pub mod join;
#[cfg(not(madsim))]
pub mod declared;
#[cfg(not(madsim))]
pub mod metrics;
pub mod health;

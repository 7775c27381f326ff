//! Tools for the data directory of a stopped node: integrity checks, entry replay and quorum-loss
//! recovery.

pub mod examination;
pub mod recovery;
pub mod replay;

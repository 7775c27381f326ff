//! Reads tables and plain keys for DataFusion, from one snapshot.
//!
//! Conditions and the keys of joins only narrow a scan. DataFusion checks each row again, so a scan
//! may return more rows than they select, but never fewer.

pub mod table;
mod conditions;
pub mod cache;
pub mod access;
mod keys;
pub mod exec;
pub mod lookups;

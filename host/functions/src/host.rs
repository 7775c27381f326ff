//! The host's side of a call: its data, its writes, and the functions that the guest calls.
//!
//! Guarantees that a failed call has exactly one of three distinct causes: a guest trap, an
//! exceeded limit or a host failure ([`call_stop::CallStop`]). Start reading at `host/imports.rs`,
//! which has the guest's entry points.

pub(crate) mod call_data;
pub(crate) mod call_stop;
pub(crate) mod declared_table;
mod growth;
pub(crate) mod imports;
mod overlay;
mod read_meter;
mod scan;
mod tables;
pub(crate) mod timer_call;

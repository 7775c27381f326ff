//! [`CallStop`]: the error type of host functions.
//!
//! Guarantees that guest faults and host failures remain distinguishable after passing through
//! wasmtime's type-erased errors. Guest traps use wasmtime's own type.

use std::fmt;

use aspen_core::function::GuestFault;
use aspen_core::view::HostError;
use aspen_tables::TableError;

/// Why a host function terminated the call.
#[derive(Debug)]
pub(crate) enum CallStop {
    /// The guest exceeded a limit.
    Guest(GuestFault),
    /// The guest caused [`GuestFault::KeyOrValueLength`]. The text names the key and the limit.
    Length(String),
    /// The guest caused [`GuestFault::Timer`]. The text gives the reason.
    Timer(String),
    /// A table operation failed.
    Table(TableError),
    /// The call must run on the other execution path.
    WrongPath,
    /// A failure local to this machine.
    Machine(HostError),
}

impl From<GuestFault> for CallStop {
    fn from(fault: GuestFault) -> CallStop {
        CallStop::Guest(fault)
    }
}

impl From<TableError> for CallStop {
    fn from(error: TableError) -> CallStop {
        CallStop::Table(error)
    }
}

impl From<HostError> for CallStop {
    fn from(fault: HostError) -> CallStop {
        CallStop::Machine(fault)
    }
}

impl fmt::Display for CallStop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CallStop::Guest(fault) => fault.fmt(f),
            CallStop::Length(cause) | CallStop::Timer(cause) => cause.fmt(f),
            CallStop::WrongPath => "the call needs another execution path".fmt(f),
            CallStop::Table(error) => error.fmt(f),
            CallStop::Machine(fault) => fault.fmt(f),
        }
    }
}

impl std::error::Error for CallStop {}

//! Messages on standard error.
//!
//! Guarantees that a closed standard error (`2>&1 | head`) loses the message, and does not end a
//! command that may be halfway through its changes. The standard library's `eprintln!` would panic,
//! so this module replaces it in the whole crate.

use std::fmt::Arguments;
use std::io::Write;

macro_rules! eprintln {
    ($($argument:tt)+) => {
        $crate::stderr::write_line(format_args!($($argument)+))
    };
}

/// Writes a line to standard error, if that is possible.
pub fn write_line(line: Arguments<'_>) {
    // There is no other place to report the failure.
    let _ = writeln!(std::io::stderr(), "{line}");
}

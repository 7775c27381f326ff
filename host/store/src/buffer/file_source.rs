//! [`FileSource`]: a read transaction on a state file, which may begin only when a read needs it.
//!
//! Beginning a transaction takes three system calls, which is more than most reads from memory.

use aspen_core::view::HostError;
use rusqlite::Connection;

/// Provides the state file to a view.
pub trait FileSource {
    /// Returns a connection with an open read transaction.
    fn connection(&self) -> Result<&Connection, HostError>;

    /// Returns true if the transaction began after a flush that the view did not expect.
    fn is_ahead(&self) -> bool {
        false
    }
}

/// A connection whose transaction is already open.
impl FileSource for Connection {
    fn connection(&self) -> Result<&Connection, HostError> {
        Ok(self)
    }
}

//! The gateway's limits that users can observe.
//!
//! Together, they bound the memory that one connection can hold.

use std::time::Duration;

/// Default maximum number of authenticated connections. Further logins fail with SQLSTATE 53300.
pub const CONNECTIONS_DEFAULT: usize = 1_000;

/// Maximum number of connections that have not logged in. A further one closes the oldest, so
/// stalled connections cannot keep others out.
pub const HANDSHAKES_MAX: usize = 1_024;

/// Time allowed for sending the startup message and the password.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of different tickets in use. Each has its own connection to every node.
pub const TICKETS_MAX: usize = 256;

/// Maximum size of a message. Arguments have at most 1 MiB, which their text may double or triple.
/// A larger statement or larger parameters fail with SQLSTATE 54000.
pub const MESSAGE_BYTES_MAX: usize = 4 << 20;

/// Maximum memory of a statement's parameters once they are decoded, and again of all their uses. A
/// short binary `numeric` can have hundreds of digits.
pub const PARAMETER_BYTES_MAX: usize = 16 << 20;

/// Time allowed for the rest of a message, once its first byte has arrived.
pub const MESSAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of tokens in a query. A list of the largest permitted length fits, with commas.
pub const TOKENS_MAX: usize = 150_000;

/// Maximum number of named prepared statements in a session. Drivers cache 100 to 512 by default.
pub const STATEMENTS_MAX: usize = 4_096;

/// Maximum total size of the messages that created a session's named prepared statements.
pub const STATEMENT_BYTES_MAX: usize = 1 << 20;

/// Maximum number of named portals in a transaction.
pub const PORTALS_MAX: usize = 64;

/// The total size of a transaction's parameters and unfetched rows at which it cannot open or run
/// another portal.
pub const PORTAL_BYTES_MAX: usize = 16 << 20;

/// Maximum number of savepoints in a transaction block. Some drivers set one per statement.
pub const SAVEPOINTS_MAX: usize = 10_000;

/// Maximum number of channels on which a session listens.
pub const CHANNELS_MAX: usize = 256;

/// How long the gateway uses a component's signatures before it checks for a new deployment.
pub const SIGNATURE_MAX_AGE: Duration = Duration::from_secs(1);

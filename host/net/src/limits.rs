//! The network limits that peers or modules share, or that users can observe.
//!
//! Wire limits are listed first. Both ends must agree on them, so changing one changes the
//! protocol. The remaining limits, including timeouts, are local to each process.

use std::time::Duration;

use aspen_core::limits::{
    BATCH_READERS_MAX, CHANGE_SET_BYTES_MAX, PREPARE_BYTES_MAX, RESULTS_BYTES_MAX,
    VALUES_BEFORE_BYTES_MAX,
};

// Wire limits.

/// Maximum size of a request frame, including the length field. A value is at most 1 MiB and a
/// batch of Raft entries a few MiB, so 8 MiB is ample. A longer frame closes the connection.
pub const FRAME_BYTES_MAX: usize = 8 << 20;

/// Frame header size: length (4), request id (8), kind (1).
pub const FRAME_HEADER_BYTES: usize = 13;

/// Maximum size of a request. A larger request fails with `TooLarge` before it is sent.
pub const BODY_BYTES_MAX: usize = FRAME_BYTES_MAX - FRAME_HEADER_BYTES;

/// Maximum size of a reply. Large enough for a batch of calls that all return the largest possible
/// result. A larger reply is reported to the caller as `Unanswered`.
pub const REPLY_BYTES_MAX: usize = (BATCH_READERS_MAX + 2) * RESULTS_BYTES_MAX;

/// Maximum size of a body on a connection's main stream. Larger bodies use the bulk stream, so that
/// they do not delay small ones. This much takes 13 ms at 10 Mbit/s.
pub const SMALL_BODY_BYTES_MAX: usize = 16 << 10;

/// Maximum frame size before a peer is admitted: a header and one purpose byte.
pub const HELLO_BYTES_MAX: usize = FRAME_HEADER_BYTES + 1;

/// Rejection reasons are truncated to this length, so that they fit in one packet.
pub const REASON_BYTES_MAX: usize = 256;

/// Maximum number of nodes listed in a ticket. This is enough to locate the cluster while keeping
/// the ticket short enough to paste.
pub const TICKET_NODES_MAX: usize = 16;

/// Maximum ticket length in characters. The largest valid ticket (16 nodes with 253-character
/// names, plus a secret and a relay) has about 11,600 characters.
pub const TICKET_BYTES_MAX: usize = 12 << 10;

/// Maximum length of a relay's URL, including its access token. Tickets carry the URL.
pub const RELAY_URL_BYTES_MAX: usize = 512;

/// Maximum size of a relay's CA certificate in DER format, enough for a 4,096-bit RSA key. Tickets
/// carry the certificate.
pub const RELAY_CA_BYTES_MAX: usize = 2 << 10;

// Per-process limits.

/// Maximum number of in-flight requests per stream, enforced at both ends. Additional requests wait
/// until a slot is free or their deadline expires.
pub const REQUESTS_IN_FLIGHT_MAX: usize = 4_096;

/// Maximum number of body bytes buffered per stream in each direction: unsent requests, requests
/// being handled, and unsent replies. Enough for five maximum-size requests. A reply that exceeds
/// this limit is buffered on its own.
pub const STREAM_BYTES_MAX: usize = 5 * FRAME_BYTES_MAX;

/// Number of bytes requested per stream read. A body is a slice of its read buffer and keeps that
/// buffer alive, so this also bounds the memory that small, long-lived bodies can pin:
/// `REQUESTS_IN_FLIGHT_MAX` * 16 KiB = 64 MiB per stream.
pub const READ_BYTES: usize = 16 << 10;

/// Maximum number of bytes that a peer may send before it is admitted. A hello frame needs 14
/// bytes.
pub const UNADMITTED_WINDOW_BYTES: u32 = 16 << 10;

/// Receive window of each stream: 2 MiB sustains 20 MB/s at a 100 ms round trip.
///
/// QUIC closes a connection if its stream has more than 1,024 gaps in the received data. With a
/// larger window, a burst of packet loss can create that many gaps (observed at 16 MiB). The worst
/// case is the loss of every other packet, with packets of at least 1,200 bytes.
pub const RECEIVE_WINDOW_BYTES: u32 = 2 << 20;
const _: () = assert!(RECEIVE_WINDOW_BYTES / 1_200 / 2 < 1_024);

/// Receive window of an admitted peer's connection. Neither of its two streams can exhaust it.
pub const CONNECTION_WINDOW_BYTES: u32 = 2 * RECEIVE_WINDOW_BYTES;

/// Maximum number of admitted connections from other nodes, three per node. They are counted
/// separately from client connections, so that clients cannot lock nodes out.
pub const NODE_CONNECTIONS_MAX: usize = 256;

/// Maximum number of in-flight requests per tenant across all of its connections to a node,
/// including pending watches. At the limit, the node stops reading from those connections. Because
/// each rejection is delayed by one second, this also limits the rate of rejected requests.
pub const TENANT_REQUESTS_MAX: usize = 2 * REQUESTS_IN_FLIGHT_MAX;

/// Maximum total size of a tenant's in-flight requests: one maximum-size frame. Rejected requests
/// are not charged to the tenant's budget, so this limit also caps how many bytes per second an
/// over-budget tenant can send to a node.
pub const TENANT_BYTES_MAX: usize = FRAME_BYTES_MAX;

/// Maximum number of admitted client connections, shared among tenants. Further connections are
/// closed as `Busy`.
pub const CLIENT_CONNECTIONS_MAX: usize = 1_024;

/// Minimum size of a bulk request. Clients and leaders wait longer for such a request, because on a
/// slow link a retry would only queue behind the first copy.
pub const BULK_BYTES_MIN: usize = 32 << 10;

/// Maximum request deadline. Longer deadlines are clamped.
pub const DEADLINE_MAX: Duration = Duration::from_secs(3_600);

/// Time allowed to connect and send the hello. The timeout is short because
/// retransmissions back off: if the peer has just started, a fresh attempt reaches it sooner than
/// an old attempt would.
pub const DIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// A connection is considered lost after this long without a packet, if it is between nodes or has
/// a request in flight. This is how a peer's crash is detected, even if the peer has restarted
/// (iroh's stateless reset key does not survive a restart).
pub const IDLE_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Upper bound on how long a request waits on a silent connection. Long round trips extend
/// `IDLE_TIMEOUT`, but a process that was paused measures the pause as a round trip.
pub const SILENCE_MAX: Duration = Duration::from_millis(4_500);

/// Interval between keep-alive packets on a connection that is between nodes or has a request in
/// flight, chosen so that three are sent within `IDLE_TIMEOUT`.
pub const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(400);

/// QUIC's idle timeout for a client's connection. The first unanswered keep-alive packet restarts
/// the timer, so a node frees the connection of a killed client within about 11 seconds.
pub const CLIENT_IDLE_TIMEOUT: Duration = Duration::from_secs(6);

const _: () = assert!(FRAME_BYTES_MAX <= u32::MAX as usize);
const _: () = assert!(BODY_BYTES_MAX <= REPLY_BYTES_MAX && BODY_BYTES_MAX <= STREAM_BYTES_MAX);
const _: () = assert!(PREPARE_BYTES_MAX + 4096 <= BODY_BYTES_MAX);
// The factor allows for the encoding, which can exceed the overhead that a change is counted with.
const _: () = assert!(2 * (CHANGE_SET_BYTES_MAX + VALUES_BEFORE_BYTES_MAX) <= REPLY_BYTES_MAX);
const _: () = assert!(STREAM_BYTES_MAX <= u32::MAX as usize, "semaphore permits must fit in a u32");
const _: () = assert!(HELLO_BYTES_MAX <= UNADMITTED_WINDOW_BYTES as usize);
const _: () = assert!(KEEP_ALIVE_INTERVAL.as_millis() * 3 < IDLE_TIMEOUT.as_millis());

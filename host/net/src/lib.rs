//! aspen-net: the transport for all node-to-node and client traffic.
//!
//! Guarantees that a request either reaches the peer that holds the given key or fails within its
//! deadline. Errors report whether the peer may have executed the request. Slow, oversized or
//! malformed frames from one peer do not affect others. Every queue and buffer has a limit in
//! [`limits`].
//!
//! Each combination of peer and purpose (Raft, snapshots, clients) has its own QUIC connection with
//! one framed, multiplexed stream, so bulk transfers do not delay heartbeats. Peers are admitted by
//! key, once per connection and before any request. A rejection includes the reason.
//!
//! Out of scope: message contents, retries and routing (`aspen-node` and `aspen-client`).
//!
//! Start reading at [`Transport`], which sends requests, and [`Handler`], which serves them.
//!
//! Modules in dependency order; each may import only earlier ones:
//! - `limits`: protocol and per-process size limits and timeouts
//! - `backoff`: exponential backoff between retries
//! - `pool`: a slot pool with per-tenant shares
//! - `address`, `peer`, `secret`, `ticket`: peer identities and addresses, and the cluster
//!   connection string
//! - `frame`, `error`, `transport`: types shared by all transports, including the simulator's
//! - `quic`: the transport on real sockets, [`IrohTransport`]

pub mod limits;

mod backoff;
mod pool;

mod address;
mod peer;
mod secret;
mod ticket;

mod frame;

mod error;
mod transport;

#[cfg_attr(madsim, path = "no_sockets.rs")]
mod quic;

pub use address::{Address, AddressError, HostName};
pub use backoff::Backoff;
pub use error::{Cause, NetError, NoReplyCause};
pub use frame::{Frame, FrameDecoder, FrameError, FrameKind, encode_frames};
pub use peer::{PeerAddr, PeerId, PeerParseError};
pub use pool::{PoolSlot, SharedPool};
#[cfg(not(madsim))]
pub use quic::CloseCode;
pub use quic::{IrohConfig, IrohTransport};
pub use secret::Secret;
pub use ticket::{Ticket, TicketError};
pub use transport::{BoxFuture, Handler, Origin, Purpose, Transport};

//! aspen-net: the transport for all node-to-node and client traffic.
//!
//! Guarantees that a request either reaches the peer that holds the given key or fails once it
//! stops making progress. Errors report whether the peer may have executed the request. Slow,
//! oversized or malformed frames from one peer do not affect others. Every queue and buffer has a
//! limit; the shared ones are in [`limits`].
//!
//! Each combination of peer and [`Purpose`] has its own QUIC connection, so data does not delay
//! heartbeats. Within a connection, large and small frames use separate streams. Peers are admitted
//! by key, once per connection and before any request. A rejection includes the reason.
//!
//! Out of scope: message contents, retries and routing (`aspen-node` and `aspen-client`).
//!
//! Start reading at [`Transport`], which sends requests, and [`Handler`], which serves them.
//!
//! Modules in dependency order; each may import only earlier ones:
//! - `limits`: protocol and per-process size limits and timeouts
//! - `backoff`: exponential backoff between retries
//! - `pool`: a slot pool with per-tenant shares
//! - `address`, `peer`, `relay`, `secret`, `ticket`: peer identities and addresses, and the cluster
//!   connection string
//! - `frame`, `error`, `transport`: types shared by all transports, including the simulator's
//! - `quic`: the transport on real sockets, [`IrohTransport`]

pub mod limits;

mod backoff;
mod pool;

mod address;
mod peer;
mod relay;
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
pub use quic::{CloseCode, CongestionControl};
pub use quic::{IrohConfig, IrohTransport};
pub use relay::{Relay, RelayError};
pub use secret::Secret;
pub use ticket::{Ticket, TicketError};
pub use transport::{BoxFuture, Handler, NetworkPath, Origin, Purpose, Transport};

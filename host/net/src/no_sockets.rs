//! A stub that replaces the socket transport in the simulator, which has no sockets.
//!
//! Guarantees that it is never instantiated: binding fails, so no other method is called. The stub
//! allows the client to compile unchanged for the simulator, without iroh. This type omits `serve`,
//! which only servers call. The real transport is in `quic.rs`.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use snafu::IntoError;

use crate::{
    BoxFuture, Cause, NetError, PeerAddr, Purpose, Relay, Secret, Transport, error::BindSnafu,
};

/// The identity and the address of a socket.
#[derive(Clone, Debug)]
pub struct IrohConfig {
    pub secret: Secret,
    /// Address of the UDP socket.
    pub bind: SocketAddr,
}

/// A transport that cannot be instantiated.
#[derive(Debug)]
pub enum IrohTransport {}

impl IrohTransport {
    /// Fails: there are no sockets in the simulation.
    pub async fn bind_client_with_relay(
        config: IrohConfig,
        _relay: Option<Relay>,
    ) -> Result<Arc<Self>, NetError> {
        let none: Cause = Arc::new(io::Error::from(io::ErrorKind::Unsupported));
        Err(BindSnafu { addr: config.bind }.into_error(none))
    }

    /// Never called.
    pub fn relay(&self) -> Option<&Relay> {
        match *self {}
    }

    /// Never called.
    pub async fn close_for_exit(&self) {
        match *self {}
    }

    /// Never called.
    pub async fn close(&self) {
        match *self {}
    }
}

impl Transport for IrohTransport {
    fn local(&self) -> PeerAddr {
        match *self {}
    }

    fn request(
        &self,
        _to: &PeerAddr,
        _purpose: Purpose,
        _body: Bytes,
        _deadline: Duration,
    ) -> BoxFuture<Result<Bytes, NetError>> {
        match *self {}
    }
}

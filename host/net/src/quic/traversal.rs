//! NAT traversal through a relay, which is disabled unless a relay is configured.
//!
//! A connection starts on the relay, and iroh moves it to a direct path if hole punching succeeds.
//! A relay serves one connection per key, but all holders of a ticket share a key. A client with a
//! relay therefore connects with a fresh key, and starts each stream with a *delegation*:
//!
//! ```text
//! | ticket's public key, 32 bytes | its signature of the fresh key, 64 bytes | hello frame ...
//! ```
//!
//! Guarantees that a delegation is useless without the fresh secret key, that it opens only client
//! connections, and that no server other than the configured relay is contacted.

use std::sync::Arc;

use iroh::{
    Endpoint, EndpointAddr, NetReportConfig, RelayConfig, RelayMode, RelayUrl, Watcher,
    endpoint::{Builder, Connection, RecvStream},
    tls::CaTlsConfig,
};

use super::close::{CloseCode, ConnectionEnd};
use crate::error::Cause;
use crate::peer::PeerId;
use crate::relay::Relay;
use crate::secret::Secret;
use crate::transport::Purpose;

/// The client protocol, preceded by a delegation.
pub(super) const DELEGATED_ALPN: &[u8] = b"aspen/delegated-client/1";

/// The relay settings of one endpoint.
#[derive(Default)]
pub(super) struct Traversal {
    pub relay: Option<Relay>,
    /// Empty if the endpoint uses its own key.
    pub delegation: Vec<u8>,
}

impl Traversal {
    /// Returns the settings of a client. If there is a relay, replaces `secret` with a fresh key.
    pub fn of_client(secret: &mut Secret, relay: Option<Relay>) -> Traversal {
        if relay.is_none() {
            return Traversal::default();
        }
        let principal = std::mem::replace(secret, Secret::generate());
        let signature = principal.sign(&signed_message(secret.public()));
        Traversal { relay, delegation: [&principal.public().as_bytes()[..], &signature].concat() }
    }

    /// Enables the relay, if there is one.
    pub fn configure(&self, builder: Builder) -> Result<Builder, Cause> {
        let Some(Relay { url, token, ca }) = self.relay.clone() else { return Ok(builder) };
        let url = url.parse::<RelayUrl>().map_err(|error| Arc::new(error) as Cause)?;
        let mut config = RelayConfig::from(url);
        config.auth_token = token;
        // Without HTTPS probes, iroh never selects the relay on a network that blocks UDP.
        let mut probes = NetReportConfig::minimal();
        probes.https_probes = true;
        let roots = ca.map(|der| CaTlsConfig::custom_roots([der.into()])).unwrap_or_default();
        let mode = RelayMode::Custom(config.into());
        Ok(builder.relay_mode(mode).net_report_config(probes).ca_tls_config(roots))
    }

    /// Adds the relay to a peer's addresses.
    pub fn with_relay(&self, addr: EndpointAddr) -> EndpointAddr {
        let url = self.relay.iter().filter_map(|relay| relay.url.parse().ok());
        url.fold(addr, EndpointAddr::with_relay_url)
    }

    /// Returns the protocol to request in the handshake.
    pub fn alpn(&self, purpose: Purpose) -> &'static [u8] {
        if self.delegation.is_empty() { purpose.alpn() } else { DELEGATED_ALPN }
    }

    /// Describes the failure if the endpoint has a relay but is not connected to it.
    pub fn error(&self, endpoint: &Endpoint) -> Option<String> {
        let relay = self.relay.as_ref()?;
        if endpoint.home_relay_status().get().iter().any(|status| status.is_connected()) {
            return None;
        }
        Some(format!(
            "cannot connect to relay {relay}: check that it is running, that the token is correct, \
             and that its certificate is trusted (--relay-ca)"
        ))
    }
}

/// Returns the protocol of a connection's frames.
pub(super) fn protocol(connection: &Connection) -> &[u8] {
    if connection.alpn() == DELEGATED_ALPN { Purpose::Client.alpn() } else { connection.alpn() }
}

/// Reads a delegation to the key `delegate`, and returns the key that signed it.
pub(super) async fn read_delegation(
    stream: &mut RecvStream,
    delegate: PeerId,
) -> Result<PeerId, ConnectionEnd> {
    let mut key = [0; 32];
    let mut signature = [0; 64];
    stream.read_exact(&mut key).await.map_err(|_| ConnectionEnd::Lost)?;
    stream.read_exact(&mut signature).await.map_err(|_| ConnectionEnd::Lost)?;
    let principal = PeerId::from_bytes(key);
    if principal.has_signed(&signed_message(delegate), &signature) {
        Ok(principal)
    } else {
        Err(CloseCode::Refused.because("the delegation has an invalid signature"))
    }
}

fn signed_message(delegate: PeerId) -> Vec<u8> {
    [DELEGATED_ALPN, delegate.as_bytes()].concat()
}

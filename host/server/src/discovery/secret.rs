//! The secret that the nodes of a deployment share, and the keys that are derived from it.
//!
//! Guarantees that each name has its own key, so a stale DNS record cannot make one node respond
//! for another. Keys are derived with BLAKE3's key derivation mode (BLAKE3 specification, section
//! 6.2). The context strings are a format: changing one invalidates tickets.

use aspen_net::{Address, PeerAddr, Secret, Ticket, TicketError};
use snafu::{OptionExt, Snafu, ensure};

/// Minimum length of a secret. Public keys are derived from it without key stretching, so anyone
/// who has a ticket can test guesses offline.
const SECRET_BYTES_MIN: usize = 32;

/// The secret of a deployment. `Debug` does not show it.
#[derive(Clone, Debug)]
pub struct ClusterSecret(Secret);

/// The names or the secret of a deployment are invalid.
#[derive(Debug, Snafu)]
#[snafu(visibility(pub(super)))]
pub enum DeploymentError {
    #[snafu(display(
        "the secret is {bytes} bytes; the minimum is {SECRET_BYTES_MIN}: generate one with `aspen \
         auth new-key FILE`"
    ))]
    ShortSecret { bytes: usize },
    #[snafu(display("port {port} is not between 1 and 65534; discovery uses the next port"))]
    Port { port: u16 },
    #[snafu(display("--peers lists {name} twice"))]
    RepeatedName { name: Address },
    /// There are no names, or too many.
    #[snafu(display("invalid --peers: {source}"), context(false))]
    Names { source: TicketError },
}

impl ClusterSecret {
    /// Reads the contents of a secret file. Surrounding whitespace is ignored.
    ///
    /// # Errors
    /// Fails if fewer than 32 bytes remain.
    pub fn new(contents: &[u8]) -> Result<ClusterSecret, DeploymentError> {
        let text = contents.trim_ascii();
        ensure!(text.len() >= SECRET_BYTES_MIN, ShortSecretSnafu { bytes: text.len() });
        Ok(ClusterSecret(Secret::from_bytes(blake3::derive_key("aspen cluster secret 1", text))))
    }

    /// Returns the key with which nodes and probes connect. Every node that has this secret gives
    /// it full access.
    pub fn admin_key(&self) -> Secret {
        self.derive("aspen admin key 1", "")
    }

    /// Returns the key of the cluster's first ticket. Unlike [`Self::admin_key`], it is subject to
    /// the access list.
    pub fn root_key(&self) -> Secret {
        self.derive("aspen root key 1", "")
    }

    /// Returns the key of a node's discovery endpoint.
    pub fn discovery_key(&self, name: Address) -> Secret {
        self.derive("aspen discovery key 1", &name.to_string())
    }

    /// Returns the key and the address of a node's discovery endpoint.
    ///
    /// # Errors
    /// Fails if the name's port is 0 or 65535.
    pub fn endpoint(&self, name: Address) -> Result<PeerAddr, DeploymentError> {
        let port = discovery_port(name.port())?;
        let addr = match name {
            Address::Ip(socket) => Address::Ip((socket.ip(), port).into()),
            Address::Name(host, _) => Address::Name(host, port),
        };
        Ok(PeerAddr { id: self.discovery_key(name).public(), addr })
    }

    /// Returns a ticket for whichever cluster the nodes with these names belong to.
    ///
    /// # Errors
    /// Fails if a port is invalid, or if there are not 1 to 16 names.
    pub fn ticket(
        &self,
        names: &[Address],
        key: Option<Secret>,
    ) -> Result<Ticket, DeploymentError> {
        let mut endpoints = vec![];
        for name in names {
            endpoints.push(self.endpoint(*name)?);
        }
        Ok(Ticket::new(Ticket::ANY_CLUSTER, endpoints, key)?)
    }

    fn derive(&self, context: &str, subject: &str) -> Secret {
        let material = [&self.0.to_bytes(), subject.as_bytes()].concat();
        Secret::from_bytes(blake3::derive_key(context, &material))
    }
}

/// Returns the port of the discovery endpoint of a node that uses `port`.
///
/// # Errors
/// Fails if `port` is 0 or 65535.
pub fn discovery_port(port: u16) -> Result<u16, DeploymentError> {
    port.checked_add(1).filter(|_| port != 0).context(PortSnafu { port })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_needs_32_bytes_apart_from_whitespace() {
        let key = |text: String| ClusterSecret::new(text.as_bytes()).map(|it| it.admin_key()).ok();
        assert_eq!(key("a".repeat(31) + "\n"), None);
        assert!(key("a".repeat(32)).is_some());
        assert_eq!(key("a".repeat(32) + "\n"), key("a".repeat(32)));
        assert_ne!(key("a".repeat(33)), key("a".repeat(32)));
    }

    #[test]
    fn each_name_has_its_own_key_on_the_next_port() {
        let secret = ClusterSecret::new(&[b'a'; 32]).unwrap();
        let endpoint = |name: &str| secret.endpoint(name.parse().unwrap());
        assert_eq!(endpoint("a:4001").unwrap().addr.to_string(), "a:4002");
        assert_ne!(endpoint("a:4001").unwrap().id, endpoint("b:4001").unwrap().id);
        assert!(endpoint("a:65534").is_ok());
        assert!(endpoint("a:65535").is_err());
        assert!(endpoint("a:0").is_err());
    }
}

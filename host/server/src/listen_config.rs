//! Where a node listens, and where others reach it: `--listen`, `--advertise` and `--relay`.
//!
//! Guarantees that each given option is honored or rejected, that omitted options keep their
//! previous values, and that a new node never gets an address that peers cannot connect to.
//! Out of scope: notifying other nodes (`member.rs`).

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::time::Duration;

use aspen_net::{Address, CongestionControl, HostName, Relay};
use aspen_node::{Identity, NodeOptions};

/// The range from which a node picks a port if none is configured. A node keeps its port across
/// restarts, so the range lies below the ephemeral ports (from 32768 on Linux, from 49152 in RFC
/// 6335), which the kernel could assign to another socket while the node is down.
const NODE_PORTS: Range<u16> = 20_000..30_000;

/// The interval at which the first candidate port advances by one. The candidate wraps around to
/// the start of the range after 500 s.
const PORT_STEP: Duration = Duration::from_millis(50);

/// Returns the ports to try for a new node. `now` is the time since the Unix epoch.
///
/// The first candidate changes over time, so that a new node does not take the port of a recently
/// created node that is restarting.
pub fn candidate_ports(now: Duration) -> impl Iterator<Item = u16> {
    let first = now.as_millis() / PORT_STEP.as_millis() % NODE_PORTS.len() as u128;
    NODE_PORTS.cycle().skip(first as usize).take(NODE_PORTS.len())
}

/// The addresses and other startup settings that the user chose for a node.
#[derive(Clone, Debug, Default)]
pub struct ListenConfig {
    /// The socket address. Port 0 picks a free port and reuses it on later starts.
    pub listen: Option<SocketAddr>,
    /// The advertised address; port 0 means the socket's port.
    pub advertise: Option<Address>,
    pub relay: RelayChoice,
    /// Applies to this run only.
    pub congestion: CongestionControl,
    pub options: NodeOptions,
}

/// The relay that the user chose for a node.
#[derive(Clone, Debug, Default)]
pub enum RelayChoice {
    /// The node's previous relay. A joining node uses the relay of its ticket.
    #[default]
    Unchanged,
    Disabled,
    Use(Relay),
}

/// The addresses selected for a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeAddresses {
    /// Address of the socket.
    pub bind: SocketAddr,
    /// The advertised address, or `None` to use the socket address.
    pub advertise: Option<Address>,
}

impl<T: Into<SocketAddr>> From<T> for ListenConfig {
    fn from(listen: T) -> Self {
        Self { listen: Some(listen.into()), ..Self::default() }
    }
}

/// Reads the value of `--advertise`: an IP address or a host name, with or without a port.
pub fn advertised(text: &str) -> Result<Address, String> {
    let bracketed = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let address = match bracketed.unwrap_or(text).parse::<IpAddr>() {
        Ok(ip) => Address::Ip((ip, 0).into()),
        Err(_) => match HostName::new(text) {
            Some(name) => Address::Name(name, 0),
            None => text.parse::<Address>().map_err(|error| error.to_string())?,
        },
    };
    if address.socket().is_some_and(|addr| addr.ip().is_unspecified()) {
        Err(format!("{text} is a wildcard address and cannot be advertised"))
    } else {
        Ok(address)
    }
}

impl ListenConfig {
    /// Chooses a node's relay, given its existing identity, if any.
    pub fn choose_relay(&self, known: Option<&Identity>) -> Option<Relay> {
        match &self.relay {
            RelayChoice::Unchanged => known?.relay.clone(),
            RelayChoice::Disabled => None,
            RelayChoice::Use(relay) => Some(relay.clone()),
        }
    }

    /// Chooses a node's addresses, given its existing identity, if any.
    pub fn choose(&self, known: Option<&Identity>) -> Result<NodeAddresses, String> {
        let had = known.and_then(|known| known.listen.or(known.address.addr.socket()));
        let has_relay = self.choose_relay(known).is_some();
        let gains_relay = has_relay && known.is_some_and(|it| it.relay.is_none());
        let bind = match (self.listen, had) {
            // Any port is acceptable, so keep the current one.
            (Some(listen), Some(had)) if listen.port() == 0 && listen.ip() == had.ip() => had,
            (Some(listen), _) => listen,
            (None, None) if has_relay => {
                (Ipv4Addr::UNSPECIFIED, self.advertise.map_or(0, |it| it.port())).into()
            }
            // A loopback socket cannot punch holes. Restored nodes start with one.
            (None, Some(had)) if gains_relay && had.ip().is_loopback() => {
                (Ipv4Addr::UNSPECIFIED, had.port()).into()
            }
            (None, had) => had.unwrap_or((Ipv4Addr::LOCALHOST, 0).into()),
        };
        let had_advertised = known.filter(|it| it.listen.is_some()).map(|it| it.address.addr);
        let advertise = self.advertise.or(had_advertised);
        if bind.ip().is_unspecified() && advertise.is_none() && !has_relay {
            return Err(format!(
                "--listen {bind} is a wildcard address: use --advertise to specify this machine's \
                 host name or IP address"
            ));
        }
        Ok(NodeAddresses { bind, advertise })
    }
}

impl NodeAddresses {
    /// Returns the address at which others reach the node, once its socket is bound at `bound`.
    pub fn address(&self, bound: Address) -> Address {
        match self.advertise {
            None => bound,
            Some(Address::Ip(addr)) if addr.port() == 0 => {
                Address::Ip((addr.ip(), bound.port()).into())
            }
            Some(Address::Name(name, 0)) => Address::Name(name, bound.port()),
            Some(address) => address,
        }
    }
}

#[cfg(test)]
mod tests {
    use aspen_core::ids::NodeId;
    use aspen_net::{PeerAddr, PeerId};

    use super::*;

    fn listen_config(listen: &str, advertise: &str) -> ListenConfig {
        ListenConfig {
            listen: listen.parse().ok(),
            advertise: advertised(advertise).ok(),
            ..ListenConfig::default()
        }
    }

    /// Checks the socket and advertised addresses chosen for a node whose previous addresses were
    /// `before`.
    fn check(before: Option<(&str, &str)>, choice: ListenConfig, expect: Result<(&str, &str), ()>) {
        let known = before.map(|(address, listen)| {
            let address =
                PeerAddr { id: PeerId::from_bytes([7; 32]), addr: address.parse().unwrap() };
            let identity = Identity::new(1, NodeId::new(1), 1, address);
            Identity { listen: listen.parse().ok(), ..identity }
        });
        let chosen = choice.choose(known.as_ref()).map_err(|_| ());
        let chosen = chosen.map(|it| (it.bind.to_string(), it.address(it.bind.into()).to_string()));
        let expect = expect.map(|(bind, address)| (bind.to_string(), address.to_string()));
        assert_eq!(chosen, expect, "{before:?} {choice:?}");
    }

    #[test]
    fn a_new_node_gets_an_address_that_can_be_dialled() {
        check(None, listen_config("", ""), Ok(("127.0.0.1:0", "127.0.0.1:0")));
        check(None, listen_config("10.0.0.1:4001", ""), Ok(("10.0.0.1:4001", "10.0.0.1:4001")));
        check(None, listen_config("0.0.0.0:4001", ""), Err(()));
        check(None, listen_config("[::]:4001", ""), Err(()));
        check(None, listen_config("0.0.0.0:4001", "0.0.0.0"), Err(()));
        check(
            None,
            listen_config("0.0.0.0:4001", "n1.example"),
            Ok(("0.0.0.0:4001", "n1.example:4001")),
        );
        check(
            None,
            listen_config("0.0.0.0:4001", "10.0.0.1:5"),
            Ok(("0.0.0.0:4001", "10.0.0.1:5")),
        );
        check(None, listen_config("[::]:4001", "fd00::1"), Ok(("[::]:4001", "[fd00::1]:4001")));
    }

    #[test]
    fn node_with_a_relay_listens_on_all_interfaces_by_default() {
        let relayed = |listen, advertise| ListenConfig {
            relay: RelayChoice::Use("https://relay.example".parse().unwrap()),
            ..listen_config(listen, advertise)
        };
        check(None, relayed("", "n1:4001"), Ok(("0.0.0.0:4001", "n1:4001")));
        let local = "127.0.0.1:4001";
        check(Some((local, "")), relayed("", ""), Ok(("0.0.0.0:4001", "0.0.0.0:4001")));
        check(Some((local, "")), relayed(local, ""), Ok((local, local)));
    }

    #[test]
    fn node_keeps_settings_that_are_not_overridden() {
        let plain = Some(("127.0.0.1:4001", ""));
        check(plain, listen_config("", ""), Ok(("127.0.0.1:4001", "127.0.0.1:4001")));
        check(plain, listen_config("127.0.0.1:0", ""), Ok(("127.0.0.1:4001", "127.0.0.1:4001")));
        check(plain, listen_config("127.0.0.1:4002", ""), Ok(("127.0.0.1:4002", "127.0.0.1:4002")));
        check(plain, listen_config("0.0.0.0:4001", ""), Err(()));
        check(plain, listen_config("", "n1"), Ok(("127.0.0.1:4001", "n1:4001")));
        check(plain, listen_config("[::]:7", "[fd00::1]"), Ok(("[::]:7", "[fd00::1]:7")));
        let named = Some(("n1:5", "0.0.0.0:4001"));
        check(named, listen_config("", ""), Ok(("0.0.0.0:4001", "n1:5")));
        check(named, listen_config("0.0.0.0:4002", ""), Ok(("0.0.0.0:4002", "n1:5")));
        check(named, listen_config("", "n2:6"), Ok(("0.0.0.0:4001", "n2:6")));
    }
}

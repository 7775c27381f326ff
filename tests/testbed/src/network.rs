//! An emulated wide-area network for real processes: delay, bandwidth, loss, partitions and NAT.
//!
//! ```text
//! host 0, 198.18.0.1 ── TUN ──┐
//!                           router (a thread in this process)
//! gateway, 198.18.0.2 ─ TUN ──┘
//!    └─ veth ─ host 1, 10.0.1.2
//! ```
//!
//! Each host and gateway is a network namespace. nftables provides NAT. The router provides the
//! rest, because many kernels lack netem.
//!
//! Guarantees that the machine's own network is unchanged, and that no packet leaves the testbed.
//! Requires Linux, root, iproute2 and nftables. Out of scope: IPv6.

use std::ffi::OsStr;
use std::io;
use std::net::Ipv4Addr;
use std::process::Command;
use std::time::Duration;

use crate::namespace::{DEVICE, Namespace};
use crate::router::{self, PacketFaults, Router};

/// The way a host is connected to the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Uplink {
    /// A public address.
    Public,
    /// A NAT that preserves ports and admits only replies. Hole punching works.
    Nat,
    /// A NAT that picks a random port for each destination. Hole punching fails.
    SymmetricNat,
}

/// A network of hosts, numbered from 0. Links start without delay or loss, at 200 Mbit/s.
#[derive(Debug)]
pub struct Network {
    hosts: Vec<Host>,
    router: Router,
}

#[derive(Debug)]
struct Host {
    /// The namespace with the public address.
    edge: Namespace,
    /// The namespace behind the NAT, if there is one.
    private: Option<Namespace>,
}

impl Network {
    /// Creates one host for each uplink.
    ///
    /// # Errors
    /// The kind is `Unsupported` if this machine lacks root, TUN devices, `ip` or `nft`.
    pub fn new(uplinks: &[Uplink]) -> io::Result<Network> {
        check_support().map_err(|error| {
            let needs = "network emulation needs Linux, root, iproute2 and nftables (`make setup`)";
            io::Error::new(io::ErrorKind::Unsupported, format!("{needs}: {error}"))
        })?;
        let mut hosts = vec![];
        let mut devices = vec![];
        for (host, uplink) in uplinks.iter().enumerate() {
            let edge = Namespace::new()?;
            devices.push(edge.open_tun()?);
            edge.ip(&format!("address add {}/24 dev {DEVICE}", router::address(host)))?;
            // A long queue keeps a busy router from adding loss of its own.
            edge.ip(&format!("link set {DEVICE} txqueuelen 20000 up"))?;
            edge.ip(&format!("route add default dev {DEVICE}"))?;
            edge.nft("add table ip wan")?;
            let private = match uplink {
                Uplink::Public => None,
                Uplink::Nat => Some(behind_nat(&edge, host, "")?),
                Uplink::SymmetricNat => Some(behind_nat(&edge, host, "fully-random")?),
            };
            hosts.push(Host { edge, private });
        }
        Ok(Network { hosts, router: Router::start(devices) })
    }

    /// Returns the address of the host's interface, which is private behind a NAT.
    pub fn address(&self, host: usize) -> Ipv4Addr {
        match self.hosts[host].private {
            Some(_) => Ipv4Addr::new(10, 0, host as u8, 2),
            None => router::address(host),
        }
    }

    /// Returns a command that runs on the host.
    pub fn command(&self, host: usize, program: impl AsRef<OsStr>) -> Command {
        self.namespace(host).command(program)
    }

    /// Runs `work` in a new thread on the host. Threads that it starts are on the host too.
    pub fn run<T: Send>(&self, host: usize, work: impl FnOnce() -> T + Send) -> io::Result<T> {
        self.namespace(host).run(work)
    }

    /// Sets the round-trip time between each pair of hosts.
    pub fn set_round_trips(&self, between: impl Fn(usize, usize) -> Duration) {
        self.router.configure(|from, to, link| {
            link.delay = between(from.min(to), from.max(to)) / 2;
        });
    }

    /// Sets the bandwidth of each direction of each link, in bits per second.
    pub fn set_bandwidth(&self, bits_per_second: u64) {
        self.router.configure(|_, _, link| link.bits_per_second = bits_per_second);
    }

    /// Drops this percentage of the packets in each direction of each link, at random.
    pub fn set_loss(&self, percent: u32) {
        self.set_faults(PacketFaults { lost: percent, ..PacketFaults::default() });
    }

    /// Sets the random faults of each direction of each link.
    pub fn set_faults(&self, faults: PacketFaults) {
        self.router.configure(|_, _, link| link.faults = faults);
    }

    /// Drops all packets from one host to another if `is_cut`. Replaces the previous partition.
    pub fn partition(&self, is_cut: impl Fn(usize, usize) -> bool) {
        self.router.configure(|from, to, link| link.is_cut = is_cut(from, to));
    }

    /// Returns the number of packets that partitions and random loss have dropped.
    pub fn packets_dropped(&self) -> u64 {
        self.router.packets_dropped()
    }

    /// Silently drops IP packets that are longer than `bytes`.
    pub fn set_mtu(&self, bytes: usize) {
        self.router.configure(|_, _, link| link.mtu = bytes);
    }

    /// Returns the bytes of the IP packets that one host has sent to another.
    pub fn bytes_sent(&self, from: usize, to: usize) -> u64 {
        self.router.bytes_sent(from, to)
    }

    /// Returns the IPv4 addresses outside the testbed to which hosts have sent packets.
    pub fn foreign_destinations(&self) -> Vec<Ipv4Addr> {
        self.router.foreign_destinations()
    }

    fn namespace(&self, host: usize) -> &Namespace {
        let Host { edge, private } = &self.hosts[host];
        private.as_ref().unwrap_or(edge)
    }
}

fn check_support() -> io::Result<()> {
    let namespace = Namespace::new()?;
    namespace.open_tun()?;
    namespace.nft("add table ip wan")
}

/// Creates a namespace that reaches the network through a NAT on `gateway`.
fn behind_nat(gateway: &Namespace, host: usize, flags: &str) -> io::Result<Namespace> {
    let private = Namespace::new()?;
    gateway.ip(&format!("link add name lan0 type veth peer name eth0 netns {}", private.path()))?;
    gateway.ip(&format!("address add 10.0.{host}.1/24 dev lan0"))?;
    gateway.ip("link set lan0 up")?;
    private.ip(&format!("address add 10.0.{host}.2/24 dev eth0"))?;
    private.ip("link set eth0 up")?;
    private.ip(&format!("route add default via 10.0.{host}.1"))?;
    gateway.run(|| std::fs::write("/proc/sys/net/ipv4/ip_forward", "1"))??;
    // Without the input filter, an unsolicited packet creates a conntrack entry that occupies the
    // port, and the NAT then maps the host's own packet to another one.
    gateway.nft(&format!(
        "add chain ip wan outbound {{ type nat hook postrouting priority srcnat; }}
         add rule ip wan outbound oifname {DEVICE} masquerade {flags}
         add chain ip wan inbound {{ type filter hook input priority filter; policy drop; }}"
    ))?;
    Ok(private)
}

//! A network namespace for each node, from which only the relay is reachable.
//!
//! ```text
//! this namespace                          node N's
//! relay on 198.18.X.253   veth ════ veth  198.18.X.(4N+2), a route to .253 and none elsewhere
//! ```
//!
//! Namespaces are needed because iroh advertises its socket address and connects directly when it
//! can. On loopback a direct connection always works, so a relay would see only the first packets.
//! Guarantees cleanup on drop. Requires root and iproute2, and returns an error without them.

use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

/// The namespaces of one cluster.
pub struct Namespaces {
    names: Vec<String>,
    /// A subnet of 198.18.0.0/15, which is reserved for network testing.
    net: [u8; 3],
}

impl Namespaces {
    /// Creates `count` namespaces, or explains why it cannot.
    pub fn make(count: usize) -> Result<Namespaces, String> {
        // Without cargo-nextest, both network tests run in one process.
        static MADE: AtomicU32 = AtomicU32::new(0);
        let id = 2 * std::process::id() + MADE.fetch_add(1, Ordering::Relaxed);
        let [_, _, high, low] = id.to_be_bytes();
        let mut made = Namespaces { names: vec![], net: [198, 18 + high % 2, low] };
        for node in 0..count {
            made.add(id, node)?;
        }
        Ok(made)
    }

    fn add(&mut self, id: u32, node: usize) -> Result<(), String> {
        let (name, host, guest) =
            (format!("aspen-{id}-{node}"), format!("asp{id}h{node}"), format!("asp{id}g{node}"));
        ip(&format!("netns add {name}"))?;
        self.names.push(name.clone());
        let (near, far, relay) =
            (self.address(4 * node as u8 + 1), self.socket(node), self.relay());
        ip(&format!("link add {host} type veth peer name {guest} netns {name}"))?;
        ip(&format!("address add {near}/30 dev {host}"))?;
        if node == 0 {
            ip(&format!("address add {relay}/32 dev {host}"))?;
        }
        ip(&format!("link set {host} up"))?;
        ip(&format!("-n {name} address add {far}/30 dev {guest}"))?;
        ip(&format!("-n {name} link set lo up"))?;
        ip(&format!("-n {name} link set {guest} up"))?;
        ip(&format!("-n {name} route add {relay}/32 via {near}"))
    }

    /// The name of a node's namespace.
    pub fn name(&self, node: usize) -> &str {
        &self.names[node]
    }

    /// The address that a node has in its namespace.
    pub fn socket(&self, node: usize) -> Ipv4Addr {
        self.address(4 * node as u8 + 2)
    }

    /// The only address that is reachable from all nodes.
    pub fn relay(&self) -> Ipv4Addr {
        self.address(253)
    }

    fn address(&self, host: u8) -> Ipv4Addr {
        let [a, b, c] = self.net;
        Ipv4Addr::new(a, b, c, host)
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        for name in &self.names {
            // This also deletes the veth link. A leftover namespace is harmless.
            let _ = ip(&format!("netns delete {name}"));
        }
    }
}

fn ip(words: &str) -> Result<(), String> {
    match Command::new("ip").args(words.split(' ')).output() {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => {
            let errors = String::from_utf8_lossy(&output.stderr);
            Err(format!("cannot make network namespaces, which needs root: {}", errors.trim()))
        }
        Err(error) => Err(format!("cannot run `ip` of iproute2: {error}")),
    }
}

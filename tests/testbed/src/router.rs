//! Forwards IPv4 packets between TUN devices over links with a delay, a bandwidth and a queue.
//!
//! Guarantees that a link with a constant delay and no [`PacketFaults`] delivers packets in order.
//! A packet is never early. It can be up to a millisecond late, or more if the machine is busy. A
//! full queue drops new packets (tail drop).

#![allow(unsafe_code, reason = "makes system calls")]

use std::collections::{BTreeSet, VecDeque};
use std::fs::File;
use std::io::{Read, Write};
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The longest wait in a link's queue: about one bandwidth-delay product on a continental path.
const QUEUE_TIME: Duration = Duration::from_millis(100);
/// The interval at which an idle thread checks that the router still exists.
const IDLE_POLL: Duration = Duration::from_millis(100);
/// The packets read from one device before the others get a turn.
const BURST: usize = 64;
const ETHERNET_MTU: usize = 1500;
const REORDER_DELAY_MAX: Duration = Duration::from_millis(40);

/// The forwarding thread stops when this is dropped.
#[derive(Debug)]
pub struct Router(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    /// Indexed by sender, then by receiver.
    links: Vec<Vec<Link>>,
    foreign: BTreeSet<Ipv4Addr>,
}

/// One direction of the path between two hosts.
#[derive(Clone, Debug)]
pub struct Link {
    pub delay: Duration,
    pub bits_per_second: u64,
    pub mtu: usize,
    pub is_cut: bool,
    pub faults: PacketFaults,
    packets_dropped: u64,
    bytes_sent: u64,
    busy_until: Instant,
    /// Packets in the order of their delivery times.
    in_flight: VecDeque<(Instant, Vec<u8>)>,
}

/// The percentages of packets that suffer each fault.
#[derive(Clone, Copy, Debug, Default)]
pub struct PacketFaults {
    pub lost: u32,
    pub duplicated: u32,
    /// These packets are delayed by up to 40 ms, so that later ones overtake them.
    pub reordered: u32,
}

/// Returns a host's address in 198.18.0.0/15, which RFC 2544 reserves for benchmarks.
pub fn address(host: usize) -> Ipv4Addr {
    Ipv4Addr::new(198, 18, 0, host as u8 + 1)
}

impl Router {
    pub fn start(devices: Vec<File>) -> Router {
        let link = Link {
            delay: Duration::ZERO,
            bits_per_second: 200_000_000,
            mtu: ETHERNET_MTU,
            is_cut: false,
            faults: PacketFaults::default(),
            packets_dropped: 0,
            bytes_sent: 0,
            busy_until: Instant::now(),
            in_flight: VecDeque::new(),
        };
        let links = vec![vec![link; devices.len()]; devices.len()];
        let state = Arc::new(Mutex::new(State { links, foreign: BTreeSet::new() }));
        let weak = Arc::downgrade(&state);
        std::thread::spawn(move || {
            // A real network does not slow down when its hosts are busy. On Linux this affects only
            // the calling thread.
            // SAFETY: the call takes no pointers.
            unsafe { libc::nice(-15) };
            while let Some(router) = weak.upgrade().map(Router) {
                let idle = router.lock().forward(&devices);
                wait_for_packet(&devices, idle);
            }
        });
        Router(state)
    }

    pub fn configure(&self, change: impl Fn(usize, usize, &mut Link)) {
        for (from, links) in self.lock().links.iter_mut().enumerate() {
            links.iter_mut().enumerate().for_each(|(to, link)| change(from, to, link));
        }
    }

    pub fn bytes_sent(&self, from: usize, to: usize) -> u64 {
        self.lock().links[from][to].bytes_sent
    }

    pub fn packets_dropped(&self) -> u64 {
        self.lock().links.iter().flatten().map(|link| link.packets_dropped).sum()
    }

    pub fn foreign_destinations(&self) -> Vec<Ipv4Addr> {
        self.lock().foreign.iter().copied().collect()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Accepts new packets and delivers those that are due. Returns the time until the next is due.
    fn forward(&mut self, devices: &[File]) -> Duration {
        let mut buffer = [0; ETHERNET_MTU];
        for (from, mut device) in devices.iter().enumerate() {
            for _ in 0..BURST {
                let Ok(length) = device.read(&mut buffer) else { break };
                self.route(from, &buffer[..length]);
            }
        }
        let now = Instant::now();
        let mut idle = IDLE_POLL;
        for (link, mut device) in self.links.iter_mut().flat_map(|it| it.iter_mut().zip(devices)) {
            while let Some((_, packet)) = link.in_flight.pop_front_if(|(due, _)| *due <= now) {
                // A failed write is a lost packet.
                let _ = device.write(&packet);
            }
            if let Some((due, _)) = link.in_flight.front() {
                idle = idle.min(*due - now);
            }
        }
        idle
    }

    fn route(&mut self, from: usize, packet: &[u8]) {
        // RFC 791: the version is in the first four bits, and the destination at byte 16.
        let (Some(0x40..=0x4f), Some(&[a, b, c, d])) = (packet.first(), packet.get(16..20)) else {
            return;
        };
        let destination = Ipv4Addr::new(a, b, c, d);
        match (0..self.links.len()).find(|to| address(*to) == destination) {
            Some(to) => self.links[from][to].send(packet),
            None => drop(self.foreign.insert(destination)),
        }
    }
}

impl Link {
    fn send(&mut self, packet: &[u8]) {
        let now = Instant::now();
        let bytes = packet.len() as u64;
        self.bytes_sent += bytes;
        let happens = |percent| rand::random_ratio(percent, 100);
        let is_dropped = self.is_cut || happens(self.faults.lost);
        self.packets_dropped += u64::from(is_dropped);
        if is_dropped || packet.len() > self.mtu || self.busy_until > now + QUEUE_TIME {
            return;
        }
        let transmission = Duration::from_nanos(bytes * 8_000_000_000 / self.bits_per_second);
        self.busy_until = self.busy_until.max(now) + transmission;
        for _ in 0..=u8::from(happens(self.faults.duplicated)) {
            let mut due = self.busy_until + self.delay;
            if happens(self.faults.reordered) {
                due += REORDER_DELAY_MAX.mul_f64(rand::random());
            }
            let position = self.in_flight.partition_point(|(other, _)| *other <= due);
            self.in_flight.insert(position, (due, packet.to_vec()));
        }
    }
}

fn wait_for_packet(devices: &[File], limit: Duration) {
    let entry = |it: &File| libc::pollfd { fd: it.as_raw_fd(), events: libc::POLLIN, revents: 0 };
    let mut entries: Vec<_> = devices.iter().map(entry).collect();
    let milliseconds = limit.as_nanos().div_ceil(1_000_000) as libc::c_int;
    // SAFETY: the pointer and the length describe `entries`. An interrupted call is harmless.
    unsafe { libc::poll(entries.as_mut_ptr(), entries.len() as libc::nfds_t, milliseconds) };
}

//! Runs real `aspen` processes for the tests, the demo, the benchmarks and the correctness report.
//!
//! Start reading at [`Cluster`]. Only [`Network`], [`Names`] and [`SmallDisk`] need Linux and root.
//! Out of scope: nodes inside the test's own process (`aspen_tests::cluster`).
//!
//! Modules in dependency order; each may import only earlier ones:
//! - `process`: one server process
//! - `namespace`, `router`, `network`: an emulated network with delay, loss, partitions and NAT
//! - `names`: host names whose addresses a test changes
//! - `small_disk`: a disk that a test can fill
//! - `cluster`: one process per node

mod process;
mod namespace;
mod router;
mod network;
mod names;
mod small_disk;
mod cluster;

pub use cluster::Cluster;
pub use names::Names;
pub use network::{Network, Uplink};
pub use process::{Process, output, wait_for};
pub use router::PacketFaults;
pub use rustix::process::Signal;
pub use small_disk::SmallDisk;

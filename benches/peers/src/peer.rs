//! The operations that prepare and check a store, which are not measured.

use crate::workload::{Failure, Store};

pub type Result<T> = std::result::Result<T, Failure>;

pub const NO_QUERY: &str = "only aspen-load runs queries";

pub trait Peer: Store {
    async fn connect(address: &str) -> Result<Self>;

    /// Writes `count` keys and `count` accounts.
    async fn fill(&self, count: u64) -> Result<()>;

    /// Returns the balances of the first `count` accounts, in order.
    async fn balances(&self, count: u64) -> Result<Vec<u64>>;
}

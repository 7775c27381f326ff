//! [`EqualShares`]: a memory pool in which no operator can starve another.
//!
//! In DataFusion's pools, a sort that merges its runs may take all free memory. A second sort, such
//! as the other side of a join, then fails instead of spilling.

use std::collections::HashMap;
use std::fmt;

use aspen_core::sync::Mutex;
use datafusion::common::resources_err;
use datafusion::execution::memory_pool::{MemoryPool, MemoryReservation};

use crate::error::Result;

#[derive(Debug)]
pub struct EqualShares {
    /// The most bytes for one consumer.
    share: usize,
    /// The bytes of each consumer, by its id.
    used: Mutex<HashMap<usize, usize>>,
}

impl EqualShares {
    pub fn new(share: usize) -> EqualShares {
        EqualShares { share, used: Mutex::default() }
    }
}

impl MemoryPool for EqualShares {
    fn name(&self) -> &str {
        "equal shares"
    }

    fn grow(&self, reservation: &MemoryReservation, additional: usize) {
        *self.used.lock().entry(reservation.consumer().id()).or_default() += additional;
    }

    fn shrink(&self, reservation: &MemoryReservation, freed: usize) {
        let mut used = self.used.lock();
        let id = reservation.consumer().id();
        if let Some(bytes) = used.remove(&id).filter(|bytes| *bytes > freed) {
            used.insert(id, bytes - freed);
        }
    }

    fn try_grow(&self, reservation: &MemoryReservation, additional: usize) -> Result<()> {
        let mut used = self.used.lock();
        let bytes = used.entry(reservation.consumer().id()).or_default();
        if additional > self.share.saturating_sub(*bytes) {
            let name = reservation.consumer().name();
            return resources_err!(
                "{name} has {bytes} bytes of {self}, and needs {additional} more"
            );
        }
        *bytes += additional;
        Ok(())
    }

    fn reserved(&self) -> usize {
        self.used.lock().values().sum()
    }
}

impl fmt::Display for EqualShares {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a share of {} bytes", self.share)
    }
}

//! The use that a client or a prefix makes of this node, and the budget that bounds it.
//!
//! A token bucket: units flow in with time, up to those of a second, and each request takes what it has cost. The cost is known
//! afterwards, so the bucket may go below zero, and a request of any size passes once. Promises that a client over its budget
//! costs the node a look at the bucket. Leaves out other nodes: each has a bucket of its own.

use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use aspen_core::access::Grant;
use aspen_core::ids::{Caller, CallerPrincipal};
use aspen_core::key::Pattern;
use aspen_core::protocol::{BudgetUsage, ClientUsage};
use tokio::time::Instant;

/// Bytes of requests and answers that count as a unit.
const UNIT_BYTES: u64 = 4096;

/// Fuel that counts as a unit.
const UNIT_FUEL: u64 = 1_000_000;

/// A client of the access list.
pub struct KnownClient {
    pub grant: Grant,
    /// Empty before there is a list.
    pub principal: OnceLock<CallerPrincipal>,
    pub meter: Meter,
}

/// Counts work, and bounds it.
pub struct Meter {
    /// Units a second; `None`: any number.
    pub budget: Option<u32>,
    usage: Mutex<Usage>,
}

#[derive(Default)]
struct Usage {
    requests: u64,
    units: u64,
    denied: u64,
    over_budget: u64,
    /// The units in the bucket, and the time when they were counted.
    bucket: Option<(f64, Instant)>,
}

impl KnownClient {
    /// Begins to count.
    pub fn new(grant: Grant) -> KnownClient {
        KnownClient { meter: Meter::new(grant.budget), grant, principal: OnceLock::new() }
    }

    /// Returns the counts.
    pub fn counts(&self, key: Caller) -> ClientUsage {
        let Usage { requests, units, denied, over_budget, .. } = *self.meter.usage();
        ClientUsage { key, requests, units, denied, over_budget }
    }
}

impl Meter {
    /// Begins with a full bucket.
    pub fn new(budget: Option<u32>) -> Meter {
        Meter { budget, usage: Mutex::default() }
    }

    /// Returns the time until the bucket has units again, if it has none now, and counts the refusal.
    pub fn must_wait(&self) -> Option<Duration> {
        let budget = f64::from(self.budget?);
        let mut usage = self.usage();
        let units = usage.fill(budget);
        if units > 0.0 {
            return None;
        }
        usage.over_budget += 1;
        Some(Duration::from_secs_f64((1.0 - units) / budget))
    }

    /// Counts a request for which the client lacks a permission.
    pub fn note_denied(&self) {
        self.usage().denied += 1;
    }

    /// Counts a request of so many bytes, with its answer, and the fuel of its function.
    pub fn note_request(&self, bytes: usize, fuel: u64) {
        let units = 1 + bytes as u64 / UNIT_BYTES + fuel / UNIT_FUEL;
        let mut usage = self.usage();
        usage.requests += 1;
        usage.units += units;
        if let Some(budget) = self.budget {
            // What flowed in until now, at most a full bucket, is there before the cost.
            usage.fill(f64::from(budget));
        }
        if let Some((left, _)) = &mut usage.bucket {
            *left -= units as f64;
        }
    }

    /// Returns the counts, as those of a prefix.
    pub fn counts(&self, prefix: Pattern) -> BudgetUsage {
        let Usage { requests, units, over_budget, .. } = *self.usage();
        BudgetUsage {
            prefix,
            budget: self.budget.unwrap_or(u32::MAX),
            requests,
            units,
            over_budget,
        }
    }

    fn usage(&self) -> std::sync::MutexGuard<'_, Usage> {
        self.usage.lock().expect("no panic while the lock is held")
    }
}

impl Usage {
    /// Lets units flow in, as many as `budget` in a second, and returns those in the bucket.
    fn fill(&mut self, budget: f64) -> f64 {
        let now = Instant::now();
        let (left, at) = self.bucket.unwrap_or((budget, now));
        let left = (left + now.duration_since(at).as_secs_f64() * budget).min(budget);
        self.bucket = Some((left, now));
        left
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn client_over_its_budget_waits_until_its_costs_are_paid() {
        let client = KnownClient::new(Grant::admin().with_budget(Some(10)));
        assert_eq!(client.meter.must_wait(), None);
        // A request of any size passes once.
        client.meter.note_request(4096 * 20, 4_000_000);
        assert_eq!(client.meter.must_wait(), Some(Duration::from_millis(1_600)));
        tokio::time::advance(Duration::from_millis(1_601)).await;
        assert_eq!(client.meter.must_wait(), None);
        tokio::time::advance(Duration::from_secs(60)).await;
        // Nobody saves more than a second's units.
        (0..10).for_each(|_| client.meter.note_request(0, 0));
        assert!(client.meter.must_wait().is_some());
        let counts = client.counts(Caller::LOCAL);
        assert_eq!((counts.requests, counts.units, counts.over_budget), (11, 35, 2));
    }
}

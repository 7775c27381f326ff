//! Usage accounting and token-bucket rate limiting for each principal and prefix on this node.
//!
//! ```text
//! request -> queues until the bucket has units -> pays its known cost -> runs -> pays the rest
//!            after BUDGET_WAIT: rejected at no cost
//! ```
//!
//! The balance may become negative, so a request of any size can be admitted. Guarantees that a
//! client over its budget is throttled to that budget. Out of scope: other nodes, which have their
//! own buckets, and the cost model (`aspen_protocol::cost`).

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aspen_core::access::Grant;
use aspen_core::ids::{Caller, CallerPrincipal, Owner};
use aspen_core::key::Pattern;
use aspen_core::sync::{Mutex, MutexGuard, RwLock};
use aspen_protocol::{BudgetUsage, ClientUsage, ErrorReply};
use bytes::Bytes;
use tokio::time::{Instant, sleep, timeout};

use crate::if_blocked::IfBlocked;
use crate::limits::{BUDGET_BURST, BUDGET_WAIT, TENANT_RESPONSE_BYTES_MAX};

/// Minimum budget, in work units per second, for keep-alives and sessions. A client with a tiny
/// budget must still be able to open sessions and renew a few leases.
const UPKEEP_UNITS_MIN: u32 = 100;

/// Size at which a response counts toward the per-tenant limit on unsent responses. Smaller
/// responses are exempt, because the transport already limits how many can be pending.
const LARGE_RESPONSE_BYTES: usize = 16 << 10;

/// A client key in the access list.
pub struct KnownClient {
    pub grant: Grant,
    pub owner: Owner,
    /// The client's principal. Unset until an access list exists.
    pub principal: OnceLock<CallerPrincipal>,
    pub account: Arc<Account>,
}

/// The per-node state of a principal, shared by its old and new keys during a key rotation.
pub struct Account {
    pub meter: Meter,
    /// Meters requests that match [`aspen_protocol::cost::is_upkeep`].
    pub upkeep: Meter,
    /// Held during upload validation, to limit each tenant to one slot in the compiler queue.
    pub uploading: tokio::sync::Mutex<()>,
    pub denied: AtomicU64,
    connections: AtomicU64,
    response_bytes: AtomicUsize,
}

/// A guard that counts as one of the account's open connections until it is dropped.
pub struct OpenConnection(Arc<Account>);

/// A response that counts against its tenant's limit on unsent bytes until the transport drops it.
struct HeldResponse(Bytes, Arc<Account>);

/// Measures work and limits its rate.
pub struct Meter {
    /// The rate limit in work units per second, or `None` if unlimited.
    pub budget: Option<NonZeroU32>,
    /// The queue of waiting requests. Relies on tokio's mutex being fair.
    line: tokio::sync::Mutex<()>,
    usage: Mutex<Usage>,
}

#[derive(Default)]
struct Usage {
    requests: u64,
    units: u64,
    over_budget: u64,
    /// The bucket's balance, and when it was last updated.
    bucket: Option<(f64, Instant)>,
}

impl KnownClient {
    /// Returns an administrator of a cluster without an access list.
    pub fn initial_admin() -> KnownClient {
        let grant = Grant::admin();
        let account = Arc::new(Account::new(None));
        KnownClient { grant, owner: Owner::ADMIN, principal: OnceLock::new(), account }
    }
}

impl Account {
    pub fn new(budget: Option<NonZeroU32>) -> Account {
        let upkeep = budget.and_then(|budget| NonZeroU32::new(budget.get().max(UPKEEP_UNITS_MIN)));
        let meter = Meter::new(budget);
        let upkeep = Meter::new(upkeep);
        let (uploading, denied, connections, response_bytes) = Default::default();
        Account { meter, upkeep, uploading, denied, connections, response_bytes }
    }

    /// Returns the usage counters under the principal's current key.
    pub fn counts(&self, key: Caller) -> ClientUsage {
        let own = self.meter.usage();
        let upkeep = self.upkeep.usage();
        ClientUsage {
            key,
            requests: own.requests + upkeep.requests,
            units: own.units + upkeep.units,
            connections: self.connections.load(Ordering::Relaxed),
            denied: self.denied.load(Ordering::Relaxed),
            over_budget: own.over_budget + upkeep.over_budget,
        }
    }

    pub fn connect(self: &Arc<Self>) -> OpenConnection {
        self.connections.fetch_add(1, Ordering::Relaxed);
        OpenConnection(self.clone())
    }

    /// Counts a response against the tenant's limit until it is sent. Returns `None` if the tenant
    /// has too many unsent bytes.
    pub fn hold(self: &Arc<Self>, response: Bytes) -> Option<Bytes> {
        if response.len() < LARGE_RESPONSE_BYTES {
            return Some(response);
        }
        let before = self.response_bytes.fetch_add(response.len(), Ordering::Relaxed);
        let held = HeldResponse(response, self.clone());
        (before < TENANT_RESPONSE_BYTES_MAX).then(|| Bytes::from_owner(held))
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.0.connections.fetch_sub(1, Ordering::Relaxed);
    }
}

impl AsRef<[u8]> for HeldResponse {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for HeldResponse {
    fn drop(&mut self) {
        self.1.response_bytes.fetch_sub(self.0.len(), Ordering::Relaxed);
    }
}

impl Meter {
    /// Creates a meter with a full bucket.
    pub fn new(budget: Option<NonZeroU32>) -> Meter {
        Meter { budget, line: Default::default(), usage: Mutex::default() }
    }

    /// Waits until the bucket's balance is positive, then deducts `units` for one request.
    ///
    /// # Errors
    /// Returns `OverBudget` after [`BUDGET_WAIT`], without charging anything.
    pub async fn admit(&self, units: u64) -> Result<(), ErrorReply> {
        if self.try_admit(units) {
            return Ok(());
        }
        let in_turn = async {
            let _first = self.line.lock().await;
            while let Err(wait) = self.try_take(units) {
                sleep(wait.min(BUDGET_WAIT)).await;
            }
        };
        // The future is boxed to keep the timers from enlarging every request's future.
        Box::pin(timeout(BUDGET_WAIT, in_turn)).await.map_err(|_| {
            let mut usage = self.usage();
            usage.over_budget += 1;
            let wait = usage.wait(self.budget).unwrap_or_default();
            ErrorReply::OverBudget { wait_ms: u64::try_from(wait.as_millis()).unwrap_or(u64::MAX) }
        })
    }

    /// Deducts `units` for one request if the balance is positive and no request is waiting.
    fn try_admit(&self, units: u64) -> bool {
        match self.budget {
            None => self.try_take(units).is_ok(),
            Some(_) => self.line.try_lock().is_ok_and(|_first| self.try_take(units).is_ok()),
        }
    }

    /// Like [`Self::admit`], but may return `Deferred` instead of waiting.
    pub async fn admit_or_defer(
        &self,
        units: u64,
        if_blocked: IfBlocked,
    ) -> Result<(), ErrorReply> {
        if if_blocked == IfBlocked::Wait {
            return self.admit(units).await;
        }
        self.try_admit(units).then_some(()).ok_or(ErrorReply::Deferred)
    }

    /// Deducts `units` for one request, or returns the time until the balance is positive.
    fn try_take(&self, units: u64) -> Result<(), Duration> {
        let mut usage = self.usage();
        usage.wait(self.budget).map_or(Ok(()), Err)?;
        usage.requests += 1;
        usage.take(units);
        Ok(())
    }

    /// Returns true if a request would be admitted now.
    pub fn has_units(&self) -> bool {
        self.usage().wait(self.budget).is_none()
    }

    /// Charges additional units for completed work.
    pub fn charge(&self, units: u64) {
        if units > 0 {
            let mut usage = self.usage();
            usage.fill(self.budget);
            usage.take(units);
        }
    }

    /// Admits no request for at least this long.
    pub fn pause(&self, time: Duration) {
        let mut usage = self.usage();
        usage.fill(self.budget);
        let debt = f64::from(self.budget.map_or(0, NonZeroU32::get)) * time.as_secs_f64();
        usage.bucket.iter_mut().for_each(|(left, _)| *left = left.min(-debt));
    }

    /// Undoes the admission of a request that did not run.
    pub fn refund(&self, units: u64) {
        self.usage().requests -= 1;
        self.credit(units);
    }

    /// Undoes a [`Self::charge`], which has not counted a request.
    pub fn credit(&self, units: u64) {
        let mut usage = self.usage();
        usage.units -= units;
        usage.bucket.iter_mut().for_each(|(left, _)| *left += units as f64);
    }

    /// Returns the usage counters, labeled with `prefix`.
    pub fn counts(&self, prefix: Pattern) -> BudgetUsage {
        let Usage { requests, units, over_budget, .. } = *self.usage();
        let budget = self.budget.map_or(u32::MAX, NonZeroU32::get);
        BudgetUsage { prefix, budget, requests, units, over_budget }
    }

    fn usage(&self) -> MutexGuard<'_, Usage> {
        self.usage.lock()
    }
}

impl Usage {
    /// Refills the bucket and returns its balance, or `None` if there is no budget.
    fn fill(&mut self, budget: Option<NonZeroU32>) -> Option<f64> {
        let rate = f64::from(budget?.get());
        let now = Instant::now();
        let burst = (rate * BUDGET_BURST.as_secs_f64()).max(1.0);
        let (left, at) = self.bucket.unwrap_or((burst, now));
        let left = (left + now.duration_since(at).as_secs_f64() * rate).min(burst);
        self.bucket = Some((left, now));
        Some(left)
    }

    /// Returns the time until the balance is positive, or `None` if it already is.
    fn wait(&mut self, budget: Option<NonZeroU32>) -> Option<Duration> {
        let left = self.fill(budget).filter(|left| *left <= 0.0)?;
        let wait = Duration::try_from_secs_f64(-left / f64::from(budget?.get()));
        Some(wait.unwrap_or(Duration::MAX).saturating_add(Duration::from_millis(1)))
    }

    fn take(&mut self, units: u64) {
        self.units += units;
        self.bucket.iter_mut().for_each(|(left, _)| *left -= units as f64);
    }
}

/// The epoch of this node's copy of the prefix budgets, and the meter for each prefix.
///
/// Guarantees that an unchanged budget keeps its bucket and counters.
#[derive(Default)]
pub struct Budgets(RwLock<(u64, BTreeMap<Pattern, Arc<Meter>>)>);

impl Budgets {
    /// Replaces the budgets if `epoch` is newer than the local copy.
    pub fn set(&self, epoch: u64, budgets: BTreeMap<Pattern, NonZeroU32>) {
        let mut copy = self.0.write();
        if epoch <= copy.0 {
            return;
        }
        let with_meter = |(prefix, units): (Pattern, NonZeroU32)| {
            let budget = Some(units);
            let same = copy.1.get(&prefix).filter(|meter| meter.budget == budget).cloned();
            (prefix, same.unwrap_or_else(|| Arc::new(Meter::new(budget))))
        };
        *copy = (epoch, budgets.into_iter().map(with_meter).collect());
    }

    /// True if no prefix has a budget.
    pub fn is_empty(&self) -> bool {
        self.0.read().1.is_empty()
    }

    /// Returns the meters of the prefixes for which `is_wanted` returns true.
    pub fn meters(&self, is_wanted: impl Fn(&Pattern) -> bool) -> Vec<Arc<Meter>> {
        let copy = self.0.read();
        copy.1
            .iter()
            .filter(|(prefix, _)| is_wanted(prefix))
            .map(|(_, meter)| meter.clone())
            .collect()
    }

    /// Returns the usage of each budget.
    pub fn usage(&self) -> Vec<BudgetUsage> {
        let copy = self.0.read();
        copy.1.iter().map(|(prefix, meter)| meter.counts(prefix.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    fn meter(budget: u32) -> Meter {
        Meter::new(NonZeroU32::new(budget))
    }

    #[tokio::test(start_paused = true)]
    async fn client_is_throttled_to_its_budget() {
        let meter = meter(100);
        let started = Instant::now();
        let worker = async |_| {
            while meter.admit(1).await.is_err() {}
        };
        join_all((0..510).map(worker)).await;
        assert!(started.elapsed().as_millis().abs_diff(5_000) < 50, "{:?}", started.elapsed());
        assert_eq!(meter.counts(Pattern::all()).units, 510, "refusals cost nothing");
    }

    #[tokio::test(start_paused = true)]
    async fn burst_of_expensive_requests_stops_at_the_first_charges() {
        let meter = meter(100);
        let expensive = async |_| {
            meter.admit(1).await?;
            sleep(Duration::from_millis(5)).await;
            meter.charge(256);
            Ok::<_, ErrorReply>(())
        };
        let responses = join_all((0..1_000).map(expensive)).await;
        assert!(responses.iter().flatten().count() <= 12);
        assert!(matches!(responses[999], Err(ErrorReply::OverBudget { wait_ms: 20_000.. })));
    }

    #[tokio::test(start_paused = true)]
    async fn credit_undoes_a_charge_without_a_request() {
        let meter = meter(1);
        meter.charge(5);
        meter.credit(5);
        let BudgetUsage { requests, units, .. } = meter.counts(Pattern::all());
        assert!((requests, units) == (0, 0) && meter.has_units());
    }

    #[tokio::test(start_paused = true)]
    async fn pauses_delay_requests_but_do_not_add_up() {
        let meter = meter(100);
        let started = Instant::now();
        (0..9).for_each(|_| meter.pause(Duration::from_millis(500)));
        meter.admit(1).await.unwrap();
        assert!(started.elapsed().as_millis().abs_diff(500) < 5, "{:?}", started.elapsed());
    }

    #[test]
    fn unsent_responses_of_a_tenant_are_bounded() {
        let account = Arc::new(Account::new(None));
        let response = Bytes::from(vec![0; 1 << 20]);
        let held: Vec<_> = (0..100).map_while(|_| account.hold(response.clone())).collect();
        assert_eq!(held.len(), TENANT_RESPONSE_BYTES_MAX >> 20);
        drop(held);
        assert!(account.hold(response).is_some());
    }
}

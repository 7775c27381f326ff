//! Seeded fault injection: tests a function under the faults that a cluster's clients can see.
//!
//! Clients are async blocks that make calls. Each step runs a random client, which interleaves
//! their calls. The simulation covers:
//! - lost requests and replies: the client retries with the same request ID, and a call that was
//!   already applied returns its original outcome;
//! - a node crash and restart during a call: that call is discarded, applied calls survive, and the
//!   client retries;
//! - client timeouts ([`CallError::Unknown`]): the call may have been applied, may be applied
//!   later, or may never be;
//! - forward clock jumps of up to an hour between steps;
//! - a second replica: each call runs twice and must produce the same result and writes.
//!
//! Invariants are checked after every applied call. Out of scope: everything that
//! [`super::Harness`] omits, leases and TTLs, session expiry after an hour, stale reads,
//! cross-shard calls and their conflicts, and writers other than calls. This simulates the
//! cluster's semantics; its implementation is tested separately.
//!
//! ```
//! use aspen_guest::{store, testing::faults};
//!
//! let add = || -> Result<(), String> {
//!     store::put_u64("hits", store::get_u64("hits").unwrap_or(0) + 1);
//!     Ok(())
//! };
//! faults::check(0..20, |sim| {
//!     sim.invariant(|| assert!(store::get_u64("hits").unwrap_or(0) <= 2));
//!     for _ in 0..2 {
//!         sim.client(move |client| async move {
//!             let _ = client.call(add).await;
//!         });
//!     }
//!     sim.run();
//! });
//! ```

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

pub use self::client::{CallError, Client};
pub use self::sim::Sim;

mod client;
mod random;
mod sim;
mod world;

/// The environment variable that selects a single seed to replay.
const SEED_VARIABLE: &str = "ASPEN_SEED";

/// Runs the scenario once per seed. On the first failure, prints the seed and the preceding steps,
/// then resumes the panic. `ASPEN_SEED=n cargo test NAME` runs only seed `n`.
pub fn check(seeds: impl IntoIterator<Item = u64>, scenario: impl Fn(&mut Sim)) {
    let failure = match std::env::var(SEED_VARIABLE) {
        Ok(seed) => find([seed.parse().expect("ASPEN_SEED must be a number")], scenario),
        Err(_) => find(seeds, scenario),
    };
    if let Some(Failure { seed, steps, panic }) = failure {
        eprintln!("\nseed {seed} failed after these steps:\n  {}", steps.join("\n  "));
        eprintln!("replay it with {SEED_VARIABLE}={seed}\n");
        resume_unwind(panic);
    }
}

/// Returns the first seed for which the scenario fails. Use it to verify that a scenario detects a
/// bug.
pub fn find(seeds: impl IntoIterator<Item = u64>, scenario: impl Fn(&mut Sim)) -> Option<Failure> {
    seeds.into_iter().find_map(|seed| {
        let mut sim = Sim::seed(seed);
        let panic = catch_unwind(AssertUnwindSafe(|| scenario(&mut sim))).err()?;
        let steps = sim.take_steps();
        Some(Failure { seed, steps, panic })
    })
}

/// A seed at which a scenario failed.
#[derive(Debug)]
pub struct Failure {
    /// The seed that reproduces this run.
    pub seed: u64,
    /// The steps, in order.
    pub steps: Vec<String>,
    /// The scenario's panic payload.
    pub panic: Box<dyn Any + Send>,
}

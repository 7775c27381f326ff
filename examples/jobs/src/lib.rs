//! A job queue with leases: enqueue, lease, finish. A worker that dies loses the job.
//!
//! Guarantees that only one worker holds a job at a time, that only that worker can finish it, and
//! that the job becomes available as soon as its lease expires in log time. A slow worker gets an
//! error because the attempt number has advanced. Jobs start in FIFO order. A worker may get a job
//! that another has started, so external side effects must be idempotent. Out of scope: delayed
//! retries, priorities and dead-letter queues.

use aspen_guest::{Table, context};

aspen_guest::function!({ world: "jobs", path: "wit" });

const PAYLOAD_BYTES_MAX: usize = 64 << 10;

#[derive(Table)]
#[table(tag = queue, key = id)]
#[index(by_lease = until_ms)]
struct Job {
    queue: String,
    id: u64,
    payload: String,
    /// Number of times the job has been leased.
    attempts: u64,
    /// Expiry time of the latest lease, or `None` while the job is waiting.
    until_ms: Option<u64>,
}

struct Jobs;

impl Guest for Jobs {
    fn enqueue(queue: String, payload: String) -> Result<u64, String> {
        let bytes = payload.len();
        if bytes > PAYLOAD_BYTES_MAX {
            return Err(format!("payload is {bytes} bytes; the limit is {PAYLOAD_BYTES_MAX}"));
        }
        let id = Job::next_id(&queue)?;
        Job { queue, id, payload, attempts: 0, until_ms: None }.insert()?;
        Ok(id)
    }

    fn take(queue: String, lease_ms: u64) -> Result<Option<Taken>, String> {
        let expired = Job::by_lease(&queue).range(..=context::time_ms()).first();
        let next = expired.or_else(|| Job::by_lease(&queue).null().first());
        let Some(mut job) = next else { return Ok(None) };
        job.attempts += 1;
        let until_ms = lease(&mut job, lease_ms)?;
        Ok(Some(Taken { id: job.id, payload: job.payload, attempt: job.attempts, until_ms }))
    }

    fn extend(queue: String, id: u64, attempt: u64, lease_ms: u64) -> Result<u64, String> {
        lease(&mut held(&queue, id, attempt)?, lease_ms)
    }

    fn finish(queue: String, id: u64, attempt: u64) -> Result<(), String> {
        held(&queue, id, attempt)?.remove();
        Ok(())
    }
}

aspen_guest::export!(Jobs);

/// Returns the job if `attempt` is still its latest attempt. An expired lease is safe to honor as
/// long as no other worker has taken the job.
fn held(queue: &str, id: u64, attempt: u64) -> Result<Job, String> {
    let job = Job::get(queue, id).ok_or_else(|| format!("no job {id}"))?;
    let is_held = attempt > 0 && job.attempts == attempt;
    if is_held { Ok(job) } else { Err(format!("job {id} is at attempt {}", job.attempts)) }
}

/// Stores the job with a new lease and returns the lease's expiry time.
fn lease(job: &mut Job, lease_ms: u64) -> Result<u64, String> {
    let until_ms = *job.until_ms.insert(context::time_ms().saturating_add(lease_ms));
    job.update()?;
    Ok(until_ms)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::collections::BTreeSet;
    use std::rc::Rc;

    use aspen_guest::testing::{Harness, faults};

    use super::*;

    fn queue_of(payloads: &[&str]) -> Harness {
        let mut shard = Harness::new();
        for payload in payloads {
            shard.call(|| Jobs::enqueue("q".into(), payload.to_string())).unwrap();
        }
        shard
    }

    /// Leases a job for 100 ms and returns its payload and attempt number.
    fn take(shard: &mut Harness) -> Option<(String, u64)> {
        let taken = shard.call(|| Jobs::take("q".into(), 100)).unwrap();
        taken.map(|taken| (taken.payload, taken.attempt))
    }

    fn finish(shard: &mut Harness, id: u64, attempt: u64) -> Result<(), String> {
        shard.call(|| Jobs::finish("q".into(), id, attempt))
    }

    #[test]
    fn jobs_are_taken_in_order_and_finished() {
        let mut shard = queue_of(&["a", "b"]);
        assert_eq!(take(&mut shard), Some(("a".into(), 1)));
        assert_eq!(take(&mut shard), Some(("b".into(), 1)));
        assert_eq!(take(&mut shard), None);
        assert_eq!(finish(&mut shard, 1, 1), Ok(()));
        assert_eq!(finish(&mut shard, 1, 1), Err("no job 1".into()));
        assert_eq!(finish(&mut shard, 2, 1), Ok(()));
        assert_eq!(shard.scan("").len(), 1, "only the last id is left");
    }

    #[test]
    fn expired_lease_makes_a_job_available() {
        let mut shard = queue_of(&["a", "b"]);
        take(&mut shard);
        shard.set_time(99);
        assert_eq!(take(&mut shard), Some(("b".into(), 1)));
        assert_eq!(take(&mut shard), None);
        shard.set_time(100);
        assert_eq!(take(&mut shard), Some(("a".into(), 2)));
        assert_eq!(finish(&mut shard, 1, 1), Err("job 1 is at attempt 2".into()));
        assert_eq!(finish(&mut shard, 1, 2), Ok(()));
    }

    #[test]
    fn extending_a_lease_delays_its_expiry() {
        let mut shard = queue_of(&["a"]);
        take(&mut shard);
        let extend = |attempt| move || Jobs::extend("q".into(), 1, attempt, 500);
        assert_eq!(shard.call(extend(1)), Ok(500));
        shard.set_time(499);
        assert_eq!(take(&mut shard), None);
        shard.set_time(600);
        assert_eq!(shard.call(extend(1)), Ok(1100), "nobody took it meanwhile");
        shard.set_time(1100);
        assert_eq!(take(&mut shard), Some(("a".into(), 2)));
        assert_eq!(shard.call(extend(1)), Err("job 1 is at attempt 2".into()));
    }

    #[test]
    fn bad_input_is_refused() {
        let mut shard = queue_of(&["a"]);
        finish(&mut shard, 1, 0).unwrap_err();
        shard.call(|| Jobs::enqueue("".into(), "a".into())).unwrap_err();
        shard.call(|| Jobs::enqueue("q".into(), "a".repeat(65 << 10))).unwrap_err();
        assert_eq!(take(&mut shard), Some(("a".into(), 1)));
    }

    /// Each job is finished exactly once, even when workers lose replies and leases.
    #[test]
    fn every_job_is_finished_once_under_faults() {
        faults::check(0..200, |sim| {
            for payload in ["a", "b", "c"] {
                sim.call(|| Jobs::enqueue("q".into(), payload.into())).unwrap();
            }
            let finished = Rc::new(RefCell::new(BTreeSet::new()));
            sim.invariant(|| {
                let (jobs, waiting) = (Job::scan("q").count(), Job::by_lease("q").null().count());
                let leased = Job::by_lease("q").range(0..).count();
                assert_eq!(jobs, waiting + leased, "a job is waiting or leased");
            });
            for _ in 0..3 {
                let finished = finished.clone();
                sim.client(|client| async move {
                    for _ in 0..4 {
                        let taken = client.call(|| Jobs::take("q".into(), 1000)).await;
                        let Ok(Some(Taken { id, attempt, .. })) = taken else { continue };
                        let finish = move || Jobs::finish("q".into(), id, attempt);
                        if client.call(finish).await.is_ok() {
                            assert!(finished.borrow_mut().insert(id), "job {id} finished twice");
                        }
                    }
                });
            }
            sim.run();
        });
    }
}

//! One application for each kind of state. They keep running through all actions and faults.
//!
//! Each records its writes in the model, checks what it can check at once, and fails the run on any
//! error that its users would not expect. Out of scope: comparing all data (`audit.rs`).

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use aspen_client::{
    ChangeSet, Client, Consumer, ConsumerOptions, Error, ErrorKind, FirstRun, GuestFault, KeyRange,
    Lease, ReadAt, Refusal, ScanOptions, Val, Version, ttl,
};
use madsim::time::{sleep, timeout};
use rand::{random_bool, random_range};

use super::model::{COLD, Model, REGISTERS};
use super::rows::Rows;
use crate::lifecycle::StateKind;
use crate::sim::trace::Trace;

/// A duration longer than any run.
pub const DAY: Duration = Duration::from_secs(86_400);

/// The alias that timers call, and the name of the one that runs every second.
pub const PROBE: &str = "probe";
pub const TICK: &str = "tick";

/// The alias that the operator deploys.
pub const APP: &str = "app";

/// The registers of the tenant's access.
pub const ROLE: &str = "access/role";
pub const PRINCIPAL: &str = "access/principal";

/// The number of orders with an idempotency key. Later requests are all repeats.
const ORDERS: u32 = 64;

/// The consumer's name, and the key of its cursor.
const CONSUMER: &str = "audit";
const CURSOR: &str = "{consumer/audit}cursor";

/// A key that every closure reads, and the number of attempts that do not reserve it.
const CONTENDED: &str = "contended";
const OPTIMISTIC_ATTEMPTS: u32 = 8;

/// The longest pause between two operations of an application.
const PAUSE_MS_MAX: u64 = 400;

/// The number of operations of each application that have succeeded.
pub type Progress = Rc<RefCell<BTreeMap<StateKind, u64>>>;

/// A running application.
pub struct Application {
    pub client: Client,
    pub model: Rc<Model>,
    pub trace: Trace,
    consumer: Option<Consumer>,
    /// The versions of each key that the consumer has seen.
    consumed: BTreeMap<String, Consumed>,
}

#[derive(Clone, Copy, Default)]
struct Consumed {
    delivered: Version,
    committed: Version,
}

impl Application {
    pub fn new(client: Client, model: Rc<Model>, trace: Trace) -> Application {
        Application { client, model, trace, consumer: None, consumed: BTreeMap::new() }
    }

    /// Uses one kind of state until the task is canceled.
    pub async fn run(mut self, kind: StateKind, progress: Progress) {
        loop {
            // A consumer has to keep up with its writer.
            let pause_ms_max = if kind == StateKind::Consumers { 20 } else { PAUSE_MS_MAX };
            sleep(Duration::from_millis(random_range(1..pause_ms_max))).await;
            match Box::pin(self.operate(kind)).await {
                Ok(()) => *progress.borrow_mut().entry(kind).or_default() += 1,
                Err(error) => {
                    self.trace.event(format_args!("    {kind:?}: {error}"));
                    assert!(is_expected(kind, &error), "errors: {kind:?}: {error:?}");
                }
            }
        }
    }

    async fn operate(&mut self, kind: StateKind) -> Result<(), Error> {
        let number = random_range(0..REGISTERS);
        match kind {
            StateKind::Keys => self.use_key(&format!("key/{number}")).await,
            StateKind::Transactions => self.write_pair(number).await,
            StateKind::Leases => self.use_lease(&format!("leased/{number}")).await,
            StateKind::Ttls => self.write_ttl(number).await,
            StateKind::Timers => self.use_timer(&format!("timer/{number}")).await,
            StateKind::IdempotencyKeys => self.order(random_range(0..ORDERS)).await,
            StateKind::Consumers => self.consume().await,
            StateKind::Tables => self.rows().operate(number).await,
            StateKind::Components => self.call(number).await,
            StateKind::Quotas => self.use_key(&format!("limited/{number}")).await,
            StateKind::Principals => self.act_as_tenant(number).await,
        }
    }

    /// Returns a value that no other write has.
    fn unique(&self) -> String {
        self.model.next_event().to_string()
    }

    pub async fn put(&self, key: &str) -> Result<(), Error> {
        let value = self.unique();
        let put = self.client.transaction().put(key, &value).commit();
        self.model.commit(key, Some(value), put).await.map(drop)
    }

    async fn use_key(&self, key: &str) -> Result<(), Error> {
        match random_range(0..8) {
            0 | 1 => {
                let delete = self.client.transaction().delete(key).commit();
                self.model.commit(key, None, delete).await.map(drop)
            }
            2 => self.read_keys().await,
            _ => self.put(key).await,
        }
    }

    /// Scans a snapshot of the plain keys, and compares it with the model.
    async fn read_keys(&self) -> Result<(), Error> {
        let started = self.model.next_event();
        let options = ScanOptions::default().at(ReadAt::Snapshot);
        let items = self.client.scan_all(KeyRange::prefix("key/"), options).await?;
        let mut found = BTreeMap::new();
        for item in items {
            found.insert(item.key.to_string(), text(item.record.value.as_bytes()));
        }

        let cold = (0..COLD).map(|number| format!("key/cold/{number}"));
        for key in (0..REGISTERS).map(|number| format!("key/{number}")).chain(cold) {
            let value = found.remove(&key);
            let allowed = self.model.since(&key, started);
            assert!(allowed.contains(&value), "data: a scan has {key} {value:?}, not {allowed:?}");
        }
        Ok(())
    }

    async fn write_pair(&self, number: u32) -> Result<(), Error> {
        let [first, second] = &["a", "b"].map(|half| format!("pair/{number}/{half}"));
        let value = &self.unique();
        // A closure that loses all of its optimistic attempts reserves its keys.
        let losses = &Cell::new(if random_bool(0.05) { OPTIMISTIC_ATTEMPTS } else { 0 });
        let transact = self.client.transact(|transaction| async move {
            transaction.get(first).await?;
            transaction.get(CONTENDED).await?;
            if losses.get() > 0 {
                losses.set(losses.get() - 1);
                self.client.put(CONTENDED, "").await?;
            }
            transaction.put(first, value);
            transaction.put(second, value);
            Ok(())
        });
        self.model.write(&[first, second], Some(value.clone()), transact).await.map(drop)
    }

    async fn use_lease(&self, key: &str) -> Result<(), Error> {
        let leases = self.client.leases();
        let Some(record) = self.client.get(key).await? else {
            let value = self.unique();
            let lease = leases.grant(key, lifetime(&value)).await?;
            self.model.granted(lease.id);
            let put = self.client.transaction().put_expiring(key, &value, lease.into()).commit();
            return self.model.commit(key, Some(leased(&value)), put).await.map(drop);
        };

        let lease = Lease { shard: record.lease.shard().unwrap_or_default(), id: record.lease };
        let result = if random_bool(0.3) {
            self.model.write(&[key], None, leases.revoke(lease)).await.map(drop)
        } else {
            leases.keep_alive(lease).await.map(drop)
        };
        match result {
            // An earlier revocation with an unknown outcome may have just taken effect.
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let now = self.client.get(key).await?.map(|record| record.lease);
                assert_ne!(now, Some(lease.id), "leases: {key} has a lease that does not exist");
                Ok(())
            }
            result => result,
        }
    }

    async fn write_ttl(&self, number: u32) -> Result<(), Error> {
        if random_bool(0.2) {
            let brief = ttl(Duration::from_millis(700));
            return self.client.put_expiring(format!("brief/{number}"), "", brief).await.map(drop);
        }
        let key = format!("ttl/{number}");
        let value = self.unique();
        let expiry = ttl(lifetime(&value));
        let put = self.client.transaction().put_expiring(&key, &value, expiry).commit();
        self.model.commit(&key, Some(leased(&value)), put).await.map(drop)
    }

    /// Sets or cancels a timer that is not due during the run. Its interval is its value.
    async fn use_timer(&self, name: &str) -> Result<(), Error> {
        let timers = self.client.timers();
        if random_bool(0.3) {
            return self.model.write(&[name], None, timers.cancel(PROBE, name)).await.map(drop);
        }
        let every_ms = 1_000 + self.model.next_event();
        let every = Some(Duration::from_millis(every_ms));
        let args = [Val::String(name.into())];
        let first = FirstRun::After(DAY.as_millis() as u64);
        let set = timers.set(PROBE, name, "disarm", &args, first, every);
        self.model.write(&[name], Some(every_ms.to_string()), set).await.map(drop)
    }

    /// Submits an order, which is often a repeat. The register's value is its key's version.
    async fn order(&self, number: u32) -> Result<(), Error> {
        let key = format!("once/{}/{number}", self.model.order_series.get());
        let client = self.client.with_idempotency_key(&key)?;
        let reply = self.model.write(&[&key], Some("1".into()), client.put(&key, "")).await?;
        assert_eq!(reply.version.get(), 1, "idempotency: {key} is written again");
        Ok(())
    }

    /// Receives and commits the next change of the keys with a TTL, which are never deleted.
    async fn consume(&mut self) -> Result<(), Error> {
        let consumer = match &mut self.consumer {
            Some(consumer) => consumer,
            none => {
                let options = ConsumerOptions::default().takeover_timeout(Duration::from_secs(2));
                none.insert(self.client.consumer(CONSUMER, KeyRange::prefix("ttl/"), options)?)
            }
        };
        let set = match timeout(Duration::from_secs(10), consumer.recv()).await {
            Ok(Ok(set)) => set,
            Ok(Err(error)) if error.kind() == ErrorKind::Compacted => {
                // The runbook's remedy for a consumer that has fallen behind the retention.
                self.consumed.clear();
                let seen = self.client.get(CURSOR).await?;
                self.client.transaction().expect(CURSOR, &seen).delete(CURSOR).commit().await?;
                return Err(error);
            }
            Ok(Err(error)) => return Err(error),
            Err(_) => return Err(Error::new(ErrorKind::Unavailable, "no change has arrived")),
        };

        let versions = versions(&set);
        for (key, version) in &versions {
            let first = Consumed { delivered: *version, committed: Version::default() };
            let seen = self.consumed.entry(key.clone()).or_insert(first);
            assert!(*version > seen.committed, "changes: {key} {version} is delivered again");
            assert!(*version <= seen.delivered.next(), "changes: {key} skips to {version}");
            seen.delivered = seen.delivered.max(*version);
        }
        consumer.commit(self.client.transaction()).await?;
        for (key, version) in versions {
            self.consumed.entry(key).or_default().committed = version;
        }
        Ok(())
    }

    pub fn rows(&self) -> Rows<'_> {
        Rows { client: &self.client, model: &self.model }
    }

    /// Calls a function that the deployed component may lack, and one that always exists.
    async fn call(&self, number: u32) -> Result<(), Error> {
        let key = format!("{{{number}}}");
        match self.client.call(APP, "touch", &key, &[]).await {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let args = [Val::String("log".into()), Val::String(key.clone())];
        self.client.call(PROBE, "run", &key, &args).await.map(drop)
    }

    /// Uses the tenant's client, which may write its own keys at times, and never any others.
    async fn act_as_tenant(&self, number: u32) -> Result<(), Error> {
        let started = self.model.next_event();
        let result = match random_range(0..8) {
            0 => {
                let read = self.client.get("key/cold/0").await;
                assert!(read.is_err(), "access: the tenant has read {read:?}");
                read.map(drop)
            }
            1 => {
                let written = self.client.put("key/cold/0", "forged").await;
                assert!(written.is_err(), "access: the tenant has written another key");
                written.map(drop)
            }
            _ => self.put(&format!("tenant/{number}")).await,
        };
        match result {
            Ok(()) => {
                let could_write = self.model.since(ROLE, started).contains(&Some("write".into()));
                let has_existed = self.model.since(PRINCIPAL, started).iter().any(Option::is_some);
                assert!(could_write && has_existed, "access: the tenant writes without permission");
                Ok(())
            }
            Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
            Err(error) => Err(error),
        }
    }
}

/// Returns the register's value for a key that has a lease or a TTL.
pub fn leased(value: &str) -> String {
    format!("{value}, leased")
}

/// Returns the TTL of the key or lease of a unique value. It outlasts the run.
pub fn lifetime(value: &str) -> Duration {
    DAY + Duration::from_millis(value.parse().expect("a unique value is a number"))
}

pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn versions(set: &ChangeSet) -> Vec<(String, Version)> {
    let mut versions = vec![];
    for change in &set.changes {
        let key = change.key.to_string();
        let Some(after) = &change.after else { panic!("changes: {key} is reported as deleted") };
        versions.push((key, after.version));
    }
    versions
}

/// Returns true if the manual lists the error for an application of this kind.
fn is_expected(kind: StateKind, error: &Error) -> bool {
    let is_resharding = error.is_resharded();
    match error.kind() {
        ErrorKind::Unavailable | ErrorKind::OutcomeUnknown => true,
        ErrorKind::ResourceExhausted => match error.refusal() {
            Some(Refusal::OverQuota { .. }) => kind == StateKind::Quotas,
            // Consumers and calls that write nothing must work under the space alarm.
            _ => !matches!(kind, StateKind::Consumers | StateKind::Components),
        },
        // The retention may be too short for a snapshot or a consumer.
        ErrorKind::Compacted => !is_resharding,
        // A view is lost with its leader, a consumer is taken over, or a table is migrated.
        ErrorKind::FailedPrecondition => {
            use StateKind::{Consumers, Keys, Quotas, Tables};
            !is_resharding && matches!(kind, Keys | Quotas | Consumers | Tables)
        }
        ErrorKind::Conflict => matches!(kind, StateKind::Consumers | StateKind::Tables),
        ErrorKind::NotFound => kind == StateKind::Consumers && !is_resharding,
        _ => kind == StateKind::Tables && error.fault() == Some(&GuestFault::SchemaChanging),
    }
}

//! [`Harness`]: a shard in memory, on which a test calls the component or native code.

use std::any::type_name;
use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::thread;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::engine::{self, Export, Fault};
use super::host::{self, NodeCrash};
use super::world::{World, Writes, timer_key};
use crate::prefix::prefix_end;
use crate::record::{Item, Versioned};

/// An in-memory shard.
#[derive(Default)]
pub struct Harness {
    world: World,
}

impl Harness {
    /// An empty shard: revision 0, time 0, seed 0, an all-zero caller.
    pub fn new() -> Self {
        Self::default()
    }

    /// Runs subsequent calls as cross-shard calls, which can use any tag; `context::revision` then
    /// faults. By default, a call panics if it uses a second tag, because that key could be on
    /// another shard.
    pub fn cross_shard(mut self) -> Self {
        self.set_cross_shard();
        self
    }

    /// Commits a write of `value` to `key` and returns the shard.
    pub fn with(mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        self.run(|| host::put(key.as_ref(), value.as_ref()));
        self
    }

    /// Calls an export of the built component with a tuple of arguments, as a node does:
    /// `shard.invoke(counter::add, ("hits".into(), 2))`. An `Err` discards the call's writes.
    ///
    /// # Panics
    /// If the call faults, or the test was not started by `aspen test`.
    #[track_caller]
    #[expect(clippy::panic, reason = "the test fails")]
    pub fn invoke<F, Args: Serialize>(&mut self, export: F, args: Args) -> F::Output
    where
        F: Export<Args, Output: DeserializeOwned>,
    {
        match self.try_invoke(export, args) {
            Ok(output) => output,
            Err(fault) => {
                panic!("{} faulted: {fault}\nlog: {:#?}", type_name::<F>(), self.world.log)
            }
        }
    }

    /// Calls an export as [`Harness::invoke`] does, for a test that expects a fault.
    ///
    /// # Errors
    /// If the function panics, runs out of fuel or memory, or breaks a rule of the store.
    ///
    /// # Panics
    /// If the test was not started by `aspen test`.
    #[track_caller]
    #[expect(clippy::panic, reason = "the test fails")]
    pub fn try_invoke<F, Args: Serialize>(&mut self, _: F, args: Args) -> Result<F::Output, Fault>
    where
        F: Export<Args, Output: DeserializeOwned>,
    {
        let called = engine::call::<F, Args>(&mut self.world, &args);
        self.next_seed();
        match called {
            Ok(result) => result,
            Err(error) => panic!("cannot call {}: {error}", type_name::<F>()),
        }
    }

    /// Advances the time by `ms` milliseconds. Keys expire and timers fire in order, each at its
    /// due time and with the harness's current caller.
    ///
    /// # Panics
    /// If a timer's call faults or returns an error, or the test was not started by `aspen test`.
    #[track_caller]
    #[expect(clippy::panic, reason = "the test fails")]
    pub fn advance(&mut self, ms: u64) {
        let until_ms = self.world.time_ms + ms;
        loop {
            match engine::advance(&mut self.world, until_ms) {
                Ok(true) => self.next_seed(),
                Ok(false) => break,
                Err(error) => panic!("{error}\nlog: {:#?}", self.world.log),
            }
        }
        self.world.time_ms = until_ms;
    }

    /// Returns the time at which a timer is next due, if it exists.
    pub fn timer_due(&self, name: impl AsRef<[u8]>) -> Option<u64> {
        let timer = self.get(timer_key(name.as_ref()))?;
        serde_json::from_slice::<serde_json::Value>(&timer).ok()?["due_ms"].as_u64()
    }

    /// Returns the last call's fuel usage, or `None` if it ran natively. A fault costs the whole
    /// budget.
    pub fn fuel(&self) -> Option<u64> {
        self.world.fuel
    }

    /// Each log entry has its own seed.
    fn next_seed(&mut self) {
        self.world.seed = self.world.seed.wrapping_add(1);
    }

    /// Runs native code that returns a `result`. An `Err` discards its writes.
    pub fn call<T, E>(&mut self, function: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        self.enter(function, Result::is_ok)
    }

    /// Runs native code that does not return a `result`. Its writes are applied unless it panics.
    pub fn run<T>(&mut self, function: impl FnOnce() -> T) -> T {
        self.enter(function, |_| true)
    }

    fn enter<T>(&mut self, function: impl FnOnce() -> T, is_ok: impl FnOnce(&T) -> bool) -> T {
        let (result, writes) = self.attempt(function);
        self.next_seed();
        let value = result.unwrap_or_else(|panic| resume_unwind(panic));
        if is_ok(&value) {
            self.world.commit(writes);
        }
        value
    }

    /// Allows subsequent calls to use keys with any tag.
    pub(super) fn set_cross_shard(&mut self) {
        self.world.is_cross_shard = true;
    }

    /// Runs an inspection function, which unlike a client call can access all keys.
    pub(super) fn run_inspection<T>(&mut self, function: impl FnOnce(&mut Self) -> T) -> T {
        let is_cross_shard = mem::replace(&mut self.world.is_cross_shard, true);
        let result = function(self);
        self.world.is_cross_shard = is_cross_shard;
        result
    }

    /// Applies the writes of a call that was attempted.
    pub(super) fn commit(&mut self, writes: Writes) {
        self.world.commit(writes);
    }

    /// Runs a function without committing. Returns its result or panic, and its writes.
    pub(super) fn attempt<T>(
        &mut self,
        function: impl FnOnce() -> T,
    ) -> (thread::Result<T>, Writes) {
        self.world.log.clear();
        self.world.first_key = None;
        self.world.written_keys = 0;
        self.world.written_bytes = 0;
        self.world.draws = 0;
        self.world.fuel = None;
        // A global index makes only the call that uses it a cross-shard call.
        let is_cross_shard = self.world.is_cross_shard;
        host::enter(mem::take(&mut self.world));
        let result = catch_unwind(AssertUnwindSafe(function));
        self.world = World { is_cross_shard, scans: Default::default(), ..host::leave() };
        (result, mem::take(&mut self.world.writes))
    }

    /// Runs a function on a node that crashes after `host_calls` host calls or when the function
    /// returns, whichever is first. Nothing is committed.
    pub(super) fn crash_in<T>(&mut self, host_calls: u64, function: impl FnOnce() -> T) {
        self.world.host_calls_left = Some(host_calls);
        let (result, _) = self.attempt(function);
        self.world.host_calls_left = None;
        if let Err(panic) = result
            && !panic.is::<NodeCrash>()
        {
            resume_unwind(panic);
        }
    }

    /// Returns the value of a key.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<Vec<u8>> {
        self.get_versioned(key).map(|found| found.value)
    }

    /// Returns a key's value, version and revisions.
    pub fn get_versioned(&self, key: impl AsRef<[u8]>) -> Option<Versioned> {
        self.world.records.get(key.as_ref()).cloned()
    }

    /// Returns all keys that begin with `prefix`, in order.
    pub fn scan(&self, prefix: impl AsRef<[u8]>) -> Vec<Item> {
        let end = prefix_end(prefix.as_ref());
        self.world.range(prefix.as_ref(), end.as_deref()).collect()
    }

    /// Returns the revision of the last commit.
    pub fn revision(&self) -> u64 {
        self.world.revision
    }

    /// Sets the result of `context::time_ms` from now on.
    pub fn set_time(&mut self, time_ms: u64) -> &mut Self {
        self.world.time_ms = time_ms;
        self
    }

    /// Sets the result of `context::seed` for the next call. Each call adds 1 to it.
    pub fn set_seed(&mut self, seed: u64) -> &mut Self {
        self.world.seed = seed;
        self
    }

    /// Sets the result of `context::caller` from now on.
    pub fn set_caller(&mut self, caller: [u8; 32]) -> &mut Self {
        self.world.caller = caller;
        self
    }

    /// Sets the results of `context::principal` and `context::roles` from now on.
    pub fn set_principal(&mut self, name: &str, roles: &[&str]) -> &mut Self {
        self.world.principal = Some(name.into());
        self.world.roles = roles.iter().map(ToString::to_string).collect();
        self.world.roles.sort();
        self
    }

    /// Returns the lines that the last call logged.
    pub fn log_lines(&self) -> &[String] {
        &self.world.log
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Page;
    use crate::testing::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX, WRITES_MAX};
    use crate::{context, store};

    #[test]
    fn error_and_panic_discard_writes() {
        let mut shard = Harness::new().cross_shard().with("key", "old");
        let change = || {
            store::put("key", "new");
            store::put("other", "new");
            assert_eq!(store::get("key"), Some(b"new".to_vec()));
        };
        let refused: Result<(), &str> = shard.call(|| {
            change();
            Err("no")
        });
        assert_eq!(refused, Err("no"));
        let panics = || {
            change();
            panic!("on purpose")
        };
        assert!(catch_unwind(AssertUnwindSafe(|| shard.run::<()>(panics))).is_err());
        assert_eq!((shard.get("key"), shard.get("other")), (Some(b"old".to_vec()), None));
        assert_eq!(shard.revision(), 1);
    }

    #[test]
    fn versions_match_the_state_machine() {
        let mut shard = Harness::new().cross_shard().with("key", "1");
        shard.run(|| {
            store::delete("key");
            store::put("key", "2");
            let seen = store::get_versioned("key").unwrap();
            assert_eq!((seen.version, seen.create_revision, seen.mod_revision), (2, 1, 2));
        });
        let kept = shard.get_versioned("key").unwrap();
        assert_eq!((kept.version, kept.create_revision, kept.mod_revision), (2, 1, 2));
        assert!(shard.run(|| store::delete("key")));
        assert!(!shard.run(|| store::delete("key")));
        assert_eq!(shard.revision(), 3, "a call that changes nothing is no commit");
        let shard = shard.with("key", "again");
        assert_eq!(shard.get_versioned("key").unwrap().version, 1);
    }

    #[test]
    fn scans_merge_and_page() {
        let mut shard = Harness::new().cross_shard().with("a/1", "").with("a/2", "").with("b", "");
        let keys = |page: Page| {
            let keys = page.items.into_iter().map(|item| String::from_utf8(item.key).unwrap());
            (keys.collect::<Vec<_>>().join(" "), page.more)
        };
        shard.run(|| {
            store::put("a/3", "");
            store::delete("a/2");
            assert_eq!(keys(store::prefix("a/", 9)), ("a/1 a/3".into(), false));
            assert_eq!(keys(store::scan("", None, 2)), ("a/1 a/3".into(), true));
            assert_eq!(keys(store::scan_reverse("", Some(b"b"), 1)), ("a/3".into(), true));
            assert_eq!(keys(store::scan("b", Some(b"a"), 9)), (String::new(), false));
            assert_eq!(store::get_many(["a/1", "a/2"]).iter().flatten().count(), 1);
        });
        assert_eq!(shard.scan("a/").len(), 2);
    }

    #[test]
    fn context_is_set_by_the_test() {
        let mut shard = Harness::new().with("key", "");
        shard.set_time(5).set_seed(6).set_caller([7; 32]).set_principal("ada", &["till", "clerk"]);
        shard.run(|| {
            assert_eq!((context::revision(), context::time_ms(), context::seed()), (2, 5, 6));
            assert_eq!(context::caller(), [7; 32]);
            assert_eq!(context::principal().as_deref(), Some("ada"));
            assert_eq!(context::roles(), ["clerk", "till"]);
            context::log("é".repeat(200));
        });
        assert_eq!(shard.log_lines(), ["é".repeat(128)]);
    }

    #[test]
    #[should_panic = "a cross-shard call has no revision"]
    fn cross_shard_call_has_no_revision() {
        Harness::new().cross_shard().run(context::revision);
    }

    #[test]
    fn limits_are_enforced() {
        let fails = |call: fn()| {
            let mut shard = Harness::new().cross_shard();
            catch_unwind(AssertUnwindSafe(|| shard.run(call))).unwrap_err();
            assert_eq!(shard.revision(), 0);
        };
        fails(|| store::put("", ""));
        fails(|| store::put([0; KEY_BYTES_MAX + 1], ""));
        fails(|| store::put("key", vec![0; VALUE_BYTES_MAX + 1]));
        fails(|| (0..=WRITES_MAX).for_each(|at| store::put(at.to_string(), "")));
        fails(|| (0..5).for_each(|at| store::put(at.to_string(), vec![0; VALUE_BYTES_MAX])));
    }

    #[test]
    fn call_with_keys_of_several_tags_panics() {
        let mut shard = Harness::new().with("{a}/1", "1").with("{b}/1", "1");
        let mut fails = |call: fn()| {
            let panic = catch_unwind(AssertUnwindSafe(|| shard.run(call))).unwrap_err();
            let text = panic.downcast::<String>().unwrap();
            assert!(text.contains("different tag"), "{text}");
        };
        fails(|| {
            store::get("{a}/1");
            store::put("{b}/1", "2");
        });
        fails(|| assert!(store::exists("{a}/1") && !store::exists("plain")));
        fails(|| drop(store::scan("", None, 9)));
        fails(|| assert!(store::exists("{a}/1") && store::prefix_iter("{empty}/").count() == 0));
        fails(|| drop(store::prefix("{e", 9)));
        shard.run(|| store::put("{a}/2", store::get("{a}/1").unwrap()));
        shard.run(|| assert_eq!(store::prefix_iter("{b}/").count(), 1));
        shard.cross_shard().run(|| assert_eq!(store::range("", None).count(), 3));
    }
}

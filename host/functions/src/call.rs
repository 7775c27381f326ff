//! Executes one function call: obtains an instance, passes the arguments, and collects the result
//! and fuel usage.
//!
//! Guarantees that a call's result depends only on its input and view. Each call gets a new or
//! reset instance, so no state leaks between calls. A guest failure is a [`CallEnd`]; a
//! machine-specific failure is a [`HostError`]. `call/arguments.rs` checks arguments,
//! `call/lower.rs` and `call/lift.rs` convert values, `call/call_fault.rs` classifies errors, and
//! `call/pool.rs` holds idle instances.

#![allow(unsafe_code, reason = "lends the view to an instance that outlives the call")]

use aspen_core::function::{CallEnd, CallInput, CallResult, GuestFault};
use aspen_core::ids::Fuel;
use aspen_core::limits::CALL_FUEL_MAX;
use aspen_core::refusal::Refusal;
use aspen_core::val::encode_vals;
use aspen_core::view::{HostError, View};
use wasmtime::Store;
use wasmtime::component::{Func, Instance};

use self::arguments::Arguments;
use self::call_fault::{CallState, FuelUse, call_fault, cause};
use self::lift::Returned;
use self::lower::Params;
use self::pool::{IdleInstance, KeptInstance, Slot};
use crate::compile::compiler::{Function, ReadyComponent};
use crate::host::call_data::CallData;
use crate::host::call_stop::CallStop;
use crate::profile::class::Class;
use crate::profile::limits::{COPY_OUT_MAX, WASM_PAGE_BYTES};
use crate::profile::prices::{BYTE_FUEL, FREE_MEMORY_BYTES, MEMORY_PAGE_FUEL, VALUE_FUEL};
use crate::reset_bug::{ResetBug, is_injected};

mod abi;
pub(crate) mod arguments;
mod call_fault;
mod lift;
mod lower;
pub(crate) mod pool;

/// Runs a call to completion on this thread. If `may_reuse` is true and the instance can be reset,
/// it is left in `slot`.
pub(crate) fn run(
    slot: &mut Slot<'_>,
    may_reuse: bool,
    function: &Function,
    args: &Arguments,
    view: &dyn View,
    input: &CallInput<'_>,
) -> Result<CallResult, HostError> {
    let component = slot.component;
    let limits = slot.component.class.limits();
    // SAFETY: guest code runs only within this function, and always with new data.
    let mut data = unsafe { CallData::new(view, input, limits, component.manifest.clone()) };
    data.tables.clone_from(&component.tables);
    let (store, kept) = take_store(slot, data);

    // A quantum lets the scheduler preempt the call before it reaches its limit.
    let limit = input.fuel_limit.map_or(CALL_FUEL_MAX, Fuel::get);
    let fuel = input.quantum.map_or(limit, Fuel::get).min(limit);
    let memory_bytes = FREE_MEMORY_BYTES;
    let mut call = Call {
        store,
        is_new_instance: kept.is_none(),
        kept,
        may_reuse,
        function,
        fuel,
        limit,
        memory_bytes,
        charged: 0,
        is_started: false,
    };

    // Only an instance whose function ran to its end is reused.
    match call.run(component, args, input) {
        Ok(end) => {
            let result = call.finish(end, None)?;
            slot.idle = call.reset();
            Ok(result)
        }
        Err(error) if matches!(error.downcast_ref(), Some(CallStop::WrongPath)) => {
            // Clients soon send such calls straight to a coordinator, where reuse pays off.
            if let Some(kept) = call.kept.take() {
                kept.resetter.drop_without_backoff();
            }
            call.finish(CallEnd::Refused(Refusal::WrongPath { fuel: Fuel::default() }), None)
        }
        Err(error) => {
            let state = call.state();
            let cause = cause(&error, &state);
            let result = call.finish(CallEnd::Faulted(call_fault(error, &state)?), cause);
            if is_injected(ResetBug::KeepFaultedInstance) {
                slot.idle = call.kept.map(|kept| IdleInstance { store: call.store, kept });
            }
            result
        }
    }
}

/// Returns the store of the slot's idle instance, or else a new store, with `data` in it.
fn take_store(slot: &mut Slot<'_>, mut data: CallData) -> (Store<CallData>, Option<KeptInstance>) {
    match slot.idle.take() {
        Some(IdleInstance { mut store, kept }) => {
            // The instance keeps its memory, and the call is charged for it as for a new one.
            let before = &store.data().growth;
            data.growth.memory_bytes = before.memory_bytes;
            data.growth.is_refused = is_injected(ResetBug::KeepDeniedGrowth) && before.is_refused;
            *store.data_mut() = data;
            (store, Some(kept))
        }
        None => {
            let mut store = Store::new(slot.component.instance.engine(), data);
            store.limiter(|data| &mut data.growth);
            store.set_hostcall_fuel(COPY_OUT_MAX);
            (store, None)
        }
    }
}

/// A call in progress.
struct Call<'a> {
    store: Store<CallData>,
    /// The store's instance, if it is prepared for reuse.
    kept: Option<KeptInstance>,
    is_new_instance: bool,
    may_reuse: bool,
    function: &'a Function,
    /// The call's initial fuel: its quantum or its limit.
    fuel: u64,
    limit: u64,
    /// The amount of memory for which fuel has already been charged.
    memory_bytes: usize,
    /// The fuel that [`Call::charge`] has deducted.
    charged: u64,
    /// True once the component has been instantiated.
    is_started: bool,
}

impl Call<'_> {
    fn run(
        &mut self,
        component: &ReadyComponent,
        args: &Arguments,
        input: &CallInput<'_>,
    ) -> wasmtime::Result<CallEnd> {
        // Set fuel before instantiating, because start functions and data segments consume it.
        self.store.set_fuel(self.fuel)?;
        if input.cross_shard || self.function.signature.routing.cross_shard {
            self.store.data_mut().allow_cross_shard()?;
        }
        self.charge(BYTE_FUEL * input.args.len() as u64 + VALUE_FUEL * args.values as u64)?;

        let instance = self.start(component)?;
        self.is_started = true;
        self.charge_memory()?;
        let end = self.invoke(&instance, args)?;

        self.store.data().check_reads()?;
        self.charge_memory()?;
        if let CallEnd::Returned(bytes) | CallEnd::Aborted(bytes) = &end {
            self.charge(BYTE_FUEL * bytes.len() as u64)?;
        }
        Ok(end)
    }

    /// Instantiates the component, or charges the same fuel for reusing an instance.
    fn start(&mut self, component: &ReadyComponent) -> wasmtime::Result<Instance> {
        if let Some(KeptInstance { instance, fuel, .. }) = self.kept {
            self.charge(if is_injected(ResetBug::SkipInstanceFuel) { 0 } else { fuel })?;
            return Ok(instance);
        }
        let before = self.store.get_fuel()?;
        let instance = match component.class {
            Class::Small => {
                let instance = component.instance.instantiate(&mut self.store)?;
                // Count this fuel as a call on a reused instance does.
                self.charged += before - self.store.get_fuel()?;
                instance
            }
            Class::Large => {
                self.charge(component.instance_fuel)?;
                // No guest code runs here, and wasmtime's charge for data segments is
                // platform-dependent.
                let fuel = self.store.get_fuel()?;
                self.store.set_fuel(u64::MAX)?;
                let instance = component.instance.instantiate(&mut self.store)?;
                self.store.set_fuel(fuel)?;
                instance
            }
        };

        if self.may_reuse
            && let Some(reusable) = &component.reusable
        {
            let fuel = before - self.store.get_fuel()?;
            // Other replicas may skip this step, so a failure must not become an outcome.
            let resetter = reusable.prepare(&mut self.store, instance).map_err(|error| {
                let error = error.into_boxed_dyn_error();
                CallStop::Machine(HostError::new("preparing an instance for reuse", error))
            })?;
            self.kept = resetter.map(|resetter| KeptInstance { instance, fuel, resetter });
        }
        Ok(instance)
    }

    /// Resets the instance, or drops it if it cannot be reused.
    fn reset(self) -> Option<IdleInstance> {
        let mut store = self.store;
        let mut kept = self.kept?;
        // SAFETY: the resetter was prepared with this store.
        unsafe { kept.resetter.reset(&mut store) }.then_some(IdleInstance { store, kept })
    }

    fn invoke(&mut self, instance: &Instance, args: &Arguments) -> wasmtime::Result<CallEnd> {
        let function = self.export(instance)?;
        let params = Params(&args.vals);
        if self.function.signature.result.is_none() {
            function.typed::<_, ()>(&self.store)?.call(&mut self.store, params)?;
            return Ok(CallEnd::Returned(encode_vals(&[])?));
        }
        let Returned { end, values } =
            function.typed(&self.store)?.call(&mut self.store, params)?;
        self.charge(VALUE_FUEL * values as u64)?;
        Ok(end)
    }

    fn export(&mut self, instance: &Instance) -> wasmtime::Result<Func> {
        let Some(function) = instance.get_func(&mut self.store, self.function.index) else {
            let error = HostError::new("looking up a validated export", "export not found");
            return Err(CallStop::Machine(error).into());
        };
        Ok(function)
    }

    /// Charges for values that cross the guest boundary outside host functions.
    fn charge(&mut self, fuel: u64) -> wasmtime::Result<()> {
        self.charged += fuel.min(self.store.get_fuel()?);
        match self.store.get_fuel()?.checked_sub(fuel) {
            Some(left) => self.store.set_fuel(left),
            None => Err(CallStop::Guest(GuestFault::OutOfFuel).into()),
        }
    }

    /// Charges for memory that the guest has acquired since the last charge.
    fn charge_memory(&mut self) -> wasmtime::Result<()> {
        let has = self.store.data().growth.memory_bytes;
        let pages = has.saturating_sub(self.memory_bytes).div_ceil(WASM_PAGE_BYTES);
        self.memory_bytes = self.memory_bytes.max(has);
        self.charge(MEMORY_PAGE_FUEL * pages as u64)
    }

    fn state(&self) -> CallState {
        let data = self.store.data();
        CallState {
            fuel: FuelUse { total: self.fuel, host: data.host_fuel, boundary: self.charged },
            is_started: self.is_started,
            is_refused_memory: data.growth.is_refused,
            has_logged_cause: GuestFault::Unreachable.cause(&data.log).is_some(),
            abort: GuestFault::of_abort(&data.log),
        }
    }

    /// Builds the result of a finished call. `cause` gives details of a fault.
    fn finish(&mut self, end: CallEnd, cause: Option<String>) -> Result<CallResult, HostError> {
        let left = self.store.get_fuel();
        let left =
            left.map_err(|error| HostError::new("reading fuel", error.into_boxed_dyn_error()))?;
        let data = self.store.data_mut();
        let writes = data.overlay.take_writes();
        let log = std::mem::take(&mut data.log);

        let is_forbidden = self.function.signature.routing.read_only && !writes.is_empty();
        // The counter is stale after a trap.
        let used = if matches!(end, CallEnd::Faulted(_)) { self.fuel } else { self.fuel - left };
        let wrong_path = CallEnd::Refused(Refusal::WrongPath { fuel: Fuel::new(used) });
        let end = match end {
            CallEnd::Refused(_) => wrong_path,
            CallEnd::Faulted(GuestFault::RevisionUnknown | GuestFault::TooManyReads) => end,
            _ if data.needs_other_path() => wrong_path,
            CallEnd::Returned(_) if is_forbidden => CallEnd::Faulted(GuestFault::ReadOnly),
            end => end,
        };

        let is_returned = matches!(end, CallEnd::Returned(_));
        let fuel = match &end {
            // Only a host call raises this, so the counter is exact. It is routine, and the
            // full limit would exhaust the caller's budget.
            CallEnd::Faulted(GuestFault::SchemaChanging) => self.fuel - left,
            // The fuel counter is stale after a trap, so charge the full fuel limit.
            CallEnd::Faulted(_) => self.limit,
            _ => self.fuel - left,
        };
        let writes = if is_returned { writes } else { vec![] };
        Ok(CallResult {
            end,
            fuel: Fuel::new(fuel),
            writes,
            read_key_bytes: data.reads.key_bytes(),
            log,
            cause,
            observed: data.observed,
            is_new_instance: self.is_new_instance,
        })
    }
}

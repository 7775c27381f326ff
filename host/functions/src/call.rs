//! Executes one function call: creates an instance, passes the arguments, and collects the result
//! and fuel usage.
//!
//! Guarantees that a call's result depends only on its input and view. Each call gets a fresh
//! instance, so no state leaks between calls. A guest failure is a [`CallEnd`]; a machine-specific
//! failure is a [`HostError`]. `call/arguments.rs` checks arguments, `call/convert.rs` converts
//! values, and `call/call_fault.rs` classifies errors.

use aspen_core::function::{CallEnd, CallInput, CallResult, GuestFault, Type};
use aspen_core::ids::Fuel;
use aspen_core::val::{Val, encode_vals};
use aspen_core::view::{HostError, View};
use bytes::Bytes;
use wasmtime::component::{Func, Instance, Val as GuestVal};
use wasmtime::{Engine, Store};

use self::arguments::{Arguments, value_fuel};
use self::call_fault::{CallState, call_fault, cause};
use self::convert::lift;
use crate::compile::compiler::{Function, ReadyComponent};
use crate::host::call_data::CallData;
use crate::host::call_stop::CallStop;
use crate::profile::class::Class;
use crate::profile::limits::{COPY_OUT_MAX, WASM_PAGE_BYTES};
use crate::profile::prices::{BYTE_FUEL, FREE_MEMORY_BYTES, MEMORY_PAGE_FUEL};

pub(crate) mod arguments;
mod call_fault;
pub(crate) mod call_slots;
mod convert;

/// Runs a call to completion on this thread.
pub(crate) fn run(
    engine: &Engine,
    component: &ReadyComponent,
    function: &Function,
    args: &Arguments,
    view: &dyn View,
    input: &CallInput<'_>,
) -> Result<CallResult, HostError> {
    let limits = component.class.limits();
    // SAFETY: the store, which holds the data, is dropped in this function, before `view`.
    let data = unsafe { CallData::new(view, input, limits) };
    let mut call = Call {
        store: Store::new(engine, data),
        function,
        fuel: limits.fuel,
        memory_bytes: FREE_MEMORY_BYTES,
        is_started: false,
    };
    match call.run(component, args, input.args.len()) {
        Ok(end) => call.finish(end, None),
        Err(error) => {
            let state = call.state();
            let cause = cause(&error, &state);
            let fault = call_fault(error, &state)?;
            call.finish(CallEnd::Faulted(fault), cause)
        }
    }
}

/// A call in progress.
struct Call<'a> {
    store: Store<CallData>,
    function: &'a Function,
    /// The call's initial fuel.
    fuel: u64,
    /// The amount of memory for which fuel has already been charged.
    memory_bytes: usize,
    /// True once the component has been instantiated.
    is_started: bool,
}

impl Call<'_> {
    fn run(
        &mut self,
        component: &ReadyComponent,
        args: &Arguments,
        args_bytes: usize,
    ) -> wasmtime::Result<CallEnd> {
        self.store.limiter(|data| &mut data.growth);
        self.store.set_hostcall_fuel(COPY_OUT_MAX);
        // Set fuel before instantiating, because start functions and data segments consume it.
        self.store.set_fuel(self.fuel)?;
        self.charge(BYTE_FUEL * args_bytes as u64)?;
        if let Arguments::Typed(_, fuel) = args {
            self.charge(*fuel)?;
        }
        let instance = self.start(component)?;
        self.charge_memory()?;
        let end = match args {
            Arguments::Raw(bytes) => self.run_raw(&instance, bytes),
            Arguments::Typed(vals, _) => self.run_typed(&instance, vals),
        }?;
        self.charge_memory()?;
        if let CallEnd::Returned(bytes) | CallEnd::Aborted(bytes) = &end {
            self.charge(BYTE_FUEL * bytes.len() as u64)?;
        }
        Ok(end)
    }

    /// Instantiates the component.
    fn start(&mut self, component: &ReadyComponent) -> wasmtime::Result<Instance> {
        let instance = match component.class {
            Class::Small => component.instance.instantiate(&mut self.store)?,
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
        self.is_started = true;
        Ok(instance)
    }

    /// Passes bytes using static types, which is 30 times faster than dynamic values.
    fn run_raw(&mut self, instance: &Instance, bytes: &Bytes) -> wasmtime::Result<CallEnd> {
        let function = self.export(instance)?;
        let function = function.typed::<(&[u8],), (Result<Vec<u8>, String>,)>(&self.store)?;
        let (result,) = function.call(&mut self.store, (bytes,))?;
        match result {
            Ok(bytes) => Ok(CallEnd::Returned(encode(&[Val::Bytes(bytes.into())])?)),
            Err(text) => Ok(CallEnd::Aborted(encode(&[Val::String(text)])?)),
        }
    }

    fn run_typed(&mut self, instance: &Instance, vals: &[GuestVal]) -> wasmtime::Result<CallEnd> {
        let function = self.export(instance)?;
        let Some(ty) = &self.function.signature.result else {
            function.call(&mut self.store, vals, &mut [])?;
            return Ok(CallEnd::Returned(encode(&[])?));
        };
        let mut results = [GuestVal::Bool(false)];
        function.call(&mut self.store, vals, &mut results)?;
        let [result] = results;
        let result = lift(result, ty).ok_or(CallStop::Guest(GuestFault::BadInterface))?;
        let fuel = value_fuel(&result);
        let payload = |val: Option<Box<Val>>| val.map(|val| *val).into_iter().collect::<Vec<_>>();
        let end = match (result, ty) {
            (Val::Result(Ok(val)), Type::Result(..)) => CallEnd::Returned(encode(&payload(val))?),
            (Val::Result(Err(val)), Type::Result(..)) => CallEnd::Aborted(encode(&payload(val))?),
            (val, _) => CallEnd::Returned(encode(&[val])?),
        };
        self.charge(fuel)?;
        Ok(end)
    }

    fn export(&mut self, instance: &Instance) -> wasmtime::Result<Func> {
        let function = instance.get_func(&mut self.store, self.function.index);
        let missing = || HostError::new("looking up a validated export", "export not found");
        Ok(function.ok_or_else(|| CallStop::Machine(missing()))?)
    }

    /// Charges for values that cross the guest boundary outside host functions.
    fn charge(&mut self, fuel: u64) -> wasmtime::Result<()> {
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
            is_started: self.is_started,
            is_refused_memory: data.growth.is_refused,
            has_logged_cause: GuestFault::Unreachable.cause(&data.log).is_some(),
        }
    }

    /// Builds the result of a finished call. `cause` gives details of a fault.
    fn finish(self, end: CallEnd, cause: Option<String>) -> Result<CallResult, HostError> {
        let left = self.store.get_fuel();
        let left =
            left.map_err(|error| HostError::new("reading fuel", error.into_boxed_dyn_error()))?;
        let data = self.store.into_data();
        let is_returned = matches!(end, CallEnd::Returned(_));
        let fuel = match &end {
            // The fuel counter is stale after a trap, so charge the full fuel limit.
            CallEnd::Faulted(_) => self.fuel,
            _ => self.fuel - left,
        };
        let writes = if is_returned { data.overlay.into_writes() } else { vec![] };
        Ok(CallResult { end, fuel: Fuel::new(fuel), writes, log: data.log, cause })
    }
}

fn encode(vals: &[Val]) -> Result<Bytes, CallStop> {
    encode_vals(vals).map_err(|_| GuestFault::ResultTooLarge.into())
}

//! Attributes a call's error to either the guest or the host.
//!
//! Guarantees that every replica classifies a guest fault identically, and that an unknown error
//! before instantiation counts as a host failure. [`cause()`] adds human-readable detail, which is
//! excluded from outcomes because part of it comes from wasmtime.

use std::fmt::{self, Display, Write};

use aspen_core::function::{FUEL_CAUSE, GuestFault};
use aspen_core::view::HostError;
use aspen_tables::TableErrorKind;
use wasmtime::{Trap, WasmBacktrace};

use crate::host::call_stop::CallStop;
use crate::instrument::labels::{function_name, slots_exceeded};

/// The prefix of wasmtime's message for an oversized result. The error has no distinct type.
const TOO_MUCH_DATA: &str = "too much data is being copied";

/// The length of the error message prefix to inspect, which is enough to include an address.
const BEGINNING_BYTES: usize = 80;

/// The number of stack frames to report. One is not enough, because the innermost frame is often a
/// helper such as `memcpy`.
const FUNCTIONS_NAMED_MAX: usize = 3;

/// The state of a call when it failed.
pub(super) struct CallState {
    pub fuel: FuelUse,
    /// True if the instance was created, in which case an error of unknown type is attributed to
    /// the guest.
    pub is_started: bool,
    /// True if the guest was denied memory. Any later abort is attributed to that denial.
    pub is_refused_memory: bool,
    /// True if the guest's last log line gives the cause of the failure.
    pub has_logged_cause: bool,
    /// What `unreachable` means after the guest's log lines, which are the same on every replica.
    pub abort: GuestFault,
}

/// What a call has spent its fuel on. The guest's instructions have used the rest.
pub(super) struct FuelUse {
    pub total: u64,
    /// Reads, writes and other host functions.
    pub host: u64,
    /// Arguments, the result, the instance and its memory.
    pub boundary: u64,
}

impl Display for FuelUse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [host, boundary] = [self.host, self.boundary].map(|it| 100 * it / self.total.max(1));
        let code = 100_u64.saturating_sub(host + boundary);
        write!(f, "{code}% on code, {host}% on reads and writes, ")?;
        write!(f, "{boundary}% on arguments, the result and memory")
    }
}

/// Classifies an error as a guest fault or a host failure.
pub(super) fn call_fault(
    error: wasmtime::Error,
    state: &CallState,
) -> Result<GuestFault, HostError> {
    let error = match error.downcast::<CallStop>() {
        Ok(CallStop::Guest(fault)) => return Ok(fault),
        Ok(CallStop::Length(_)) => return Ok(GuestFault::KeyOrValueLength),
        Ok(CallStop::Table(error)) if error.kind() == TableErrorKind::Pending => {
            return Ok(GuestFault::SchemaChanging);
        }
        Ok(CallStop::Timer(_)) => return Ok(GuestFault::Timer),
        Ok(CallStop::Table(_)) => return Ok(GuestFault::Table),
        Ok(stop @ CallStop::WrongPath) => return Err(HostError::new("running a function", stop)),
        Ok(CallStop::Machine(fault)) => return Err(fault),
        Err(error) => error,
    };
    if let Some(trap) = error.downcast_ref::<Trap>() {
        let fault = guest_fault(*trap);
        let fault = fault.ok_or_else(|| HostError::new("running a function", trap.to_string()))?;
        return Ok(match fault {
            GuestFault::Unreachable if state.is_refused_memory => GuestFault::OutOfMemory,
            GuestFault::Unreachable => state.abort.clone(),
            fault => fault,
        });
    }
    if !state.is_started {
        return Err(HostError::new("instantiating a component", error.into_boxed_dyn_error()));
    }
    // Wasmtime has no distinct type for errors raised while lifting values from a guest.
    let is_too_large = error.root_cause().to_string().starts_with(TOO_MUCH_DATA);
    Ok(if is_too_large { GuestFault::ResultTooLarge } else { GuestFault::BadInterface })
}

/// Describes the cause of a guest fault that is not self-explanatory.
pub(super) fn cause(error: &wasmtime::Error, state: &CallState) -> Option<String> {
    match error.downcast_ref::<CallStop>() {
        Some(CallStop::Guest(GuestFault::OutOfFuel)) => return Some(spent_fuel(error, state)),
        Some(CallStop::Length(cause) | CallStop::Timer(cause)) => return Some(cause.clone()),
        Some(CallStop::Table(error)) if error.kind() == TableErrorKind::Corrupt => {
            return Some(format!("{error}; run `aspen table check`"));
        }
        Some(CallStop::Table(error)) => return Some(error.to_string()),
        Some(_) => return None,
        None => {}
    }
    match error.downcast_ref::<Trap>() {
        Some(Trap::OutOfFuel) => Some(spent_fuel(error, state)),
        Some(Trap::UnreachableCodeReached) => {
            let frames = error.downcast_ref::<WasmBacktrace>()?.frames().iter();
            match slots_exceeded(frames.map(|at| (at.module().name(), at.func_name()))) {
                Some(slots) => Some(format!("call stack overflow: exceeded {slots} slots")),
                None if state.has_logged_cause || state.is_refused_memory => None,
                None => running_functions(error).map(|location| format!("aborted {location}")),
            }
        }
        Some(Trap::MemoryOutOfBounds) => {
            let text = "negative address, probably a stack overflow in linear memory";
            is_below_zero(error).then(|| text.into())
        }
        Some(trap) if guest_fault(*trap) != Some(GuestFault::BadInterface) => None,
        _ => {
            let text = error.root_cause().to_string();
            let text = text.strip_prefix("wasm trap: ").unwrap_or(&text);
            let of_allocator = text.strip_prefix("realloc return: ");
            let text = of_allocator.map_or(text.into(), |text| format!("guest allocator: {text}"));
            (!text.starts_with(TOO_MUCH_DATA)).then_some(text)
        }
    }
}

fn spent_fuel(error: &wasmtime::Error, state: &CallState) -> String {
    let place = running_functions(error).map(|place| format!("; it ran out {place}"));
    format!("{FUEL_CAUSE}{}{}", state.fuel, place.unwrap_or_default())
}

/// Lists the innermost functions on the stack. When fuel runs out, the list acts as a profiler
/// sample: the probability that a function appears equals the fraction of the fuel that it
/// consumed.
fn running_functions(error: &wasmtime::Error) -> Option<String> {
    let frames = error.downcast_ref::<WasmBacktrace>()?.frames().iter();
    let mut names: Vec<&str> = frames.filter_map(|at| function_name(at.func_name()?)).collect();
    names.dedup();
    names.truncate(FUNCTIONS_NAMED_MAX);
    (!names.is_empty()).then(|| format!("in function {}", names.join(", called by ")))
}

/// Returns true if the faulting address is negative as a signed number. Wasmtime reports the
/// address only in the message, and only for hardware bounds checks.
fn is_below_zero(error: &wasmtime::Error) -> bool {
    let address = |text: String| {
        let hex = text.strip_prefix("memory fault at wasm address 0x")?.split(' ').next()?;
        u64::from_str_radix(hex, 16).ok()
    };
    let mut addresses = error.chain().filter_map(|part| address(beginning(part)));
    addresses.any(|address| address > i32::MAX as u64)
}

/// Formats only the first few bytes, because a backtrace may have thousands of lines.
fn beginning(of: &dyn Display) -> String {
    struct Beginning(String);
    impl Write for Beginning {
        fn write_str(&mut self, part: &str) -> fmt::Result {
            self.0.push_str(part);
            if self.0.len() < BEGINNING_BYTES { Ok(()) } else { Err(fmt::Error) }
        }
    }
    let mut beginning = Beginning(String::new());
    // The writer fails deliberately once it is full.
    let _ = write!(beginning, "{of}");
    beginning.0
}

/// Converts a trap to a guest fault; returns `None` for a host failure.
fn guest_fault(trap: Trap) -> Option<GuestFault> {
    Some(match trap {
        Trap::OutOfFuel => GuestFault::OutOfFuel,
        Trap::UnreachableCodeReached => GuestFault::Unreachable,
        Trap::MemoryOutOfBounds | Trap::TableOutOfBounds => GuestFault::OutOfBounds,
        Trap::IntegerOverflow | Trap::IntegerDivisionByZero | Trap::BadConversionToInteger => {
            GuestFault::Arithmetic
        }
        Trap::IndirectCallToNull | Trap::BadSignature | Trap::NullReference => {
            GuestFault::BadIndirectCall
        }
        Trap::CannotEnterComponent
        | Trap::CannotLeaveComponent
        | Trap::InvalidChar
        | Trap::StringOutOfBounds
        | Trap::ListOutOfBounds
        | Trap::InvalidDiscriminant
        | Trap::UnalignedPointer => GuestFault::BadInterface,
        // The guest's call depth counter must trap before the native stack overflows, so an
        // overflow is a host failure.
        Trap::StackOverflow | Trap::Interrupt => return None,
        _ => GuestFault::Trap,
    })
}

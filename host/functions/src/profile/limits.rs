//! Component and call limits that are not in `aspen_core::limits`.
//!
//! They determine which components pass the upload check and when a call is aborted, so they are
//! part of the profile: see [`super::PROFILE_VERSION`]. Limits prefixed with `LARGE_` apply to
//! components over 2 MiB. The limits on concurrency and instance reuse affect only speed. Out of
//! scope: fuel (`prices.rs`).

use aspen_core::limits::{GUEST_MEMORY_BYTES_MAX, GUEST_STACK_SLOTS_MAX, TXN_OPS_MAX};

/// Size of the native stack for WebAssembly frames: 64 bytes per slot across all of a guest's core
/// instances. Actual frames are much smaller: see `instrument.rs`.
pub const WASM_STACK_BYTES: usize = 64 << 20;

/// Stack size that a thread needs to run [`crate::WasmFunctions`]: the guest's stack, plus 2 MiB
/// for host functions and the storage code that they call. Untouched pages use no physical memory.
pub const STACK_BYTES: usize = WASM_STACK_BYTES + (2 << 20);

/// Total number of stack slots across a component's core instances, chosen to fit in
/// [`STACK_BYTES`]. Each JavaScript call takes about 1,640, because it enters the interpreter's
/// largest function.
pub const STACK_SLOTS: u64 = 1 << 20;

/// Fixed number of stack slots charged for every frame.
pub const FRAME_SLOTS: u32 = 8;

/// Maximum number of core instances per component. wit-component generates three (module, shim,
/// fix-up).
pub const CORE_INSTANCES_MAX: usize = 4;

/// Maximum number of core instances per large component. componentize-py generates 38.
pub const LARGE_CORE_INSTANCES_MAX: usize = 64;

/// Maximum number of memories per component. The main module has one and the shims have none.
pub const MEMORIES_MAX: usize = 1;

/// Maximum number of tables per component.
pub const TABLES_MAX: usize = 4;

/// Maximum number of tables per large component.
pub const LARGE_TABLES_MAX: usize = 8;

/// Maximum number of functions per component, including imports. Large real-world guests have
/// 5,000.
pub const FUNCTIONS_MAX: usize = 10_000;

/// Maximum number of functions per large component. A Python component has 13,700.
pub const LARGE_FUNCTIONS_MAX: usize = 30_000;

/// Maximum number of function imports across a large component's modules. A Python component has
/// 2,300.
pub const LARGE_IMPORTS_MAX: usize = 10_000;

/// Maximum number of globals per component, which ensures that the instance data fits in a pool
/// slot. Real-world components have fewer than ten.
pub const GLOBALS_MAX: usize = 1000;

/// Maximum number of globals per large component.
pub const LARGE_GLOBALS_MAX: usize = 4_000;

/// Maximum size of a function body. For maliciously crafted code, compile time is quadratic in the
/// body size. The 64 KiB limit is above the largest body measured in real-world components (55
/// KiB).
pub const BODY_BYTES_MAX: usize = 64 << 10;

/// Maximum size of a function body in a large component. The largest bodies measured are 172 KB
/// (JavaScript) and 427 KB (Python).
pub const LARGE_BODY_BYTES_MAX: usize = 512 << 10;

/// Maximum number of locals per function, including parameters. The most measured in a real guest
/// is 549.
pub const LOCALS_MAX: usize = 1000;

/// Maximum block nesting depth per function.
pub const NESTING_MAX: usize = 250;

/// Maximum block nesting depth per function in a large component.
pub const LARGE_NESTING_MAX: usize = 1000;

/// Maximum number of canonical ABI adapters per component. Each imported or exported function needs
/// one.
pub const CANONICALS_MAX: usize = 1000;

/// Maximum number of nested components per large component. One is needed to name the exported
/// types.
pub const LARGE_NESTED_MAX: usize = 1;

/// Minimum number of stack slots for each core module of a large component.
pub const LARGE_LEAST_SLOTS: u64 = 256;

/// Number of stack slots shared by a large component's core modules. Each module's share is
/// proportional to its size.
pub const LARGE_SHARED_SLOTS: u64 =
    STACK_SLOTS - LARGE_CORE_INSTANCES_MAX as u64 * LARGE_LEAST_SLOTS;

/// Maximum size of a single copy out of the guest, as counted by wasmtime. Equal to the guest
/// memory limit.
pub const COPY_OUT_MAX: usize = GUEST_MEMORY_BYTES_MAX;

/// Maximum number of keys in one `get-many`. Equal to the limit for a client's request.
pub const GET_MANY_KEYS_MAX: usize = TXN_OPS_MAX;

/// Size of a guest memory page.
pub const WASM_PAGE_BYTES: usize = 64 << 10;

/// Maximum number of lines that a call may log; further lines are dropped. Logs are local to each
/// node, are intended for its operator, and are not replicated.
pub const LOG_LINES_MAX: usize = 64;

/// Maximum length of a log line in bytes. Longer lines are truncated.
pub const LOG_LINE_BYTES_MAX: usize = 256;

/// Maximum number of concurrent calls per process; further calls wait. Running and idle instances
/// share this limit, which bounds their memory to 32 x 16 MiB.
pub const CONCURRENT_CALLS_MAX: usize = 32;

/// Maximum number of concurrent calls to large components per process. Limits their memory to 8 x
/// 64 MiB.
pub const LARGE_CONCURRENT_CALLS_MAX: usize = 8;

/// Maximum number of calls that one instance serves. A reset restores every page that any of the
/// instance's calls has written, so resets become slower over time.
pub const REUSE_CALLS_MAX: u32 = 4096;

/// Number of calls that an instance must serve to repay the cost of preparing it for reuse.
pub const REUSE_CALLS_MIN: u32 = 8;

/// Maximum number of calls between attempts to reuse an instance. The interval doubles whenever an
/// instance serves fewer than [`REUSE_CALLS_MIN`] calls, for example because it faults.
pub const REUSE_BACKOFF_MAX: u32 = 1024;

/// Maximum amount of memory that a reset restores in addition to static data. Beyond this amount,
/// the instance is dropped so that it does not slow down later calls.
pub const RESET_BYTES_MAX: usize = 256 << 10;

/// Maximum amount of memory that a reset restores for a large component. A transfer in Python or
/// JavaScript writes about 0.5 MiB.
pub const LARGE_RESET_BYTES_MAX: usize = 4 << 20;

/// Maximum size of the static data of a reusable small component. The component cache keeps a copy
/// of this data.
pub const IMAGE_BYTES_MAX: usize = 1 << 20;

const _: () = assert!(CORE_INSTANCES_MAX as u64 * GUEST_STACK_SLOTS_MAX as u64 <= STACK_SLOTS);
const _: () = assert!(LARGE_CORE_INSTANCES_MAX as u64 * LARGE_LEAST_SLOTS < STACK_SLOTS);

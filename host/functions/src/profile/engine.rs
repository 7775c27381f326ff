//! Wasmtime settings and the WebAssembly features that functions may use.
//!
//! Guarantees the same outcome on every machine: nondeterministic proposals are disabled, NaNs are
//! canonicalized, and fuel is metered. The optimization level and the pool affect only speed.
//!
//! Also defines the fuel cost of each instruction.
//!
//! A million units of fuel take well under 1 ms in ordinary code. Loads and stores are priced at a
//! fifth of a cache miss (130 ns), so a guest that makes all of them miss can take up to 5 ms; see
//! `aspen-load attacks`. The scheduler measures time, so such a guest gains no larger share.
//! Unlisted instructions have wasmtime's default cost of 1 or 0. Other costs are in `prices.rs`.

use std::num::NonZeroUsize;

use aspen_core::limits::GUEST_TABLE_ELEMENTS_MAX;
use wasmtime::{
    Config, Enabled, Inlining, InstanceAllocationStrategy, OperatorCost, OptLevel,
    PoolingAllocationConfig, Strategy,
};

use super::class::Class;
use super::limits::{FRAME_SLOTS, MEMORIES_MAX, STACK_BYTES, STACK_SLOTS, WASM_STACK_BYTES};

/// Maximum call depth that the stack slots allow.
const FRAMES_MAX: usize = STACK_SLOTS as usize / FRAME_SLOTS as usize;

/// Maximum size of the instance data of a component or core module. This is far more than any
/// component that passes the upload check needs (10,000 functions and 1,000 globals need 0.5 MiB),
/// so the instance pool never affects an outcome.
const INSTANCE_BYTES_MAX: usize = 16 << 20;

/// Memory kept resident in a pool slot between calls. This is enough for a small guest, and reduces
/// the cost of a call from 27 us to 8 us.
const KEEP_RESIDENT_BYTES: usize = 256 << 10;

/// The amount of memory kept resident per pool slot if the kernel cannot report dirty pages, which
/// makes clearing the memory more expensive.
const KEEP_RESIDENT_BLIND_BYTES: usize = 128 << 10;

/// The WebAssembly features that functions may use, all of them deterministic. This is a macro
/// because wasmparser and wasmtime use different versions of the type.
macro_rules! features {
    ($features:ty) => {
        <$features>::MUTABLE_GLOBAL
            | <$features>::SATURATING_FLOAT_TO_INT
            | <$features>::SIGN_EXTENSION
            | <$features>::MULTI_VALUE
            | <$features>::BULK_MEMORY
            | <$features>::REFERENCE_TYPES
            | <$features>::FLOATS
            | <$features>::EXTENDED_CONST
            | <$features>::COMPONENT_MODEL
    };
}

/// Returns the features that the upload check allows.
pub(crate) fn features() -> wasmparser::WasmFeatures {
    features!(wasmparser::WasmFeatures)
}

/// Returns the engine settings for a class. `level` and `pool` affect only speed.
pub(crate) fn config(class: Class, level: OptLevel, pool: bool) -> Config {
    let mut config = Config::new();
    config.strategy(Strategy::Cranelift);
    config.cranelift_opt_level(level);
    config.compiler_inlining(Inlining::No);
    config.wasm_features(wasmtime::WasmFeatures::all(), false);
    config.wasm_features(features!(wasmtime::WasmFeatures), true);
    config.cranelift_nan_canonicalization(true);
    config.relaxed_simd_deterministic(true);
    config.shared_memory(false);
    config.concurrency_support(false);
    config.consume_fuel(true);
    config.operator_cost(operator_cost());
    config.epoch_interruption(false);
    config.max_wasm_stack(WASM_STACK_BYTES);
    config.async_stack_size(STACK_BYTES);
    // On some systems, copy-on-write initialization skips the fuel charge for data segments. A
    // large component has 10 MiB of data, too much to copy per call, so it uses copy-on-write and
    // the fuel for its data is charged separately.
    config.memory_init_cow(class == Class::Large);
    // Backtraces help diagnose guest stack overflows. They are never part of an outcome.
    config.wasm_backtrace_max_frames(NonZeroUsize::new(FRAMES_MAX));
    config.generate_address_map(false);
    config.native_unwind_info(false);
    // The simulation has no threads.
    config.parallel_compilation(!cfg!(madsim));
    config.allocation_strategy(if pool {
        InstanceAllocationStrategy::Pooling(pooling(class))
    } else {
        InstanceAllocationStrategy::OnDemand
    });
    config
}

/// Returns the settings for a compile-only process: no pool, to save address space, and one thread
/// for a small component. The compiled code is identical.
pub(crate) fn config_to_compile(class: Class, level: OptLevel) -> Config {
    let mut config = config(class, level, false);
    config.parallel_compilation(class == Class::Large);
    config
}

/// Returns the settings for an interpreter of portable code.
pub(crate) fn portable(class: Class) -> wasmtime::Result<Config> {
    let mut config = config(class, OptLevel::None, false);
    config.target("pulley64")?;
    Ok(config)
}

/// Returns the instance pool settings.
fn pooling(class: Class) -> PoolingAllocationConfig {
    let limits = class.limits();
    // Idle instances can occupy every slot, and wasmtime needs spare ones: it claims a slot while
    // unloading a module, and does not search its free lists atomically.
    let slots = 2 * limits.concurrent_calls as u32;
    let instances = limits.core_instances as u32;
    let tables = limits.tables as u32;
    let sees_written_pages = PoolingAllocationConfig::is_pagemap_scan_available();
    let keep = if sees_written_pages { KEEP_RESIDENT_BYTES } else { KEEP_RESIDENT_BLIND_BYTES };
    let mut pool = PoolingAllocationConfig::new();
    pool.total_component_instances(slots)
        .total_core_instances(slots * instances)
        .total_memories(slots * MEMORIES_MAX as u32)
        .total_tables(slots * tables)
        .max_core_instances_per_component(instances)
        .max_memories_per_component(MEMORIES_MAX as u32)
        .max_tables_per_component(tables)
        .max_memories_per_module(MEMORIES_MAX as u32)
        .max_tables_per_module(tables)
        .max_component_instance_size(INSTANCE_BYTES_MAX)
        .max_core_instance_size(INSTANCE_BYTES_MAX)
        .max_memory_size(limits.memory_bytes)
        .table_elements(GUEST_TABLE_ELEMENTS_MAX)
        .linear_memory_keep_resident(keep)
        .table_keep_resident(keep)
        .max_unused_warm_slots(slots / 2)
        .pagemap_scan(if sees_written_pages { Enabled::Yes } else { Enabled::No });
    pool
}

/// Returns the cost table for wasmtime.
pub(super) fn operator_cost() -> OperatorCost {
    let mut cost = OperatorCost::new();
    macro_rules! set {
        ($fuel:literal: $($operator:ident)*) => { $( cost.$operator = $fuel; )* };
    }
    set!(32: I32Load I64Load F32Load F64Load I32Load8S I32Load8U I32Load16S I32Load16U);
    set!(32: I64Load8S I64Load8U I64Load16S I64Load16U I64Load32S I64Load32U);
    set!(10: I32Store I64Store F32Store F64Store I32Store8 I32Store16);
    set!(10: I64Store8 I64Store16 I64Store32);
    set!(2: Br BrIf BrTable);
    set!(3: I32TruncF32S I32TruncF32U I32TruncF64S I32TruncF64U I64TruncF32S I64TruncF32U);
    set!(3: I64TruncF64S I64TruncF64U I32TruncSatF32S I32TruncSatF32U I32TruncSatF64S);
    set!(3: I32TruncSatF64U I64TruncSatF32S I64TruncSatF32U I64TruncSatF64S I64TruncSatF64U);
    set!(3: F32ConvertI32S F32ConvertI32U F32ConvertI64S F32ConvertI64U F64ConvertI32S);
    set!(3: F64ConvertI32U F64ConvertI64S F64ConvertI64U);
    set!(14: I32DivS I32DivU I32RemS I32RemU I64DivS I64DivU I64RemS I64RemU DataDrop);
    set!(12: F32Add F32Sub F32Min F32Max F32Nearest F32Ceil F32Floor F32Trunc);
    set!(12: F64Add F64Sub F64Min F64Max F64Nearest F64Ceil F64Floor F64Trunc);
    set!(12: F64PromoteF32 F32DemoteF64);
    // Multiplying denormal operands takes 40 ns on Intel CPUs.
    set!(40: F32Mul F64Mul);
    set!(48: F32Div F64Div F32Sqrt F64Sqrt);
    set!(4: Call CallIndirect TableGet);
    set!(30: ElemDrop);
    set!(100: TableSet MemoryGrow TableGrow);
    set!(200: RefFunc);
    set!(26: MemoryCopy MemoryInit TableFill TableCopy TableInit);
    // Even a zero-length `memory.fill` takes 65 ns on Intel CPUs.
    set!(90: MemoryFill);
    cost.variable.memory_grow_per_page = 255;
    cost.variable.table_fill_per_element = 4;
    cost.variable.table_copy_per_element = 8;
    cost.variable.table_init_per_element = 8;
    cost.variable.table_grow_per_element = 8;
    cost
}

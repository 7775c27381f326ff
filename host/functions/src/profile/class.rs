//! The two classes of components, and the limits of each.
//!
//! A component is *large* if it exceeds 2 MiB, or declares that it bundles an interpreter. Large
//! components have separate limits, a separate engine and pool, and a low concurrency limit, so
//! they do not starve small ones. Guarantees that the class depends only on the bytes, so all
//! replicas agree on it. The values are in `limits.rs`.

use aspen_core::limits::{
    COMPONENT_BYTES_MAX, GUEST_MEMORY_BYTES_MAX, GUEST_STACK_SLOTS_MAX, LARGE_COMPONENT_BYTES_MAX,
    LARGE_GUEST_MEMORY_BYTES_MAX,
};
use aspen_tables::component::custom_sections;

use super::limits::{
    BODY_BYTES_MAX, CANONICALS_MAX, CONCURRENT_CALLS_MAX, CORE_INSTANCES_MAX, FUNCTIONS_MAX,
    GLOBALS_MAX, LARGE_BODY_BYTES_MAX, LARGE_CONCURRENT_CALLS_MAX, LARGE_CORE_INSTANCES_MAX,
    LARGE_FUNCTIONS_MAX, LARGE_GLOBALS_MAX, LARGE_IMPORTS_MAX, LARGE_LEAST_SLOTS, LARGE_NESTED_MAX,
    LARGE_NESTING_MAX, LARGE_SHARED_SLOTS, LARGE_TABLES_MAX, LOCALS_MAX, NESTING_MAX, TABLES_MAX,
};

/// The custom section with which a component of any size asks for the limits of an interpreter.
pub const INTERPRETER_SECTION: &str = "aspen:interpreter";

/// A component's class, which determines its limits and engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// Ordinary compiled code, up to 2 MiB.
    Small,
    /// A component that bundles an interpreter.
    Large,
}

/// The limits of a class.
#[derive(Debug)]
pub(crate) struct Limits {
    /// Maximum size of the component in bytes.
    pub bytes: usize,
    /// Maximum number of core modules; the same limit applies to core instances.
    pub core_instances: usize,
    /// Maximum number of tables across all modules.
    pub tables: usize,
    /// Maximum number of functions, including imports.
    pub functions: usize,
    /// Maximum number of function imports across all modules, whether from other modules or from
    /// the host.
    pub imports: usize,
    /// Maximum number of globals across all modules.
    pub globals: usize,
    /// Maximum size of one function body in bytes.
    pub body_bytes: usize,
    pub locals: usize,
    /// Maximum block nesting depth per function.
    pub nesting: usize,
    /// Maximum number of canonical ABI adapters between component functions and core functions.
    pub canonicals: usize,
    /// Maximum number of nested components, which may only assign types to exports.
    pub nested: usize,
    pub memory_bytes: usize,
    /// Maximum number of concurrent calls in this process.
    pub concurrent_calls: usize,
}

static SMALL: Limits = Limits {
    bytes: COMPONENT_BYTES_MAX,
    core_instances: CORE_INSTANCES_MAX,
    tables: TABLES_MAX,
    functions: FUNCTIONS_MAX,
    imports: FUNCTIONS_MAX,
    globals: GLOBALS_MAX,
    body_bytes: BODY_BYTES_MAX,
    locals: LOCALS_MAX,
    nesting: NESTING_MAX,
    canonicals: CANONICALS_MAX,
    nested: 0,
    memory_bytes: GUEST_MEMORY_BYTES_MAX,
    concurrent_calls: CONCURRENT_CALLS_MAX,
};

/// The limits for large components, based on the largest real ones: Python (componentize-py 0.25)
/// is 18 MB with 38 modules, 13,700 functions (largest 427 KB) and 2,300 imports.
static LARGE: Limits = Limits {
    bytes: LARGE_COMPONENT_BYTES_MAX,
    core_instances: LARGE_CORE_INSTANCES_MAX,
    tables: LARGE_TABLES_MAX,
    functions: LARGE_FUNCTIONS_MAX,
    imports: LARGE_IMPORTS_MAX,
    globals: LARGE_GLOBALS_MAX,
    body_bytes: LARGE_BODY_BYTES_MAX,
    locals: LOCALS_MAX,
    nesting: LARGE_NESTING_MAX,
    canonicals: CANONICALS_MAX,
    nested: LARGE_NESTED_MAX,
    memory_bytes: LARGE_GUEST_MEMORY_BYTES_MAX,
    concurrent_calls: LARGE_CONCURRENT_CALLS_MAX,
};

impl Class {
    /// Returns the class of a component, which may be invalid or exceed the limits of every class.
    pub(crate) fn of(component: &[u8]) -> Class {
        let is_large = component.len() > COMPONENT_BYTES_MAX
            || custom_sections(component, INTERPRETER_SECTION).next().is_some();
        if is_large { Class::Large } else { Class::Small }
    }

    /// Returns the limits of this class.
    pub(crate) fn limits(self) -> &'static Limits {
        match self {
            Class::Small => &SMALL,
            Class::Large => &LARGE,
        }
    }

    /// Returns the number of stack slots for a core module. `code` is the module's code size and
    /// `all` is the code size of the whole component. The modules of a large component have at most
    /// one instance each and share the slots in proportion to their size.
    pub(crate) fn stack_slots(self, code: u64, all: u64) -> u32 {
        match self {
            Class::Small => GUEST_STACK_SLOTS_MAX,
            Class::Large => (LARGE_LEAST_SLOTS + LARGE_SHARED_SLOTS * code / all.max(1)) as u32,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::limits::STACK_SLOTS;
    use super::*;

    #[test]
    fn stack_of_all_modules_of_a_large_component_fits_a_thread() {
        let codes = [5_949_324, 373_500, 231_005, 5, 5, 0];
        let all = codes.iter().sum();
        let slots = codes.map(|code| u64::from(Class::Large.stack_slots(code, all)));
        assert!(slots.iter().sum::<u64>() <= STACK_SLOTS);
        assert_eq!(slots[5], LARGE_LEAST_SLOTS);
        assert_eq!(Class::Large.stack_slots(0, 0), LARGE_LEAST_SLOTS as u32);
        let of_many = (0..LARGE.core_instances).map(|_| Class::Large.stack_slots(1, 64));
        assert!(of_many.map(u64::from).sum::<u64>() <= STACK_SLOTS);
    }
}

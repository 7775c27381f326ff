//! Decides whether a component's instances can be reused.
//!
//! Guarantees that the only state that an eligible component can modify is its linear memory and
//! its globals, and that all its instances start in the same state. The rules are allow-lists, so a
//! new WebAssembly feature is ineligible until it is listed here. The input must be valid.

use wasmparser::{BinaryReaderError, CanonicalFunction, Operator, Parser, Payload};

use super::reset::{LOCATE, MEMORY, RESET, SWAP};
use crate::reset_bug::{ResetBug, is_injected};

/// Maximum size of a global's initializer, which limits the size of the generated functions.
const INITIALIZER_BYTES_MAX: usize = 32;

/// Returns true if `name` could collide with an export that `reset.rs` adds.
pub(crate) fn is_reserved(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    [RESET, SWAP, LOCATE, MEMORY].iter().any(|reserved| name.starts_with(reserved))
}

/// Returns true if restoring memory and globals resets an instance of `component` exactly.
pub(super) fn is_eligible(component: &[u8]) -> Result<bool, BinaryReaderError> {
    let mut has_lifted = false;
    for payload in Parser::new(0).parse_all(component) {
        let is_allowed = match payload? {
            Payload::CodeSectionEntry(body) => all(body.get_operators_reader()?, is_resettable)?,
            Payload::GlobalSection(globals) => all(globals, |it| {
                it.init_expr.get_binary_reader().bytes_remaining() <= INITIALIZER_BYTES_MAX
            })?,
            Payload::ExportSection(exports) => all(exports, |it| !is_reserved(it.name))?,
            Payload::ComponentExportSection(exports) => {
                all(exports, |it| !is_reserved(it.name.name))?
            }
            Payload::ComponentCanonicalSection(functions) => all(functions, |it| match it {
                CanonicalFunction::Lift { .. } => {
                    has_lifted = true;
                    true
                }
                // Until a function is lifted, only imports can be lowered. Lowering a lifted
                // function creates an adapter module with its own state.
                CanonicalFunction::Lower { .. } => !has_lifted,
                _ => false,
            })?,
            Payload::Version { .. }
            | Payload::TypeSection(_)
            | Payload::ImportSection(_)
            | Payload::FunctionSection(_)
            | Payload::TableSection(_)
            | Payload::MemorySection(_)
            | Payload::ElementSection(_)
            | Payload::DataCountSection { .. }
            | Payload::DataSection(_)
            | Payload::CodeSectionStart { .. }
            | Payload::ModuleSection { .. }
            | Payload::InstanceSection(_)
            | Payload::CoreTypeSection(_)
            | Payload::ComponentSection { .. }
            | Payload::ComponentInstanceSection(_)
            | Payload::ComponentAliasSection(_)
            | Payload::ComponentTypeSection(_)
            | Payload::ComponentImportSection(_)
            | Payload::CustomSection(_)
            | Payload::End(_) => true,
            // This includes start functions, which can read the first caller's data.
            _ => false,
        };
        if !is_allowed && !is_injected(ResetBug::IgnoreEligibility) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn all<T>(
    items: impl IntoIterator<Item = Result<T, BinaryReaderError>>,
    mut is_allowed: impl FnMut(T) -> bool,
) -> Result<bool, BinaryReaderError> {
    items.into_iter().try_fold(true, |all, item| Ok(all && is_allowed(item?)))
}

/// Returns true if the instruction modifies nothing except locals, globals and linear memory.
fn is_resettable(operator: Operator<'_>) -> bool {
    macro_rules! proposal {
        ($(@$proposal:ident $name:ident $({ $($field:tt)* })? => $visit:ident $arity:tt)*) => {
            match operator {
                $(Operator::$name { .. } => stringify!($proposal),)*
                _ => "unknown",
            }
        };
    }
    let proposal = wasmparser::for_each_operator!(proposal);
    matches!(proposal, "mvp" | "sign_extension" | "saturating_float_to_int")
        || matches!(
            operator,
            Operator::MemoryCopy { .. }
                | Operator::MemoryFill { .. }
                | Operator::MemoryInit { .. }
                | Operator::RefFunc { .. }
                | Operator::RefIsNull
                | Operator::RefNull { .. }
                | Operator::TableGet { .. }
                | Operator::TableSize { .. }
                | Operator::TypedSelect { .. }
        )
}

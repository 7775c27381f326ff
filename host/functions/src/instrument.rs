//! Tracks call depth inside the guest, so that the recursion limit is deterministic.
//!
//! Native stack depth depends on the compiler and CPU: the same code reached a depth of 16,376 in
//! one engine and 65 in another. Every core module therefore gets an extra global that counts the
//! remaining stack slots. Each function reserves the slots that it needs (its share) on entry and
//! releases them on exit:
//!
//! ```text
//! (func ...)  ==>  (func ...
//!                    (if (i32.lt_u (global.get $left) (i32.const SHARE)) (then unreachable))
//!                    (global.set $left (i32.sub (global.get $left) (i32.const SHARE)))
//!                    (block (result ...) BODY with every `return` as a branch to this block)
//!                    (global.set $left (i32.add (global.get $left) (i32.const SHARE))))
//! ```
//!
//! SHARE = 8 + locals + operands + body bytes / 32. The last term covers values that the optimizer
//! hoists out of loops. Each such value takes 7 bytes of code and 8 bytes of stack frame, so 64
//! bytes of native stack per slot suffice for any function. Guarantees the same maximum call depth
//! at every optimization level. If the native stack overflows before the slots run out, that is a
//! host failure. The input is valid WebAssembly, because the compiler runs the upload check first.
//! `instrument/facts.rs` computes the shares, `instrument/counter.rs` rewrites a module, and
//! `instrument/labels.rs` determines whether a trap was caused by slot exhaustion.
//!
//! The same pass adds the exports that reset an instance (`instrument/reset.rs`) if the component
//! is eligible for reuse (`instrument/eligibility.rs`).

use std::convert::Infallible;

use wasm_encoder as encoder;
use wasm_encoder::reencode::{Error, Reencode, ReencodeComponent};
use wasmparser::{BinaryReaderError, Parser, Payload, Validator};

use self::counter::module;
use self::reset::ResetExports;
use crate::profile::class::Class;
use crate::profile::engine::features;

mod counter;
pub(crate) mod eligibility;
pub(crate) mod facts;
pub(crate) mod labels;
pub(crate) mod reset;

/// Returns the component with a depth counter in each of its core modules.
pub(crate) fn component(bytes: &[u8]) -> Result<Vec<u8>, Error> {
    let rewritten = rewrite(bytes, ResetExports::new(bytes)?)?;
    // The added exports can exceed the validator's limits on types. Function bodies are skipped.
    let mut validator = Validator::new_with_features(features());
    let is_valid = Parser::new(0)
        .parse_all(&rewritten)
        .all(|payload| payload.is_ok_and(|it| validator.payload(&it).is_ok()));
    if is_valid { Ok(rewritten) } else { rewrite(bytes, None) }
}

fn rewrite(bytes: &[u8], reset: Option<ResetExports>) -> Result<Vec<u8>, Error> {
    let mut component = encoder::Component::new();
    let class = Class::of(bytes);
    let code = code_bytes(bytes)?;
    let mut modules = Modules { class, code, next: 0, reset };
    modules.parse_component(&mut component, Parser::new(0), bytes)?;
    if let Some(reset) = modules.reset {
        reset.extend_component(&mut component);
    }
    Ok(component.finish())
}

/// Returns the size in bytes of the code in a module, or in all modules of a component.
fn code_bytes(bytes: &[u8]) -> Result<u64, BinaryReaderError> {
    let mut code = 0;
    for payload in Parser::new(0).parse_all(bytes) {
        if let Payload::CodeSectionStart { range, .. } = payload? {
            code += range.len() as u64;
        }
    }
    Ok(code)
}

/// Copies a component and instruments its core modules.
struct Modules {
    class: Class,
    /// Total size of the code in all modules, in bytes.
    code: u64,
    /// Index of the next module.
    next: usize,
    /// `None` if instances cannot be reused.
    reset: Option<ResetExports>,
}

impl Reencode for Modules {
    type Error = Infallible;
}

impl ReencodeComponent for Modules {
    fn parse_component_submodule(
        &mut self,
        component: &mut encoder::Component,
        _parser: Parser,
        bytes: &[u8],
    ) -> Result<(), Error> {
        let code = code_bytes(bytes)?;
        let slots = self.class.stack_slots(code, self.code);
        let facts = facts::facts(bytes)?;
        let mut module = module(bytes, &facts, slots, self.next)?;
        if let Some(reset) = &mut self.reset {
            module = reset.extend_module(self.next, &facts, module)?;
        }
        component.section(&encoder::ModuleSection(&module));
        self.next += 1;
        Ok(())
    }

    /// Drops a custom section of the component, as `counter.rs` does for core modules.
    fn parse_component_custom_section(
        &mut self,
        _component: &mut encoder::Component,
        _section: wasmparser::CustomSectionReader<'_>,
    ) -> Result<(), Error> {
        Ok(())
    }
}

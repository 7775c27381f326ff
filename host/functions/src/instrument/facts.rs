//! Facts about a core module: its functions, imports and globals.
//!
//! Instrumentation uses these facts to compute how many stack slots each function needs, and the
//! upload check compares them with its limits. The caller must have validated the module.

use std::collections::BTreeMap;
use std::fmt;

use wasmparser::{
    BinaryReaderError, FuncType, FuncValidatorAllocations, FunctionBody, KnownCustom, Name,
    NameSectionReader, OperatorsReader, Parser, Payload, ValType, ValidPayload, Validator,
};

use crate::profile::engine::features;
use crate::profile::limits::{FRAME_SLOTS, STACK_SLOTS};

/// Number of bytes of function body for which one additional stack slot is charged.
const BODY_BYTES_PER_SLOT: usize = 32;

/// Function names are truncated to this length, so that three names fit on one line of an error
/// message.
const NAME_BYTES_MAX: usize = 80;

/// Facts about one function of a core module.
#[derive(Clone, Debug)]
pub(crate) struct FunctionFacts {
    /// Number of parameters and locals.
    pub locals: usize,
    /// Maximum operand stack height.
    pub operands: usize,
    /// The deepest nesting of blocks.
    pub nesting: usize,
    /// Body size in bytes.
    pub bytes: usize,
    pub(super) results: Vec<ValType>,
}

impl FunctionFacts {
    /// Returns the number of stack slots that one call uses.
    pub(super) fn share(&self) -> i32 {
        let values = (self.locals + self.operands + self.bytes / BODY_BYTES_PER_SLOT) as u32;
        (FRAME_SLOTS + values).min(STACK_SLOTS as u32 + 1) as i32
    }
}

/// Facts about a core module.
#[derive(Debug, Default)]
pub(crate) struct ModuleFacts {
    /// The module's own functions, in order.
    pub functions: Vec<FunctionFacts>,
    /// Number of imported functions.
    pub imports: usize,
    /// Number of globals, both imported and locally defined.
    pub globals: u32,
    pub(super) types: Vec<FuncType>,
    pub(super) has_global_section: bool,
    /// Truncated function names by index, if the module has a name section.
    pub(super) names: BTreeMap<u32, String>,
}

/// Collects the facts about a core module, which must be valid.
pub(crate) fn facts(module: &[u8]) -> Result<ModuleFacts, BinaryReaderError> {
    let mut facts = ModuleFacts::default();
    let mut type_of: Vec<u32> = vec![];
    let mut validator = Validator::new_with_features(features());
    let mut allocations = FuncValidatorAllocations::default();
    for payload in Parser::new(0).parse_all(module) {
        let payload = payload?;
        match &payload {
            Payload::TypeSection(section) => {
                for ty in section.clone().into_iter_err_on_gc_types() {
                    facts.types.push(ty?);
                }
            }
            Payload::ImportSection(section) => {
                for import in section.clone().into_imports() {
                    match import?.ty {
                        wasmparser::TypeRef::Global(_) => facts.globals += 1,
                        wasmparser::TypeRef::Func(_) => facts.imports += 1,
                        _ => {}
                    }
                }
            }
            Payload::FunctionSection(section) => {
                for ty in section.clone() {
                    type_of.push(ty?);
                }
            }
            Payload::GlobalSection(section) => {
                facts.globals += section.count();
                facts.has_global_section = true;
            }
            Payload::CustomSection(section) => {
                if let KnownCustom::Name(section) = section.as_known() {
                    facts.names = function_names(section);
                }
            }
            _ => {}
        }
        if let ValidPayload::Func(function, body) = validator.payload(&payload)? {
            let mut function = function.into_validator(allocations);
            let ty = &facts.types[type_of[facts.functions.len()] as usize];
            let results = ty.results().to_vec();
            facts.functions.push(function_facts(&mut function, &body, results)?);
            allocations = function.into_allocations();
        }
    }
    Ok(facts)
}

/// Reads names, stopping at the first malformed one. Validation ignores custom sections, so a
/// malformed name must not cause an error here either.
fn function_names(section: NameSectionReader<'_>) -> BTreeMap<u32, String> {
    let names = section.into_iter().map_while(Result::ok).filter_map(|names| match names {
        Name::Function(names) => Some(names.into_iter().map_while(Result::ok)),
        _ => None,
    });
    names.flatten().map(|naming| (naming.index, printable(naming.name))).collect()
}

/// Demangles a symbol, and truncates the result to [`NAME_BYTES_MAX`].
fn printable(symbol: &str) -> String {
    /// Stops the demangler at the limit, because a short symbol can stand for a huge name.
    struct Truncated(String);
    impl fmt::Write for Truncated {
        fn write_str(&mut self, part: &str) -> fmt::Result {
            let end = part.floor_char_boundary(NAME_BYTES_MAX - self.0.len());
            self.0.push_str(&part[..end]);
            if end == part.len() { Ok(()) } else { Err(fmt::Error) }
        }
    }

    let mut name = Truncated(String::new());
    // The only error is that of a truncation.
    let _ = fmt::write(&mut name, format_args!("{:#}", rustc_demangle::demangle(symbol)));
    name.0.replace(char::is_control, "?")
}

fn function_facts(
    function: &mut wasmparser::FuncValidator<wasmparser::ValidatorResources>,
    body: &FunctionBody<'_>,
    results: Vec<ValType>,
) -> Result<FunctionFacts, BinaryReaderError> {
    let mut reader = body.get_binary_reader();
    function.read_locals(&mut reader)?;
    let mut operands = 0;
    let mut nesting = 0;
    let mut operators = OperatorsReader::new(reader);
    while !operators.eof() {
        let (operator, offset) = operators.read_with_offset()?;
        function.op(offset, &operator)?;
        operands = operands.max(function.operand_stack_height() as usize);
        nesting = nesting.max(function.control_stack_height() as usize);
    }
    let locals = function.len_locals() as usize;
    Ok(FunctionFacts { locals, operands, nesting, bytes: body.range().len(), results })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stack_share_grows_with_locals_operands_and_code() {
        let share = |wat: &str| facts(&wat::parse_str(wat).unwrap()).unwrap().functions[0].share();
        assert_eq!(share("(module (func))"), 8);
        assert_eq!(share("(module (func (param i32) (local i64 i64)))"), 11);
        assert_eq!(share("(module (func i32.const 1 i32.const 2 drop drop))"), 10);
        let long = format!("(module (func {}))", "nop ".repeat(320));
        assert_eq!(share(&long), 18);
    }

    #[test]
    fn symbol_with_back_references_is_truncated_after_demangling() {
        assert_eq!(printable("_RNvC4bank8transfer"), "bank::transfer");
        // A tuple of ten types, nine of which refer to the first.
        let symbol = format!("_RINvC4bank3sumTNtC4bank7Account{}EE", "Bd_".repeat(9));
        let name = printable(&symbol);
        assert!(name.starts_with("bank::sum::<(bank::Account, bank::Account"), "{name}");
        assert_eq!(name.len(), NAME_BYTES_MAX);
    }

    #[test]
    fn long_symbol_is_demangled_before_truncation() {
        let symbol =
            "_ZN14regex_automata3nfa8thompson8compiler8Compiler10c_at_least17h28112c85855c2d3aE";
        // Subsection 1, with one name for function 0.
        let head = [1, symbol.len() as u8 + 3, 1, 0, symbol.len() as u8];
        let section = [&head, symbol.as_bytes()].concat();
        let reader = NameSectionReader::new(wasmparser::BinaryReader::new(&section, 0));
        let expected = "regex_automata::nfa::thompson::compiler::Compiler::c_at_least";
        assert_eq!(function_names(reader)[&0], expected);
    }
}

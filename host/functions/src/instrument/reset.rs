//! Adds the exports that the host uses to reset an instance.
//!
//! Wasmtime does not expose the globals or the memory of a component, so the host reaches them
//! through generated functions:
//!
//! ```text
//! aspen-resetN: func()                    reevaluates the initializers of one module's globals
//! aspen-swap:   func(value: u64) -> u64   exchanges the first 8 bytes of memory
//! aspen-locate: func() -> list<u8>        returns the list that those 8 bytes describe
//! ```
//!
//! Guarantees that existing code and indices do not change, so fuel usage does not either. Guests
//! cannot call these functions, because they were validated without them. Clients cannot, because
//! they are not in the manifest. The depth counter needs no reset: every return restores it.

use wasm_encoder::reencode::{Error, Reencode, RoundtripReencoder};
use wasm_encoder::{
    Alias, CanonicalFunctionSection, CanonicalOption, CodeSection, Component,
    ComponentAliasSection, ComponentExportKind, ComponentExportSection, ComponentTypeSection,
    ComponentValType, Encode, ExportKind, ExportSection, Function, FunctionSection, MemArg, Module,
    PrimitiveValType, RawSection, Section, TypeSection, ValType,
};
use wasmparser::types::Types;
use wasmparser::{BinaryReader, Instance, Operator, Parser, Payload, ValidPayload, Validator};

use super::eligibility::is_eligible;
use super::facts::ModuleFacts;
use crate::profile::engine::features;

/// Component exports append a number to this name, starting at 0. An eligible component has at
/// least one such export.
pub(crate) const RESET: &str = "aspen-reset";
pub(crate) const SWAP: &str = "aspen-swap";
pub(crate) const LOCATE: &str = "aspen-locate";
pub(super) const MEMORY: &str = "aspen-memory";

/// Section IDs in the order required by the WebAssembly core specification, then custom sections.
const SECTION_ORDER: [u8; 13] = [1, 2, 3, 4, 5, 6, 7, 8, 9, 12, 10, 11, 0];

/// Collects the functions added to each core module, and exports them from the component.
pub(super) struct ResetExports {
    /// The index spaces of the original component.
    types: Types,
    /// The index of each core instance that is created from a module, and of that module.
    instances: Vec<(u32, usize)>,
    /// The core instance and name of each added function.
    functions: Vec<(u32, &'static str)>,
}

impl ResetExports {
    /// Returns `None` if the component's instances cannot be reused.
    pub(super) fn new(component: &[u8]) -> Result<Option<Self>, Error> {
        if !is_eligible(component)? {
            return Ok(None);
        }
        let mut validator = Validator::new_with_features(features());
        let mut types = None;
        let mut modules = 0;
        let mut instances = vec![];
        for payload in Parser::new(0).parse_all(component) {
            let payload = payload?;
            match (validator.payload(&payload)?, payload) {
                (ValidPayload::End(ended), _) => types = Some(ended),
                (_, Payload::ModuleSection { .. }) => modules += 1,
                (_, Payload::InstanceSection(section)) => {
                    instances.extend(section.into_iter().collect::<Result<Vec<_>, _>>()?);
                }
                _ => {}
            }
        }
        let instances = (0..).zip(instances).filter_map(|(index, instance)| match instance {
            Instance::Instantiate { module_index, .. } => Some((index, module_index as usize)),
            Instance::FromExports(_) => None,
        });
        // If a module has an alias, module indices do not match the order of definition.
        let types = types.filter(|types| types.as_ref().module_count() == modules);
        Ok(types.map(|types| Self { types, instances: instances.collect(), functions: vec![] }))
    }

    /// Adds functions to the module with index `number`, which already has its depth counter.
    /// `facts` describes the module without the counter. A module has at most one instance.
    pub(super) fn extend_module(
        &mut self,
        number: usize,
        facts: &ModuleFacts,
        module: Module,
    ) -> Result<Module, Error> {
        let Some(&(instance, _)) = self.instances.iter().find(|(_, of)| *of == number) else {
            return Ok(module);
        };
        let mut editor = ModuleEditor::new(module.as_slice(), facts)?;
        let mut add = |editor: &mut ModuleEditor, name, params, results, body: Function| {
            self.functions.push((instance, name));
            editor.add_function(name, params, results, body)
        };
        let is_first = self.instances[0].0 == instance;
        if let Some(body) = editor.reset.take().or(is_first.then(|| Function::new([]))) {
            add(&mut editor, RESET, None, None, body)?;
        }
        if editor.has_memory {
            let mut swap = Function::new([]);
            let mut locate = Function::new([]);
            let word = MemArg { offset: 0, align: 3, memory_index: 0 };
            swap.instructions().i32_const(0).i64_load(word);
            swap.instructions().i32_const(0).local_get(0).i64_store(word);
            add(&mut editor, SWAP, Some(ValType::I64), Some(ValType::I64), swap)?;
            locate.instructions().i32_const(0);
            add(&mut editor, LOCATE, None, Some(ValType::I32), locate)?;
            editor.append(ExportSection::new().export(MEMORY, ExportKind::Memory, 0))?;
        }
        Ok(editor.finish())
    }

    /// Lifts the added functions and exports them from `component`.
    pub(super) fn extend_component(self, component: &mut Component) {
        let before = self.types.as_ref();
        let mut types = ComponentTypeSection::new();
        let mut aliases = ComponentAliasSection::new();
        let mut lifts = CanonicalFunctionSection::new();
        let mut exports = ComponentExportSection::new();
        let list = before.component_type_count();
        let mut resets = 0..;
        types.defined_type().list(PrimitiveValType::U8);
        let word = ComponentValType::from(PrimitiveValType::U64);
        for (at, (instance, name)) in (0..).zip(self.functions) {
            aliases.alias(Alias::CoreInstanceExport { instance, kind: ExportKind::Func, name });
            let (export, param, result, memory) = match name {
                SWAP => (name.into(), Some(("value", word)), Some(word), None),
                LOCATE => {
                    let kind = ExportKind::Memory;
                    aliases.alias(Alias::CoreInstanceExport { instance, kind, name: MEMORY });
                    let memory = CanonicalOption::Memory(before.memory_count());
                    (name.into(), None, Some(ComponentValType::Type(list)), Some(memory))
                }
                _ => (format!("{name}{}", resets.next().unwrap_or(0)), None, None, None),
            };
            types.function().params(param).result(result);
            lifts.lift(before.function_count() + at, list + 1 + at, memory);
            let function = before.component_function_count() + at;
            exports.export(export.as_str(), ComponentExportKind::Func, function, None);
        }
        component.section(&types).section(&aliases).section(&lifts).section(&exports);
    }
}

/// Appends items to the sections of a core module without decoding its code.
#[derive(Default)]
struct ModuleEditor {
    /// The ID and contents of each section.
    sections: Vec<(u8, Vec<u8>)>,
    types: u32,
    functions: u32,
    /// True if the module defines the component's memory.
    has_memory: bool,
    /// The instructions that reset the mutable globals that the module defines, if there are any.
    reset: Option<Function>,
}

impl ModuleEditor {
    fn new(module: &[u8], facts: &ModuleFacts) -> Result<Self, Error> {
        let functions = (facts.imports + facts.functions.len()) as u32;
        let mut editor = Self { functions, ..Self::default() };
        for payload in Parser::new(0).parse_all(module) {
            let payload = payload?;
            editor.sections.extend(payload.as_section().map(|(id, at)| (id, module[at].to_vec())));
            match payload {
                Payload::TypeSection(section) => editor.types = section.count(),
                Payload::MemorySection(section) => editor.has_memory = section.count() > 0,
                Payload::GlobalSection(section) => {
                    // The section ends with the depth counter, whose index is `facts.globals`.
                    let indices = facts.globals + 1 - section.count()..facts.globals;
                    for (index, global) in indices.zip(section) {
                        editor.reset_global(index, &global?)?;
                    }
                }
                _ => {}
            }
        }
        Ok(editor)
    }

    /// An initializer can read only immutable globals, so it always produces the same value.
    fn reset_global(&mut self, index: u32, global: &wasmparser::Global<'_>) -> Result<(), Error> {
        if !global.ty.mutable {
            return Ok(());
        }
        let reset = self.reset.get_or_insert_with(|| Function::new([]));
        for operator in global.init_expr.get_operators_reader() {
            let operator = match operator? {
                Operator::End => Operator::GlobalSet { global_index: index },
                operator => operator,
            };
            reset.instruction(&RoundtripReencoder.instruction(operator)?);
        }
        Ok(())
    }

    fn add_function(
        &mut self,
        name: &str,
        param: Option<ValType>,
        result: Option<ValType>,
        mut body: Function,
    ) -> Result<(), Error> {
        body.instructions().end();
        let mut types = TypeSection::new();
        types.ty().function(param, result);
        self.append(&types)?;
        self.append(FunctionSection::new().function(self.types))?;
        self.append(ExportSection::new().export(name, ExportKind::Func, self.functions))?;
        self.append(CodeSection::new().function(&body))?;
        self.types += 1;
        self.functions += 1;
        Ok(())
    }

    /// Merges `added` into the section with the same ID. A section is a count followed by items.
    fn append(&mut self, added: &impl Section) -> Result<(), Error> {
        let mut encoded = vec![];
        added.encode(&mut encoded);
        let (_length, contents) = split_number(&encoded)?;
        let Some((_, section)) = self.sections.iter_mut().find(|(id, _)| *id == added.id()) else {
            self.sections.push((added.id(), contents.to_vec()));
            return Ok(());
        };
        let ((count, items), (more, more_items)) =
            (split_number(section)?, split_number(contents)?);
        let mut total = vec![];
        (count + more).encode(&mut total);
        *section = [&total, items, more_items].concat();
        Ok(())
    }

    fn finish(mut self) -> Module {
        self.sections.sort_by_key(|(id, _)| SECTION_ORDER.iter().position(|it| it == id));
        let mut module = Module::new();
        for (id, data) in &self.sections {
            module.section(&RawSection { id: *id, data });
        }
        module
    }
}

/// Splits a LEB128 number from the start of `bytes`.
fn split_number(bytes: &[u8]) -> Result<(u32, &[u8]), Error> {
    let mut reader = BinaryReader::new(bytes, 0);
    Ok((reader.read_var_u32()?, &bytes[reader.current_position()..]))
}

//! Makes a TypeScript project's component from the JavaScript engine and a snapshot of its memory.
//!
//! ```text
//! aspen-guest/engine.wasm   the code, which is the same in every project
//! build/NAME.snapshot       replaces its data: the memory after the top level has run
//! build/functions.json      one stub is added and exported for each function
//! ```
//!
//! Guarantees that equal inputs give equal components. Out of scope: bundling and evaluating the
//! project (`build.mjs`). The engine's sources are in `guest-sdk/typescript/engine`.

use std::error::Error;
use std::fs;
use std::ops::Range;
use std::path::Path;

use aspen_functions::INTERPRETER_SECTION;
use aspen_functions::limits::WASM_PAGE_BYTES;
use aspen_tables::component::append_section;
use serde::Deserialize;
use snafu::ResultExt;
use wasm_encoder::reencode::{Reencode, RoundtripReencoder};
use wasm_encoder::{
    CodeSection, ConstExpr, DataSection, ExportKind, ExportSection, Function, FunctionSection,
    MemorySection, MemoryType, Module, RawSection, TypeSection, ValType,
};
use wasmparser::{Parser, Payload};
use wit_component::{StringEncoding, embed_component_metadata};
use wit_parser::abi::{AbiVariant, WasmSignature, WasmType};
use wit_parser::{Resolve, WorldId, WorldItem};

use super::error::{BuildError, ComponentSnafu, FileSnafu};
use super::module::encode;

/// The export through which an upload runs the migration functions, and a world that has it.
const MIGRATE: &str = "aspen-migrate";
const MIGRATION_WIT: &str = "package aspen:migration;
    world migration { export aspen-migrate: func(rows: list<u8>) -> result<list<u8>, string>; }";

/// A data segment ends before this many zeros. A segment costs more than a few bytes, in fuel.
const ZERO_RUN_BYTES_MIN: usize = 256;

type Failure = Box<dyn Error + Send + Sync>;

/// The content of `functions.json`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Exports {
    functions: Vec<Export>,
    /// True if the engine has one more function, after the others.
    has_migration: bool,
}

#[derive(Deserialize)]
struct Export {
    name: String,
}

/// A function that passes its parameters to the engine, and calls it.
struct Stub {
    name: String,
    signature: WasmSignature,
}

/// The indexes in the engine's module that the stubs need.
struct Indexes {
    push: u32,
    call: u32,
    first_stub_type: u32,
    first_stub: u32,
}

/// Returns the component of the project in `dir`.
pub(super) fn link(dir: &Path, snapshot: &Path) -> Result<Vec<u8>, BuildError> {
    let engine = read(&dir.join("aspen-guest/engine.wasm"))?;
    let memory = read(snapshot)?;
    let exports = read(&snapshot.with_file_name("functions.json"))?;
    let derived = snapshot.with_file_name("derived.wit");
    let wit = if derived.exists() { derived } else { dir.join("wit") };

    let module = core_module(&engine, &memory, &exports, &wit);
    let module = module.map_err(|error| BuildError::Engine { message: format!("{error:#}") })?;
    let mut component = encode(&module).context(ComponentSnafu { path: snapshot })?;
    append_section(&mut component, INTERPRETER_SECTION, "");
    Ok(component)
}

fn read(path: &Path) -> Result<Vec<u8>, BuildError> {
    fs::read(path).context(FileSnafu { path })
}

fn core_module(
    engine: &[u8],
    memory: &[u8],
    exports: &[u8],
    wit: &Path,
) -> Result<Vec<u8>, Failure> {
    let exports: Exports = serde_json::from_slice(exports)?;
    let mut resolve = Resolve::default();
    let (package, _) = resolve.push_path(wit).map_err(|error| resolve.render_error(&error))?;
    let mut worlds = vec![resolve.select_world(&[package], None)?];
    let mut stubs = vec![];
    for Export { name } in &exports.functions {
        stubs.push(Stub::of(&resolve, worlds[0], name)?);
    }
    if exports.has_migration {
        let package = resolve.push_str("migration.wit", MIGRATION_WIT)?;
        worlds.push(resolve.select_world(&[package], None)?);
        stubs.push(Stub::of(&resolve, worlds[1], MIGRATE)?);
    }

    let mut module = rewrite(engine, memory, &stubs)?;
    for world in worlds {
        embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8)?;
    }
    Ok(module)
}

/// Returns the engine's module with this memory and these stubs.
fn rewrite(engine: &[u8], memory: &[u8], stubs: &[Stub]) -> Result<Vec<u8>, Failure> {
    let indexes = Indexes::of(engine)?;
    let mut module = Module::new();
    for payload in Parser::new(0).parse_all(engine) {
        match payload? {
            Payload::TypeSection(existing) => {
                let mut types = TypeSection::new();
                RoundtripReencoder.parse_type_section(&mut types, existing)?;
                for Stub { signature: WasmSignature { params, results, .. }, .. } in stubs {
                    types
                        .ty()
                        .function(params.iter().map(core_type), results.iter().map(core_type));
                }
                module.section(&types);
            }
            Payload::FunctionSection(existing) => {
                let mut functions = FunctionSection::new();
                RoundtripReencoder.parse_function_section(&mut functions, existing)?;
                for ty in (indexes.first_stub_type..).take(stubs.len()) {
                    functions.function(ty);
                }
                module.section(&functions);
            }
            Payload::MemorySection(_) => {
                module.section(&memory_section(memory.len()));
            }
            Payload::ExportSection(existing) => {
                let mut exports = ExportSection::new();
                for export in existing {
                    let export = export?;
                    if matches!(export.name, "memory" | "cabi_realloc") {
                        RoundtripReencoder.parse_export(&mut exports, export)?;
                    }
                }
                for (index, stub) in (indexes.first_stub..).zip(stubs) {
                    // With this prefix, a function may be named `memory` too.
                    exports.export(&format!("cm32p2||{}", stub.name), ExportKind::Func, index);
                }
                module.section(&exports);
            }
            Payload::CodeSectionStart { range, .. } => {
                module.section(&code_section(&engine[range], stubs, &indexes)?);
            }
            Payload::DataSection(_) => {
                module.section(&data_section(memory));
            }
            // An out-of-fuel error would name the interpreter's functions instead of the project's.
            Payload::CustomSection(section) if section.name() == "name" => {}
            Payload::DataCountSection { .. } => {}
            other => {
                if let Some((id, range)) = other.as_section() {
                    module.section(&RawSection { id, data: &engine[range] });
                }
            }
        }
    }
    Ok(module.finish())
}

fn memory_section(bytes: usize) -> MemorySection {
    let mut memories = MemorySection::new();
    memories.memory(MemoryType {
        minimum: bytes.div_ceil(WASM_PAGE_BYTES) as u64,
        maximum: None,
        memory64: false,
        shared: false,
        page_size_log2: None,
    });
    memories
}

fn code_section(
    existing: &[u8],
    stubs: &[Stub],
    indexes: &Indexes,
) -> Result<CodeSection, Failure> {
    let mut code = CodeSection::new();
    for body in wasmparser::CodeSectionReader::new(wasmparser::BinaryReader::new(existing, 0))? {
        code.raw(body?.as_bytes());
    }
    for (number, stub) in (0..).zip(stubs) {
        code.function(&stub.body(number, indexes));
    }
    Ok(code)
}

fn data_section(memory: &[u8]) -> DataSection {
    let mut segments: Vec<Range<usize>> = vec![];
    for (at, _) in memory.iter().enumerate().filter(|(_, byte)| **byte != 0) {
        match segments.last_mut() {
            Some(last) if at - last.end < ZERO_RUN_BYTES_MIN => last.end = at + 1,
            _ => segments.push(at..at + 1),
        }
    }
    let mut data = DataSection::new();
    for segment in segments {
        let offset = ConstExpr::i32_const(segment.start as i32);
        data.active(0, &offset, memory[segment].iter().copied());
    }
    data
}

impl Indexes {
    fn of(engine: &[u8]) -> Result<Indexes, Failure> {
        let types = wasmparser::validate(engine)?;
        let mut push = None;
        let mut call = None;
        for payload in Parser::new(0).parse_all(engine) {
            let Payload::ExportSection(exports) = payload? else { continue };
            for export in exports {
                let export = export?;
                match export.name {
                    "aspen_push" => push = Some(export.index),
                    "aspen_call" => call = Some(export.index),
                    _ => {}
                }
            }
        }
        let (push, call) = push.zip(call).ok_or("engine.wasm is not the SDK's engine")?;
        let first_stub_type = types.as_ref().core_type_count_in_module();
        Ok(Indexes { push, call, first_stub_type, first_stub: types.as_ref().function_count() })
    }
}

impl Stub {
    fn of(resolve: &Resolve, world: WorldId, name: &str) -> Result<Stub, Failure> {
        for item in resolve.worlds[world].exports.values() {
            if let WorldItem::Function(function) = item
                && function.name == name
            {
                let signature = resolve.wasm_signature(AbiVariant::GuestExport, function);
                return Ok(Stub { name: name.into(), signature });
            }
        }
        Err(format!("the WIT has no function {name}").into())
    }

    /// Returns the code for the engine's function `number`. Values cross as their bits, in an i64.
    fn body(&self, number: i32, indexes: &Indexes) -> Function {
        let mut function = Function::new([]);
        let mut code = function.instructions();
        for (local, ty) in (0..).zip(&self.signature.params) {
            code.local_get(local);
            match core_type(ty) {
                ValType::I32 => code.i64_extend_i32_u(),
                ValType::F32 => code.i32_reinterpret_f32().i64_extend_i32_u(),
                ValType::F64 => code.i64_reinterpret_f64(),
                _ => &mut code,
            };
            code.call(indexes.push);
        }

        code.i32_const(number).call(indexes.call);
        match self.signature.results.first().map(core_type) {
            None => code.drop(),
            Some(ValType::I32) => code.i32_wrap_i64(),
            Some(ValType::F32) => code.i32_wrap_i64().f32_reinterpret_i32(),
            Some(ValType::F64) => code.f64_reinterpret_i64(),
            Some(_) => &mut code,
        };
        code.end();
        function
    }
}

fn core_type(ty: &WasmType) -> ValType {
    match ty {
        WasmType::I32 | WasmType::Pointer | WasmType::Length => ValType::I32,
        WasmType::I64 | WasmType::PointerOrI64 => ValType::I64,
        WasmType::F32 => ValType::F32,
        WasmType::F64 => ValType::F64,
    }
}

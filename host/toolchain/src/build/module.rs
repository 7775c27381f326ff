//! Converts a core module into a component.
//!
//! Guarantees that errors, unlike those of the component encoder, name the offending import,
//! function or missing WIT world and suggest a remedy. Rejects modules in which an export overrides
//! a function that the compiler calls implicitly. Modules built with the SDK cannot have such
//! exports; see `export_prefix` in `guest-sdk/src/lib.rs`.

use snafu::{OptionExt, Snafu, ensure};
use wasmparser::{
    BinaryReaderError, ExternalKind, KnownCustom, Name, Operator, Parser, Payload, TypeRef,
};
use wit_component::{ComponentEncoder, metadata};
use wit_parser::{FunctionKind, WorldItem};

/// Why a core module cannot become a component.
#[derive(Debug, Snafu)]
pub enum ModuleError {
    /// The input is not WebAssembly.
    #[snafu(display("file is not a WebAssembly module; specify a module or a crate directory"))]
    NotWasm,
    /// The input is already a component.
    #[snafu(display("file is already a component; pass it directly to `aspen upload`"))]
    Component,
    /// The module has no world that declares its functions.
    #[snafu(display(
        "module has no WIT world; generate bindings with wit-bindgen, or run `wasm-tools \
         component embed WIT MODULE -o MODULE`"
    ))]
    NoWorld,
    /// The module has an import that Aspen does not provide.
    #[snafu(display("module imports {import}, which Aspen does not provide; {remedy}"))]
    ForeignImport {
        /// The module and the name of the import.
        import: String,
        remedy: &'static str,
    },
    /// The world exports an interface.
    #[snafu(display(
        "the world exports interface {interface}; export functions directly from the world"
    ))]
    Interface { interface: String },
    /// A function in the WIT world is asynchronous.
    #[snafu(display(
        "function {function:?} cannot be called: it is asynchronous, which is not supported: \
         remove `async`"
    ))]
    Asynchronous { function: String },
    /// An export would override a function in the compiler's runtime library.
    #[snafu(display(
        "function {function:?} would override a runtime library function of the same name; \
         rename the function or its symbol (wit-bindgen for Rust: export_prefix: \"cm32p2||\")"
    ))]
    Replaces { function: String },
    /// The encoder's error with its causes, since the outermost message does not say what is
    /// missing.
    #[snafu(display("{message}"))]
    Encode { message: String },
}

/// Functions that compilers call to implement operators, copies and numeric methods. The `f32`
/// variants end in `f`.
const LIBRARY: [&str; 46] = [
    "acos",
    "acosh",
    "asin",
    "asinh",
    "atan",
    "atan2",
    "atanh",
    "bcmp",
    "cbrt",
    "ceil",
    "copysign",
    "cos",
    "cosh",
    "erf",
    "erfc",
    "exp",
    "exp10",
    "exp2",
    "expm1",
    "fabs",
    "fdim",
    "floor",
    "fma",
    "fmax",
    "fmin",
    "fmod",
    "hypot",
    "ldexp",
    "log",
    "log10",
    "log1p",
    "log2",
    "memcmp",
    "memcpy",
    "memmove",
    "memset",
    "pow",
    "rint",
    "round",
    "roundeven",
    "sin",
    "sinh",
    "sqrt",
    "strlen",
    "tan",
    "tanh",
];

/// The prefix of the modules that wasm-bindgen imports from JavaScript.
const JAVASCRIPT: &str = "__wbindgen";

impl ModuleError {
    /// Returns true if the module calls JavaScript.
    pub(super) fn requires_javascript(&self) -> bool {
        matches!(self, ModuleError::ForeignImport { import, .. } if import.starts_with(JAVASCRIPT))
    }
}

/// Encodes a core module with an embedded world as a component.
pub(super) fn encode(module: &[u8]) -> Result<Vec<u8>, ModuleError> {
    ensure!(!Parser::is_component(module), ComponentSnafu);
    ensure!(Parser::is_core_wasm(module), NotWasmSnafu);
    // Leave parse errors for the encoder to report.
    if let Ok(facts) = Facts::read(module) {
        facts.check()?;
    }
    check_world(module)?;
    let encoder = ComponentEncoder::default();
    let component = encoder.validate(true).module(module).and_then(|mut encoder| encoder.encode());
    component.map_err(|error| ModuleError::Encode { message: format!("{error:#}") })
}

/// Checks that the module has a world that exports only synchronous functions.
fn check_world(module: &[u8]) -> Result<(), ModuleError> {
    let decoded = metadata::decode(module);
    let (rest, decoded) =
        decoded.map_err(|error| ModuleError::Encode { message: format!("{error:#}") })?;
    // `rest` is `None` if the module has no section that contains a WIT world.
    rest.context(NoWorldSnafu)?;
    for (key, item) in &decoded.resolve.worlds[decoded.world].exports {
        match item {
            WorldItem::Function(function) if function.kind != FunctionKind::Freestanding => {
                return AsynchronousSnafu { function: &function.name }.fail();
            }
            WorldItem::Interface { .. } => {
                return InterfaceSnafu { interface: decoded.resolve.name_world_key(key) }.fail();
            }
            _ => {}
        }
    }
    Ok(())
}

/// The parts of a core module that determine whether it can become a component.
#[derive(Default)]
struct Facts<'a> {
    imports: Vec<(&'a str, &'a str)>,
    /// Exports that share a name with a library function, by index.
    library: Vec<(u32, &'a str)>,
    /// The functions that the module's own code calls.
    called: Vec<u32>,
    /// Functions called with a mismatched signature. The linker turns such calls into traps.
    mismatched: Vec<&'a str>,
}

impl<'a> Facts<'a> {
    fn read(module: &'a [u8]) -> Result<Self, BinaryReaderError> {
        let mut facts = Facts::default();
        for payload in Parser::new(0).parse_all(module) {
            match payload? {
                Payload::ImportSection(imports) => {
                    for import in imports.into_imports() {
                        let import = import?;
                        if matches!(import.ty, TypeRef::Func(_)) {
                            facts.imports.push((import.module, import.name));
                        }
                    }
                }
                Payload::ExportSection(exports) => {
                    for export in exports {
                        let export = export?;
                        if export.kind == ExternalKind::Func && is_library_symbol(export.name) {
                            facts.library.push((export.index, export.name));
                        }
                    }
                }
                Payload::CodeSectionEntry(body) if !facts.library.is_empty() => {
                    for operator in body.get_operators_reader()? {
                        if let Operator::Call { function_index } = operator? {
                            facts.called.push(function_index);
                        }
                    }
                }
                Payload::CustomSection(section) => {
                    facts.mismatched.extend(mismatched(section.as_known()))
                }
                _ => {}
            }
        }
        Ok(facts)
    }

    fn check(&self) -> Result<(), ModuleError> {
        for (module, name) in &self.imports {
            let remedy = match *module {
                "env" => "the symbol is undefined (AssemblyScript: compile with --use abort=)",
                wasi if wasi.starts_with("wasi_") => {
                    "functions cannot access files, standard output or the system clock; remove \
                     C library calls such as printf, and log with aspen:function/context"
                }
                other if other.starts_with(JAVASCRIPT) => {
                    "disable the crate features that call JavaScript"
                }
                _ => continue,
            };
            return ForeignImportSnafu { import: format!("{module}::{name}"), remedy }.fail();
        }
        let replaces = self
            .library
            .iter()
            .find(|(index, name)| self.called.contains(index) || self.mismatched.contains(name));
        replaces.map_or(Ok(()), |(_, function)| ReplacesSnafu { function: *function }.fail())
    }
}

/// Returns the functions for which the linker has made a stub (lld's manual, "WebAssembly lld
/// port", function signatures).
fn mismatched(section: KnownCustom<'_>) -> Vec<&str> {
    let KnownCustom::Name(parts) = section else { return vec![] };
    let functions = parts.map_while(Result::ok).filter_map(|part| match part {
        Name::Function(names) => Some(names),
        _ => None,
    });
    let names = functions.flatten().map_while(Result::ok);
    names.filter_map(|naming| naming.name.strip_prefix("signature_mismatch:")).collect()
}

fn is_library_symbol(name: &str) -> bool {
    let of_f32 = name.strip_suffix('f').is_some_and(|double| LIBRARY.contains(&double));
    of_f32 || LIBRARY.contains(&name)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a core module from text and embeds the world.
    fn module(text: &str, world: &str) -> Vec<u8> {
        let mut resolve = wit_parser::Resolve::default();
        let world = format!("package a:b; interface i {{ f: func(); }} world w {{ {world} }}");
        let package = resolve.push_str("w.wit", &world).unwrap();
        let world = resolve.select_world(&[package], None).unwrap();
        let mut module = wat::parse_str(format!("(module {text})")).unwrap();
        let utf8 = wit_component::StringEncoding::UTF8;
        wit_component::embed_component_metadata(&mut module, &resolve, world, utf8).unwrap();
        module
    }

    #[test]
    fn core_module_becomes_a_component_of_the_world_in_its_section() {
        for name in ["add", "cm32p2||add"] {
            let add = "(param i64 i64) (result i64) (i64.add (local.get 0) (local.get 1))";
            let add = format!(r#"(func (export "{name}") {add})"#);
            let add = module(&add, "export add: func(a: u64, b: u64) -> u64;");
            let manifest = aspen_functions::check(&encode(&add).unwrap()).unwrap();
            assert_eq!(manifest.functions.len(), 1);
        }
    }

    #[test]
    fn rejection_reports_the_offending_part_and_a_remedy() {
        let check = |module: &[u8], words: &[&str]| {
            let error = encode(module).unwrap_err().to_string();
            for word in words {
                assert!(error.contains(word), "{error:?} does not say {word:?}");
            }
        };
        let run = |text: &str, words: &[&str]| {
            let text = format!(r#"{text} (func (export "run"))"#);
            check(&module(&text, "export run: func();"), words);
        };
        let import = |name: &str| format!("(import {name} (func))");
        run(&import(r#""__wbindgen_placeholder__" "__wbindgen_describe""#), &["JavaScript"]);
        let wasi = import(r#""wasi_snapshot_preview1" "fd_write""#);
        run(&wasi, &["wasi_snapshot_preview1::fd_write", "printf"]);
        run(&import(r#""env" "abort""#), &["env::abort", "--use abort="]);
        check(&module("", "export run: func();"), &["run"]);
        check(&module("", "export i;"), &["a:b/i", "directly from the world"]);
        check(
            &module("", "export run: async func();"),
            &["\"run\" cannot be called: it is asynchronous"],
        );
        check(
            &wat::parse_str("(module)").unwrap(),
            &["module has no WIT world", "component embed"],
        );
        check(&wat::parse_str("(component)").unwrap(), &["already a component"]);
        check(b"#!/bin/sh", &["not a WebAssembly module"]);
        check(b"\0asm\x01\0\0\0garbage", &[]);
    }

    #[test]
    fn export_that_shadows_a_compiler_builtin_is_rejected() {
        let export = |name: &str, body: &str| {
            let rest = format!(r#"(func $f (export "{name}") (result f64) (f64.const 3)) {body}"#);
            encode(&module(&rest, &format!("export {name}: func() -> f64;")))
        };
        let called = "(func (drop (call $f)))";
        let error = export("fmod", called).unwrap_err().to_string();
        assert!(error.starts_with("function \"fmod\" would override"), "{error}");
        assert!(export("fmod", "(func $signature_mismatch:fmod unreachable)").is_err());
        assert!(export("fmodf", called).is_err());
        assert!(export("fmod", "").is_ok(), "bindings for C give the symbol another name");
        assert!(export("fibonacci", called).is_ok());
    }
}

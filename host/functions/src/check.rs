//! The upload check: the conditions that a component must meet before anything compiles it.
//!
//! Guarantees that an accepted component compiles in bounded time, fits in the instance pool,
//! imports only `aspen:function` and type-only interfaces, and exports functions with supported
//! types. The result depends only on the bytes, so all replicas agree. Two cases found by fuzzing
//! are rejected explicitly: a re-exported import, which wasmtime cannot compile, and two instances
//! of one core module (and thus two memories), which compile but fail to load. Nothing is compiled
//! here. Errors state the problem and, where possible, the remedy. `check/counts.rs` checks counts,
//! `check/world.rs` checks imports and exports, and `check/toolchain.rs` provides
//! toolchain-specific remedies.

use std::collections::BTreeSet;

use aspen_core::function::{FunctionSignature, Manifest};
use aspen_core::ids::ComponentHash;
use aspen_tables::schema::{MIGRATION_EXPORT, Schema};
use snafu::ensure;
use wasmparser::{
    BinaryReaderError, KnownCustom, Name, Parser, Payload, TypeRef, Validator, WasmFeatures,
};

pub use self::error::ComponentError;
use self::error::{CoreModuleSnafu, NoFunctionSnafu, NotWasmSnafu, UnsupportedSnafu, at_most};
use self::module::check_module;
pub(crate) use self::toolchain::Toolchain;
use self::world::{check_import, exports, read_routing};
use crate::profile::class::Class;
use crate::profile::engine::features;

mod counts;
mod error;
mod module;
mod origins;
mod signature;
mod toolchain;
pub mod unsupported;
mod world;

/// Information gathered about an accepted component.
pub(crate) struct Findings {
    pub manifest: Manifest,
    pub tables: Vec<Schema>,
    /// The exports that run migration functions, which the manifest omits.
    pub migrations: Vec<FunctionSignature>,
    /// The names of all exports, including types.
    pub exports: Vec<String>,
    /// The fuel cost of instantiation, excluding executed instructions.
    pub instance_fuel: u64,
}

/// Checks a component. Returns its functions, as a manifest.
pub fn check(bytes: &[u8]) -> Result<Manifest, ComponentError> {
    examine(bytes).map(|findings| findings.manifest)
}

/// Checks a component and returns the information needed to run it.
pub(crate) fn examine(bytes: &[u8]) -> Result<Findings, ComponentError> {
    let class = Class::of(bytes);
    at_most("bytes", bytes.len() as u64, class.limits().bytes)?;
    ensure!(!Parser::is_core_wasm(bytes), CoreModuleSnafu);
    ensure!(Parser::is_component(bytes), NotWasmSnafu);
    let counts = counts::count(bytes, class.limits())?;
    counts.check(class.limits())?;
    let types = Validator::new_with_features(features()).validate_all(bytes);
    let types = types.map_err(|source| refused(bytes, &counts.exports, source))?;
    let mut imports = 0;
    for module in &counts.modules {
        imports += check_module(module, counts.modules.len(), class)?;
    }
    at_most("imported functions", imports, class.limits().imports)?;
    // Allow only one instance of each module, so that totals counted per module are accurate. For
    // example, two instances of one module would have two memories.
    let mut seen = BTreeSet::new();
    let again = counts.instances.iter().any(|module| !seen.insert(module));
    at_most("instances of one core module", 1 + u64::from(again), 1)?;
    for name in &counts.imports {
        check_import(types.as_ref(), name, || Toolchain::of(bytes))?;
    }
    if let Some(function) = &counts.origins.exported_import {
        return UnsupportedSnafu { function, reason: "it is a re-exported import" }.fail();
    }
    if let Some(function) = &counts.origins.retyped_export {
        let reason = "it must be exported as it was lifted, without an ascribed type";
        return UnsupportedSnafu { function, reason }.fail();
    }
    let functions = exports(types.as_ref(), &counts.exports)?;
    let (migrations, mut functions): (Vec<_>, Vec<_>) =
        functions.into_iter().partition(|function| function.name.starts_with(MIGRATION_EXPORT));
    ensure!(!functions.is_empty(), NoFunctionSnafu);
    read_routing(bytes, &mut functions)?;
    let tables = aspen_tables::component::schemas(bytes)?;
    for function in tables.iter().filter_map(|table| Some(&table.previous.as_ref()?.export)) {
        let is_exported = migrations.iter().any(|migration| migration.name == *function);
        ensure!(is_exported, UnsupportedSnafu { function, reason: "it is not exported" });
    }
    let component = ComponentHash::of(bytes);
    let bytes = bytes.len() as u64;
    let schemas = tables.iter().map(Schema::to_json).collect();
    let manifest = Manifest { component, bytes, functions, tables: schemas };
    let instance_fuel = counts.instance_fuel(class);
    Ok(Findings { manifest, tables, migrations, instance_fuel, exports: counts.exports })
}

/// Builds the error for a component that is invalid under the profile. If the component would be
/// valid with all features enabled, the error identifies the offending function or feature and
/// suggests a fix.
fn refused(bytes: &[u8], names: &[String], source: BinaryReaderError) -> ComponentError {
    let types = Validator::new_with_features(WasmFeatures::all()).validate_all(bytes);
    match types.map(|types| exports(types.as_ref(), names)) {
        Err(_) => ComponentError::Invalid { source },
        Ok(Err(error)) => error,
        Ok(Ok(_)) => {
            let remedy = Toolchain::of(bytes).without_feature(source.message());
            let function = function_at(bytes, source.offset());
            ComponentError::Feature { source, function, remedy }
        }
    }
}

/// The maximum length of a name quoted in an error. The limit is needed because the uploader
/// chooses the name.
const NAME_CHARS_MAX: usize = 200;

/// Returns the name of the core function containing `offset`. Rust names include the crate.
fn function_at(component: &[u8], offset: usize) -> Option<String> {
    let mut functions = 0;
    let mut found = None;
    for payload in Parser::new(0).parse_all(component) {
        match payload.ok()? {
            Payload::End(_) if found.is_some() => break,
            Payload::ModuleSection { .. } => functions = 0,
            Payload::ImportSection(imports) => {
                let imports = imports.into_imports().map_while(Result::ok);
                functions += imports.filter(|import| matches!(import.ty, TypeRef::Func(_))).count();
            }
            Payload::CodeSectionEntry(body) => {
                found = found.or(body.range().contains(&offset).then_some(functions));
                functions += 1;
            }
            Payload::CustomSection(section) if found.is_some() => {
                let KnownCustom::Name(parts) = section.as_known() else { continue };
                for part in parts {
                    let Name::Function(names) = part.ok()? else { continue };
                    let mut names = names.into_iter().map_while(Result::ok);
                    let naming = names.find(|naming| Some(naming.index as usize) == found)?;
                    return Some(naming.name.chars().take(NAME_CHARS_MAX).collect());
                }
            }
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asserts that the component is rejected with a message containing all of `words`.
    fn refuses(text: &str, words: &[&str]) {
        let bytes = wat::parse_str(text).unwrap_or_else(|error| panic!("{error}\n{text}"));
        let error = check(&bytes).unwrap_err().to_string();
        for word in words {
            assert!(error.contains(word), "{error:?} does not say {word:?}");
        }
    }

    #[test]
    fn rejection_reports_the_function_its_type_and_an_alternative() {
        let takes = |ty: &str, flat: &str, words: &[&str]| {
            refuses(
                &format!(
                    r#"(component
                        (core module $m
                            (memory (export "memory") 1)
                            (func (export "realloc") (param i32 i32 i32 i32)
                                (result i32) unreachable)
                            (func (export "run") (param {flat})))
                        (core instance $i (instantiate $m))
                        (type $t {ty})
                        (func (export "add-tags") (param "x" $t) (canon lift (core func $i "run")
                            (memory (core memory $i "memory"))
                                (realloc (core func $i "realloc")))))"#
                ),
                &[&["function \"add-tags\" cannot be called: "], words].concat(),
            );
        };
        takes("(map string u32)", "i32 i32", &["it uses a map", "list<tuple<K, V>>"]);
        takes("(list u8 4)", "i32 i32 i32 i32", &["a fixed-length list", "a tuple"]);
        takes("(future u32)", "i32", &["it uses a future or a stream", "use a list"]);
        takes("(stream u8)", "i32", &["it uses a future or a stream", "use a list"]);
    }

    #[test]
    fn wasi_and_feature_rejections_are_specific_to_the_build_tool() {
        let built_by = |tool: &str, body: &str, words: &[&str]| {
            let wasi =
                r#"(import "wasi:clocks/wall-clock@0.2.3" (instance (export "now" (func))))"#;
            let wasi = if body.is_empty() { wasi } else { "" };
            refuses(
                &format!(
                    r#"(component {wasi}
                        (core module $m (@producers (processed-by "{tool}" "1")) {body}
                            (func (export "run")))
                        (core instance $i (instantiate $m))
                        (func (export "run") (canon lift (core func $i "run"))))"#
                ),
                words,
            );
        };
        let wasi = "\"wasi:clocks/wall-clock@0.2.3\"";
        built_by("ComponentizeJS", "", &[wasi, "disableFeatures: ['clocks'"]);
        built_by("componentize-py", "", &[wasi, "--stub-wasi"]);
        built_by("rustc", "", &[wasi, "`aspen build`"]);
        built_by("clang", "", &[wasi, "without an operating system"]);
        let simd = "(func (drop (v128.const i64x2 0 0)))";
        built_by("rustc", simd, &["SIMD", "-C target-feature=+simd128"]);
        built_by("clang", simd, &["SIMD", "-mno-simd128"]);
        let named = "(func $other) (func $dot_product (drop (v128.const i64x2 0 0)))";
        built_by("clang", named, &["SIMD", "in function \"dot_product\""]);
        built_by("clang", "(memory i64 1)", &["memory64", "compile for wasm32"]);
        built_by(
            "zig",
            "(memory 257)",
            &["16842752 bytes of initial memory", "zig: --stack 65536"],
        );
    }

    #[test]
    fn export_with_an_ascribed_type_is_refused() {
        let text = r#"(component
            (core module $m (func (export "run") (param i32)))
            (core instance $i (instantiate $m))
            (func $f (param "id" u32) (canon lift (core func $i "run")))
            (export "run" (func $f) (func (param "id" u32))))"#;
        refuses(text, &["function \"run\"", "without an ascribed type"]);
    }

    #[test]
    fn composition_is_distinguished_from_an_exported_interface() {
        let holds = |inside: &str, words: &str| {
            let run = r#"(core module $m (func (export "run")))
                (core instance $i (instantiate $m))
                (func $f (canon lift (core func $i "run")))"#;
            refuses(&format!("(component (component {inside}) {run})"), &[words]);
        };
        holds("(core module)", "a nested component with its own code");
        holds("(import \"f\" (func))", "export functions from the world itself");
    }

    /// A component's functions must stay the same after other tools round-trip it through the text
    /// format, strip it or add metadata.
    #[test]
    fn component_that_other_tools_have_changed_is_accepted() {
        let bank = include_bytes!("../tests/golden/bank.wasm");
        let text = wasmprinter::print_bytes(bank).unwrap();
        let note = r#"(@producers (processed-by "wasm-opt" "130")) (@custom "note" "by hand")"#;
        let mut annotated = text.clone();
        for part in ["(core module", "(component"] {
            // Skip the section's opening line, which may contain a name.
            let start = text.find(part).unwrap();
            let end = start + text[start..].find('\n').unwrap();
            annotated.insert_str(end, note);
        }
        // Made by `jco opt bank.wasm -o bank-optimized.wasm`, which runs wasm-opt on each core
        // module.
        let optimized = include_bytes!("../tests/golden/bank-optimized.wasm");
        assert_eq!(check(optimized).unwrap().functions, check(bank).unwrap().functions);
        for text in [stripped(&text), annotated, text] {
            let changed = wat::parse_str(&text).unwrap();
            assert_eq!(check(&changed).unwrap().functions, check(bank).unwrap().functions);
        }
    }

    /// Returns the text without its custom sections.
    fn stripped(text: &str) -> String {
        let mut text = text.to_string();
        while let Some(start) = text.find("(@") {
            let mut depth = 0;
            let end = text[start..].find(|c| {
                depth += i32::from(c == '(') - i32::from(c == ')');
                depth == 0
            });
            text.replace_range(start..=start + end.unwrap(), "");
        }
        text
    }
}

//! Warnings about a valid component: known bugs in the toolchain that built it, and names that
//! newer tools reject.
//!
//! Guarantees one warning per problem, with a remedy. Warnings are advisory and are not replicated.
//! The componentize-js bugs also reproduce without Aspen (`findings/`). The TypeScript SDK does not
//! use that tool.

use std::collections::BTreeMap;

use aspen_core::function::{FunctionSignature, Manifest, Type};

use crate::check::Toolchain;

/// Returns the warnings about a component that passed the upload check.
pub fn warnings(bytes: &[u8], manifest: &Manifest) -> Vec<String> {
    let mut warnings = same_names(&manifest.functions);
    if Toolchain::of(bytes) == Toolchain::JavaScript {
        warnings.extend(manifest.functions.iter().flat_map(wrong_in_javascript));
        warnings.push(
            "JavaScript sees the same random numbers and time in every call (Math.random, \
             crypto.randomUUID, Date.now): use seed and timeMs from aspen:function/context"
                .into(),
        );
    }
    warnings
}

/// Newer versions of the component model require names to differ by more than hyphens.
fn same_names(functions: &[FunctionSignature]) -> Vec<String> {
    let mut seen = BTreeMap::new();
    let mut warnings = vec![];
    for FunctionSignature { name, .. } in functions {
        if let Some(other) = seen.insert(name.replace('-', ""), name) {
            warnings.push(format!(
                "functions {other} and {name} differ only in hyphens, which newer tools reject: \
                 rename one"
            ));
        }
    }
    warnings
}

/// Returns warnings about the function's integer values that componentize-js handles incorrectly.
/// The bugs affect integers passed in a register rather than in memory.
fn wrong_in_javascript(function: &FunctionSignature) -> Vec<String> {
    let name = &function.name;
    let mut warnings = vec![];
    if function.params.iter().any(|param| has_bare_s64(&param.ty)) {
        warnings.push(format!(
            "{name}: JavaScript receives a negative s64 as unsigned: convert it with \
             BigInt.asIntN(64, n)"
        ));
    }
    match function.result.as_ref().map(flattened) {
        Some(Type::U32) => warnings.push(format!(
            "{name}: JavaScript corrupts a returned u32 of 2147483648 or more: return result<u32, \
             string> instead"
        )),
        Some(Type::S64) => warnings.push(format!(
            "{name}: JavaScript cannot return a negative s64: return result<s64, string> instead"
        )),
        _ => {}
    }
    warnings
}

/// Returns true if a parameter of this type holds an `s64` outside of a list.
fn has_bare_s64(ty: &Type) -> bool {
    let mut parts = match ty {
        Type::S64 => return true,
        Type::Record(fields) => fields.iter().map(|field| &field.ty).collect(),
        Type::Tuple(parts) => parts.iter().collect(),
        Type::Variant(cases) => cases.iter().filter_map(|(_, ty)| ty.as_ref()).collect(),
        Type::Option(some) => vec![&**some],
        Type::Result(ok, err) => [ok, err].into_iter().flatten().map(|ty| &**ty).collect(),
        _ => vec![],
    }
    .into_iter();
    parts.any(has_bare_s64)
}

/// Unwraps a single-field record or tuple. Returns any other type unchanged.
fn flattened(ty: &Type) -> &Type {
    match ty {
        Type::Record(fields) if fields.len() == 1 => flattened(&fields[0].ty),
        Type::Tuple(parts) if parts.len() == 1 => flattened(&parts[0]),
        _ => ty,
    }
}

#[cfg(test)]
mod tests {
    use aspen_core::function::Field;

    use super::*;
    use crate::check::check;

    #[test]
    fn warnings_depend_on_the_build_tool_and_export_names() {
        let of = |tool: &str, other: &str| {
            let text = format!(
                r#"(component
                    (core module $m (@producers (processed-by "{tool}" "0.23.0"))
                        (func (export "run") (result i32) (i32.const 1)))
                    (core instance $i (instantiate $m))
                    (func (export "foo-bar") (result u32) (canon lift (core func $i "run")))
                    (func (export "{other}") (result u32) (canon lift (core func $i "run"))))"#
            );
            let bytes = wat::parse_str(text).unwrap();
            warnings(&bytes, &check(&bytes).unwrap())
        };
        assert_eq!(of("clang", "foo"), Vec::<String>::new());
        assert_eq!(of("clang", "foobar").len(), 1);
        let javascript = of("ComponentizeJS", "foo");
        assert!(
            javascript[0].starts_with("foo: JavaScript corrupts a returned u32"),
            "{javascript:?}"
        );
        assert_eq!(javascript.len(), 3);
    }

    #[test]
    fn integers_passed_through_memory_cause_no_warning() {
        let check = |ty: Type, param: usize, result: usize| {
            let of = |params, result| FunctionSignature {
                name: "f".into(),
                params,
                result,
                routing: Default::default(),
                digits: Default::default(),
            };
            let with = Field { name: "a".into(), ty: ty.clone() };
            assert_eq!(wrong_in_javascript(&of(vec![with], None)).len(), param, "{ty}");
            assert_eq!(wrong_in_javascript(&of(vec![], Some(ty.clone()))).len(), result, "{ty}");
        };
        let record = |ty| Type::Record(vec![Field { name: "a".into(), ty }]);
        check(Type::U32, 0, 1);
        check(Type::S64, 1, 1);
        check(Type::U64, 0, 0);
        check(record(Type::S64), 1, 1);
        check(Type::Tuple(vec![record(Type::U32)]), 0, 1);
        check(Type::Tuple(vec![Type::U32, Type::S64]), 1, 0);
        check(Type::Option(Box::new(Type::S64)), 1, 0);
        check(Type::Result(Some(Box::new(Type::U32)), None), 0, 0);
        check(Type::List(Box::new(Type::S64)), 0, 0);
    }
}

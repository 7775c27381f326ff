//! The upload check for a component's world (its imports and exports).
//!
//! Guarantees that a component imports only `aspen:function` and type-only interfaces, and that
//! every exported function uses supported types.

use aspen_core::function::{FunctionSignature, ROUTING_SECTION};
use aspen_core::limits::NAME_BYTES_MAX;
use aspen_tables::component::custom_sections;
use snafu::{OptionExt, ensure};
use wasmparser::component_types::{
    ComponentAnyTypeId, ComponentEntityType, ComponentInstanceTypeId,
};
use wasmparser::types::TypesRef;

use super::error::{
    ComponentError, ForeignImportSnafu, ImportTypeSnafu, UnsupportedSnafu, at_most,
};
use super::signature::signature;
use super::toolchain::Toolchain;
use crate::interface::offered;

/// The name prefix of Aspen's interfaces. An unknown interface with this prefix belongs to a
/// different version of Aspen.
const OWN_INTERFACES: &str = "aspen:";

/// Checks that Aspen provides an import with the types that the component expects.
///
/// `toolchain` names the tool that built the component.
pub(super) fn check_import(
    types: TypesRef<'_>,
    name: &str,
    toolchain: impl Fn() -> Toolchain,
) -> Result<(), ComponentError> {
    let offered = offered(name);
    let remedy = || {
        if name.starts_with("wasi:") {
            format!(
                "functions have no file access and must get time and randomness from \
             aspen:function/context: {}",
                toolchain().without_wasi()
            )
        } else {
            "the available interfaces are aspen:function/store@0.1.0, \
            aspen:function/tables@0.1.0, aspen:function/timers@0.1.0 and \
            aspen:function/context@0.1.0"
                .into()
        }
    };
    let item = types.component_item_for_import(name);
    let Some(ComponentEntityType::Instance(id)) = item.map(|item| item.ty) else {
        return ForeignImportSnafu { name, remedy: remedy() }.fail();
    };
    // `use shapes.{...}` imports the component's own type names, which grants no capability.
    if offered.is_none() && !name.starts_with(OWN_INTERFACES) && has_only_types(types, id) {
        return Ok(());
    }
    let offered = offered.with_context(|| ForeignImportSnafu { name, remedy: remedy() })?;
    for (function, item) in &types[id].exports {
        match item.ty {
            ComponentEntityType::Type { .. } => {}
            ComponentEntityType::Func(id) => {
                let wanted = signature(types, function, id);
                let wanted = wanted.map_or_else(|_| function.clone(), |wanted| wanted.to_string());
                let is_offered = offered.contains(&&*wanted);
                ensure!(is_offered, ImportTypeSnafu { name, function: wanted });
            }
            _ => return ImportTypeSnafu { name, function }.fail(),
        }
    }
    Ok(())
}

/// Returns true if an instance has no functions or resources, so wasmtime need not link it.
fn has_only_types(types: TypesRef<'_>, instance: ComponentInstanceTypeId) -> bool {
    types[instance].exports.values().all(|item| match item.ty {
        ComponentEntityType::Type { created, .. } => {
            matches!(created, ComponentAnyTypeId::Defined(_))
        }
        _ => false,
    })
}

/// Returns the signatures of the exported functions among `names`, sorted by name.
pub(super) fn exports(
    types: TypesRef<'_>,
    names: &[String],
) -> Result<Vec<FunctionSignature>, ComponentError> {
    let mut functions = vec![];
    for name in names {
        let item = types.component_item_for_export(name);
        let Some(ComponentEntityType::Func(id)) = item.map(|item| item.ty) else { continue };
        at_most("bytes in a function name", name.len() as u64, NAME_BYTES_MAX)?;
        let found = signature(types, name, id);
        let function =
            found.map_err(|reason| UnsupportedSnafu { function: name, reason }.build())?;
        functions.push(function);
    }
    functions.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(functions)
}

/// Adds the component's routing declarations to `functions`, which are sorted by name.
pub(super) fn read_routing(
    component: &[u8],
    functions: &mut [FunctionSignature],
) -> Result<(), ComponentError> {
    for section in custom_sections(component, ROUTING_SECTION) {
        for line in String::from_utf8_lossy(section).lines() {
            let (function, directives) = line.split_once(' ').unwrap_or((line, ""));
            at_most("bytes in a function name", function.len() as u64, NAME_BYTES_MAX)?;
            let at = functions.binary_search_by(|it| it.name.as_str().cmp(function));
            let at = at.map_err(|_| "it has a routing declaration but is not exported");
            let declared = at.and_then(|at| functions[at].declare(directives));
            declared.map_err(|reason| UnsupportedSnafu { function, reason }.build())?;
        }
    }
    Ok(())
}

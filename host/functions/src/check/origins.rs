//! Tracks whether each function and instance in a component is imported or locally defined.
//!
//! Detects imports that are re-exported under another name, which is valid but unsupported by
//! wasmtime. Also detects exports that may have been given another type. Such a type can differ in
//! the letter case of its names, and results would disagree with the manifest. Indices are assigned
//! in section order, as the format specifies.

use std::collections::BTreeSet;

use snafu::ResultExt;
use wasmparser::{
    CanonicalFunction, ComponentAlias, ComponentAliasSectionReader,
    ComponentCanonicalSectionReader, ComponentExportSectionReader, ComponentExternalKind,
    ComponentImportSectionReader, ComponentInstance, ComponentInstanceSectionReader,
    ComponentTypeRef, TypeBounds,
};

use super::error::{ComponentError, InvalidSnafu};

/// The origin of each item by index; true means imported.
#[derive(Default)]
pub(super) struct Origins {
    functions: Vec<bool>,
    /// The indices of the functions that are lifted here.
    lifted: BTreeSet<u32>,
    instances: Vec<bool>,
    /// An imported function that the component re-exports, either directly or indirectly.
    pub exported_import: Option<String>,
    /// An exported function that has an ascribed type, or comes from an instance.
    pub retyped_export: Option<String>,
}

impl Origins {
    fn is_imported(&self, kind: ComponentExternalKind, index: u32) -> bool {
        match kind {
            ComponentExternalKind::Func => at(&self.functions, index),
            ComponentExternalKind::Instance => at(&self.instances, index),
            _ => false,
        }
    }

    /// Adds an alias or export, which assigns a new index to an existing item.
    fn add_index(&mut self, kind: ComponentExternalKind, is_imported: bool) {
        match kind {
            ComponentExternalKind::Func => self.functions.push(is_imported),
            ComponentExternalKind::Instance => self.instances.push(is_imported),
            _ => {}
        }
    }

    /// Adds the functions that are lifted from core functions.
    pub(super) fn add_lifted(
        &mut self,
        section: ComponentCanonicalSectionReader<'_>,
    ) -> Result<(), ComponentError> {
        for function in section {
            if let CanonicalFunction::Lift { .. } = function.context(InvalidSnafu)? {
                self.lifted.insert(self.functions.len() as u32);
                self.functions.push(false);
            }
        }
        Ok(())
    }

    /// Adds the instances that the component creates.
    pub(super) fn add_instances(
        &mut self,
        section: ComponentInstanceSectionReader<'_>,
    ) -> Result<(), ComponentError> {
        for instance in section {
            let instance = instance.context(InvalidSnafu)?;
            if let ComponentInstance::Instantiate { args, .. } = instance {
                let mut args = args.iter();
                let again = args.find(|arg| self.is_imported(arg.kind, arg.index));
                let again = again.map(|arg| arg.name.to_string());
                self.exported_import = again.or(self.exported_import.take());
            }
            self.instances.push(false);
        }
        Ok(())
    }

    /// Adds aliases of instance exports.
    pub(super) fn add_aliases(
        &mut self,
        section: ComponentAliasSectionReader<'_>,
    ) -> Result<(), ComponentError> {
        for alias in section {
            let alias = alias.context(InvalidSnafu)?;
            if let ComponentAlias::InstanceExport { kind, instance_index, .. } = alias {
                let is_imported = at(&self.instances, instance_index);
                self.add_index(kind, is_imported);
            }
        }
        Ok(())
    }

    /// Adds the imports and appends the names of non-type imports to `names`.
    pub(super) fn add_imports(
        &mut self,
        section: ComponentImportSectionReader<'_>,
        names: &mut Vec<String>,
    ) -> Result<(), ComponentError> {
        for import in section {
            let import = import.context(InvalidSnafu)?;
            match import.ty {
                ComponentTypeRef::Func(_) => self.functions.push(true),
                ComponentTypeRef::Instance(_) => self.instances.push(true),
                _ => {}
            }
            // `use types.{...}` imports a type alias, which grants no capability.
            if !matches!(import.ty, ComponentTypeRef::Type(TypeBounds::Eq(_))) {
                names.push(import.name.name.to_string());
            }
        }
        Ok(())
    }

    /// Adds the exports and appends their names to `names`.
    pub(super) fn add_exports(
        &mut self,
        section: ComponentExportSectionReader<'_>,
        names: &mut Vec<String>,
    ) -> Result<(), ComponentError> {
        for export in section {
            let export = export.context(InvalidSnafu)?;
            let name = export.name.name.to_string();
            let is_imported = self.is_imported(export.kind, export.index);
            if export.kind == ComponentExternalKind::Func && is_imported {
                self.exported_import = Some(name.clone());
            }
            if export.kind == ComponentExternalKind::Func {
                if export.ty.is_some() || !self.lifted.contains(&export.index) {
                    self.retyped_export = Some(name.clone());
                }
                // The export's own index may be exported again.
                self.lifted.insert(self.functions.len() as u32);
            }
            self.add_index(export.kind, is_imported);
            names.push(name);
        }
        Ok(())
    }
}

/// Returns true if the item at `index` is imported. The validator rejects invalid indices.
fn at(imported: &[bool], index: u32) -> bool {
    imported.get(index as usize).copied().unwrap_or(false)
}

//! Prints a component's interface as WIT.
//!
//! Guarantees that each named type is defined once.

use std::collections::BTreeSet;

use aspen_core::function::{Manifest, display_case};

use crate::client_gen::error::ClientGenError;
use crate::client_gen::model::{Definition, Function, Module, NamedType, Part, Shape};
use crate::client_gen::{uploaded, wit};

/// A component's functions and the named types that they use.
pub struct Interface(Module);

impl Interface {
    /// Reads type names from `component`. If it is `None`, types are named after their first use.
    pub fn new(manifest: &Manifest, component: Option<&[u8]>) -> Result<Self, ClientGenError> {
        let name = "unnamed-client";
        let named = component.and_then(|it| wit::from_component(it, manifest, name.into()).ok());
        if let Some(module) = named.or_else(|| uploaded::from_manifest(manifest, name).ok()) {
            return Ok(Interface(module));
        }
        // Fall back to printing types inline if their names collide or if the model rejects a very
        // long tuple.
        let mut module = Module::new(name, String::new())?;
        for function in &manifest.functions {
            let params = function.params.iter();
            let params = params.map(|it| Part::param(&it.name, Shape::Leaf(it.ty.clone())));
            let result = function.result.clone().map(Shape::Leaf);
            module.add_function(&function.name, None, params.collect(), result);
        }
        module.set_directives(&manifest.functions);
        Ok(Interface(module))
    }

    /// Returns true if any function uses a named type.
    pub fn has_named_types(&self) -> bool {
        !self.0.types.is_empty()
    }

    /// Returns one line for each type definition, then one for each function.
    pub fn lines(&self) -> Vec<String> {
        let types = self.0.types.iter().map(|ty| self.definition(ty));
        let functions = self.0.functions.iter().map(|it| self.signature(it));
        types.chain(BTreeSet::from_iter(functions)).collect()
    }

    fn definition(&self, NamedType { wit: name, definition, .. }: &NamedType) -> String {
        if let Definition::Alias(shape) = definition {
            return format!("type {name} = {}", self.name(Some(shape)));
        }
        let (keyword, noun, parts) = definition.members();
        format!("{keyword} {name} {{ {} }}", self.list(noun, parts))
    }

    fn signature(&self, function: &Function) -> String {
        let Function { wit: name, params, result, .. } = function;
        let result = result.as_ref().map(|shape| format!(" -> {}", self.name(Some(shape))));
        let params = self.list("parameter", params);
        let result = result.unwrap_or_default();
        let signature = self.0.signature(function);
        let mut directives = signature.directives();
        for (path, (precision, scale)) in &signature.digits {
            directives += &format!(" @digits {path} {precision} {scale}");
        }
        let directives = directives.trim_start();
        let comment = if directives.is_empty() { "" } else { "  // " };
        format!("{name}: func({params}){result}{comment}{directives}")
    }

    fn list(&self, noun: &str, parts: &[Part]) -> String {
        let part = |part: &Part| match part.shape.as_ref() {
            None => display_case(&part.wit).into(),
            shape if noun == "case" => format!("{}({})", display_case(&part.wit), self.name(shape)),
            shape => format!("{}: {}", part.wit, self.name(shape)),
        };
        parts.iter().map(part).collect::<Vec<_>>().join(", ")
    }

    fn name(&self, shape: Option<&Shape>) -> String {
        match shape {
            None => "_".into(),
            Some(Shape::Leaf(ty)) => ty.to_string(),
            Some(Shape::Named(index)) => self.0.types[*index].wit.clone(),
            Some(Shape::Result(None, None)) => "result".into(),
            Some(shape) => {
                let (keyword, arguments) = shape.generic().unwrap_or_default();
                let names: Vec<_> = arguments.into_iter().map(|it| self.name(it)).collect();
                format!("{keyword}<{}>", names.join(", "))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interface(world: &str) -> Interface {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("w.wit");
        std::fs::write(&path, format!("package a:b; world w {{ {world} }}")).unwrap();
        Interface(wit::from_wit(&path, None, None).unwrap())
    }

    const SHOP: &str = "record item { id: u32, note: string }
        export add: func(new: item) -> result<_, string>;
        export all: func() -> list<item>;";

    #[test]
    fn digits_are_shown_with_the_other_directives() {
        let world = "record decimal { decimal-text: string }
            /// @read-only @digits amount 12 2
            export gross: func(amount: decimal);";
        let lines = interface(world).lines();
        let want = "gross: func(amount: decimal)  // @read-only @digits amount 12 2";
        assert_eq!(lines.last().unwrap(), want);
    }

    #[test]
    fn named_type_is_defined_once() {
        let want = [
            "record item { id: u32, note: string }",
            "add: func(new: item) -> result<_, string>",
            "all: func() -> list<item>",
        ];
        assert_eq!(interface(SHOP).lines(), want);
    }
}

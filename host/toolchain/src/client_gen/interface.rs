//! Prints a component's interface as WIT, and lists the breaking changes between two interfaces.
//!
//! Guarantees that each named type is defined once, and that a change to it is reported once.
//! Types are compared by structure, so renaming a type or a parameter is not a change.

use std::collections::BTreeSet;

use aspen_core::function::Manifest;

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
        module.set_routing(&manifest.functions);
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

    /// Returns one line for each change that breaks the callers of `old`.
    pub fn breaking_changes(&self, old: &Interface) -> BTreeSet<String> {
        let mut diff = Diff { old, new: self, lines: BTreeSet::new() };
        old.0.functions.iter().for_each(|function| diff.function(function));
        diff.lines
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
        let directives = self.0.signature(function).directives();
        let comment = if directives.is_empty() { "" } else { "  // " };
        format!("{name}: func({params}){result}{comment}{directives}")
    }

    fn list(&self, noun: &str, parts: &[Part]) -> String {
        let part = |part: &Part| match part.shape.as_ref() {
            None => part.wit.clone(),
            shape if noun == "case" => format!("{}({})", part.wit, self.name(shape)),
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

struct Diff<'a> {
    old: &'a Interface,
    new: &'a Interface,
    lines: BTreeSet<String>,
}

impl Diff<'_> {
    fn function(&mut self, old: &Function) {
        let location = format!("function {}", old.wit);
        let Some(new) = self.new.0.functions.iter().find(|it| it.wit == old.wit) else {
            self.lines.insert(format!("{location} was removed"));
            return;
        };
        if !new.routing.keeps_keys_of(&old.routing) {
            let was = self.old.0.signature(old).directives();
            self.lines.insert(format!("{location} is no longer routed by {was}"));
        }
        if old.params.len() == new.params.len()
            && !self.new.0.signature(new).reorders(&self.old.0.signature(old))
        {
            for (old, new) in old.params.iter().zip(&new.params) {
                let location = format!("{location}: parameter {}", new.wit);
                self.shape(&location, old.shape.as_ref(), new.shape.as_ref());
            }
        } else {
            self.parts(&location, "parameter", &old.params, &new.params);
        }
        self.shape(&format!("{location}: result"), old.result.as_ref(), new.result.as_ref());
    }

    fn parts(&mut self, location: &str, noun: &str, old: &[Part], new: &[Part]) {
        let mut order = vec![];
        for part in old {
            let location = format!("{location}: {noun} {}", part.wit);
            if let Some(index) = new.iter().position(|it| it.wit == part.wit) {
                order.push(index);
                self.shape(&location, part.shape.as_ref(), new[index].shape.as_ref());
            } else {
                self.lines.insert(format!("{location} was removed"));
            }
        }
        let added = new.iter().filter(|part| old.iter().all(|it| it.wit != part.wit));
        self.lines.extend(added.map(|part| format!("{location}: {noun} {} was added", part.wit)));
        if !order.is_sorted() {
            self.lines.insert(format!("{location}: {noun}s were reordered"));
        }
    }

    fn shape(&mut self, location: &str, old: Option<&Shape>, new: Option<&Shape>) {
        let before = &self.old.0;
        let after = &self.new.0;
        if old.map(|it| before.ty(it)) == new.map(|it| after.ty(it)) {
            return;
        }
        let old = old.map(|it| before.behind(it));
        let new = new.map(|it| after.behind(it));
        if let (Some(Shape::Named(old)), Some(Shape::Named(new))) = (old, new) {
            let NamedType { wit: name, definition, .. } = &after.types[*new];
            let (was, _, old) = before.types[*old].definition.members();
            let (keyword, noun, new) = definition.members();
            if was == keyword {
                return self.parts(&format!("{keyword} {name}"), noun, old, new);
            }
            self.lines.insert(format!("type {name} changed from {was} to {keyword}"));
        } else if let Some(((was, old), (now, new))) =
            old.and_then(Shape::generic).zip(new.and_then(Shape::generic))
            && (was, old.len()) == (now, new.len())
        {
            old.into_iter().zip(new).for_each(|(old, new)| self.shape(location, old, new));
        } else {
            let old = self.old.name(old);
            let new = self.new.name(new);
            self.lines.insert(format!("{location} uses {new} instead of {old}"));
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
    fn named_type_is_defined_once() {
        let want = [
            "record item { id: u32, note: string }",
            "add: func(new: item) -> result<_, string>",
            "all: func() -> list<item>",
        ];
        assert_eq!(interface(SHOP).lines(), want);
    }

    #[test]
    fn only_the_difference_is_reported() {
        let check = |from: &str, to: &str, want: &[&str]| {
            let changes = interface(&SHOP.replace(from, to)).breaking_changes(&interface(SHOP));
            assert_eq!(Vec::from_iter(changes), want);
        };
        check("item", "article", &[]);
        check("new", "other", &[]);
        check("u32", "u64", &["record item: field id uses u64 instead of u32"]);
        check(", note: string", "", &["record item: field note was removed"]);
        check(
            "id: u32, note: string",
            "note: string, id: u32",
            &["record item: fields were reordered"],
        );
        check("func()", "func(limit: u8)", &["function all: parameter limit was added"]);
        check("list<item>", "item", &["function all: result uses item instead of list<item>"]);
        check("all", "every", &["function all was removed"]);
    }
}

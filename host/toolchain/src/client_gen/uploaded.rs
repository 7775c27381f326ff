//! Builds the model from a cluster's description of a component, which has no type names.
//!
//! Each type is named after its first use: `transfer-ok` is the result of `transfer`, and
//! `transfer-to` is its `to` parameter. Identical types are merged.

use aspen_core::function::{Field, Manifest, Type, is_label};
use snafu::ensure;

use crate::client_gen::error::{ClientGenError, UnsupportedSnafu};
use crate::client_gen::model::{Definition, Module, Part, Shape, tuple_problem};

/// Reads a component's description.
pub(super) fn from_manifest(manifest: &Manifest, name: &str) -> Result<Module, ClientGenError> {
    let origin = format!("the uploaded component\n`sha256:{}`", manifest.component);
    let mut module = Module::new(name, origin)?;
    module.set_component(manifest)?;
    let mut reader = Reader { module, seen: vec![] };
    for function in &manifest.functions {
        let mut params = vec![];
        for Field { name, ty } in &function.params {
            let shape = reader.shape(ty, &format!("{}-{name}", function.name))?;
            params.push(Part::param(name, shape));
        }
        let result = function.result.as_ref();
        let result = result.map(|ty| reader.shape(ty, &function.name)).transpose()?;
        reader.module.add_function(&function.name, None, params, result);
    }
    reader.module.set_directives(&manifest.functions);
    Ok(reader.module)
}

struct Reader {
    module: Module,
    seen: Vec<(Type, Shape)>,
}

impl Reader {
    /// Converts the type used at `location`.
    fn shape(&mut self, ty: &Type, location: &str) -> Result<Shape, ClientGenError> {
        if let Some((_, shape)) = self.seen.iter().find(|(seen, _)| seen == ty) {
            return Ok(shape.clone());
        }
        let Some(definition) = self.definition(ty, location)? else {
            return self.structural(ty, location);
        };
        let shape = self.module.add(location, None, definition)?;
        self.seen.push((ty.clone(), shape.clone()));
        Ok(shape)
    }

    fn maybe(
        &mut self,
        ty: Option<&Type>,
        location: &str,
    ) -> Result<Option<Shape>, ClientGenError> {
        ty.map(|ty| self.shape(ty, location)).transpose()
    }

    /// Converts a WIT type that has a built-in Rust equivalent.
    fn structural(&mut self, ty: &Type, location: &str) -> Result<Shape, ClientGenError> {
        Ok(match ty {
            Type::List(element) => Shape::List(Box::new(self.shape(element, location)?)),
            Type::Option(inner) => Shape::Option(Box::new(self.shape(inner, location)?)),
            Type::Result(ok, err) => {
                let ok = self.maybe(ok.as_deref(), &format!("{location}-ok"))?.map(Box::new);
                let err = self.maybe(err.as_deref(), &format!("{location}-err"))?.map(Box::new);
                Shape::Result(ok, err)
            }
            Type::Tuple(types) => {
                let reason = tuple_problem(types.len());
                ensure!(reason.is_empty(), UnsupportedSnafu { function: location, reason });
                let parts = types.iter().enumerate();
                let parts = parts.map(|(at, ty)| self.shape(ty, &format!("{location}-part-{at}")));
                Shape::Tuple(parts.collect::<Result<_, _>>()?)
            }
            leaf => Shape::Leaf(leaf.clone()),
        })
    }

    /// Returns the definition of a type that needs a name in Rust, or `None` otherwise.
    fn definition(
        &mut self,
        ty: &Type,
        location: &str,
    ) -> Result<Option<Definition>, ClientGenError> {
        Ok(Some(match ty {
            Type::Record(fields) => {
                let mut parts = vec![];
                for Field { name, ty } in fields {
                    let shape = self.shape(ty, &format!("{location}-{name}"))?;
                    parts.push(Part::field(name, None, Some(shape)));
                }
                Definition::Record(parts)
            }
            Type::Variant(cases) => {
                let mut parts = vec![];
                for (at, (name, payload)) in cases.iter().enumerate() {
                    let word = if is_label(name) { name.clone() } else { format!("case-{at}") };
                    let shape = self.maybe(payload.as_ref(), &format!("{location}-{word}"))?;
                    parts.push(Part::case(name, None, shape));
                }
                Definition::Variant(parts)
            }
            Type::Flags(flags) => {
                Definition::Flags(flags.iter().map(|flag| Part::field(flag, None, None)).collect())
            }
            Type::Enum(cases) => {
                Definition::Enum(cases.iter().map(|case| Part::case(case, None, None)).collect())
            }
            _ => return Ok(None),
        }))
    }
}

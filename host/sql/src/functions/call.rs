//! [`Call`]: the name and the arguments of a function that has not been resolved yet.

use datafusion::error::DataFusionError;

use super::typed::{Typed, apply};
use crate::error::{Result, invalid};
use crate::value::datum::Datum;
use crate::value::types::Type;

pub struct Call<'a> {
    pub name: &'a str,
    pub arguments: Vec<Typed>,
}

impl Call<'_> {
    pub fn types(&self) -> Vec<&Type> {
        self.arguments.iter().map(|argument| &argument.ty).collect()
    }

    /// Applies a function to the arguments, which must convert implicitly to its parameters.
    pub fn to(
        &self,
        parameters: &[Type],
        returns: Type,
        function: impl Fn(&[Datum]) -> Result<Datum> + Send + Sync + 'static,
    ) -> Result<Typed> {
        apply(self.name, self.coerced(parameters)?, returns, function)
    }

    /// Like [`Self::to`], but the parameters after the first `required` are optional.
    pub fn to_some(
        &self,
        required: usize,
        parameters: &[Type],
        returns: Type,
        function: impl Fn(&[Datum]) -> Result<Datum> + Send + Sync + 'static,
    ) -> Result<Typed> {
        let count = self.arguments.len().clamp(required, parameters.len());
        self.to(&parameters[..count], returns, function)
    }

    pub fn coerced(&self, parameters: &[Type]) -> Result<Vec<Typed>> {
        if parameters.len() != self.arguments.len() {
            return Err(self.undefined());
        }
        let mut arguments = vec![];
        for (argument, ty) in self.arguments.iter().zip(parameters) {
            arguments.push(argument.clone().coerce(ty).ok_or_else(|| self.undefined())??);
        }
        Ok(arguments)
    }

    pub fn undefined(&self) -> DataFusionError {
        let name = self.name;
        let types = Vec::from_iter(self.types().iter().map(ToString::to_string));
        let signature = match &types[..] {
            [left, right] if !name.starts_with(char::is_alphabetic) => {
                format!("operator {left} {name} {right}")
            }
            _ => format!("function {name}({})", types.join(", ")),
        };
        if let Some(opaque) = self.arguments.iter().find(|it| matches!(it.ty, Type::Opaque(_))) {
            return opaque.ty.needs_cast(format_args!("there is no {signature}"));
        }
        invalid(format!(
            "there is no {signature}; see the names and types in docs/reference/sql-functions.md"
        ))
    }
}

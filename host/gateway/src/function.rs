//! [`Function`]: a signature, and how the arguments and columns of a statement map to it.

use std::collections::BTreeMap;

use aspen_client::{ComponentHash, Invocation, Manifest};
use aspen_core::function::{FunctionSignature, Type};
use aspen_core::val::Val;

use crate::datum::{Allowance, Datum};
use crate::error::{Result, SqlError, code};
use crate::json::Budget;
use crate::rows::{Cardinality, Output, Source};
use crate::statement::{Call, Expression, Projection};
use crate::types::{InputType, PgType, is_name_of, sql_name};

/// The named arguments that the gateway takes for itself.
const IDEMPOTENCY_KEY: &str = "idempotency_key";
const ROUTING_KEY: &str = "routing_key";

/// Minimum Jaro similarity of a name that an error suggests, as on the command line.
const SIMILARITY_MIN: f64 = 0.7;

/// The functions of one version of a component.
pub struct Component {
    pub hash: ComponentHash,
    /// The functions by their SQL names.
    functions: BTreeMap<String, Function>,
}

pub struct Function {
    pub signature: FunctionSignature,
    /// All columns of the result, or `None` if the function returns no value.
    pub output: Option<Output>,
}

/// The expressions of a call, by what they are for.
pub struct Arguments<'a> {
    function: &'a Function,
    call: &'a Call,
    /// One for each parameter of the function. An option may be omitted.
    values: Vec<Option<&'a Expression>>,
    idempotency_key: Option<&'a Expression>,
    routing_key: Option<&'a Expression>,
}

/// A call with its values.
pub struct Request {
    pub invocation: Invocation,
    pub idempotency_key: Option<Vec<u8>>,
}

impl Component {
    pub fn new(manifest: Manifest) -> Component {
        let mut functions = BTreeMap::new();
        for signature in manifest.functions {
            let output = Output::of(&signature.name, signature.result.as_ref());
            functions.insert(sql_name(&signature.name), Function { signature, output });
        }
        Component { hash: manifest.component, functions }
    }

    pub fn function(&self, call: &Call) -> Result<&Function> {
        let by_wit_name =
            || self.functions.values().find(|function| function.signature.name == call.function);
        if let Some(function) = self.functions.get(&call.function).or_else(by_wit_name) {
            return Ok(function);
        }

        let mut message = format!("function {}.{} does not exist", call.component, call.function);
        let similarity = |name: &&String| strsim::jaro(&call.function, name);
        let closest = self.functions.keys().max_by(|a, b| similarity(a).total_cmp(&similarity(b)));
        if let Some(name) = closest.filter(|name| similarity(name) > SIMILARITY_MIN) {
            message += &format!("; did you mean {name}?");
        }
        Err(SqlError::new(code::UNDEFINED_FUNCTION, message)
            .hint("`aspen function describe` lists the functions of a component."))
    }
}

impl Function {
    pub fn is_read_only(&self) -> bool {
        self.signature.routing.read_only
    }

    /// Matches the arguments of a call to the parameters, by position and then by name.
    pub fn arguments<'a>(&'a self, call: &'a Call) -> Result<Arguments<'a>> {
        let params = &self.signature.params;
        let mut arguments = Arguments {
            function: self,
            call,
            values: vec![None; params.len()],
            idempotency_key: None,
            routing_key: None,
        };

        let mut has_named = false;
        for (position, argument) in call.arguments.iter().enumerate() {
            let slot = match argument.name.as_deref() {
                None if has_named => {
                    return Err(self.mismatch(call, "a positional argument follows a named one"));
                }
                None => arguments.values.get_mut(position),
                Some(name) => {
                    has_named = true;
                    arguments.named(name)?
                }
            };
            let Some(slot) = slot else {
                return Err(match &argument.name {
                    Some(name) => self.mismatch(call, &format!("there is no parameter {name}")),
                    None => self.mismatch(call, "too many arguments"),
                });
            };
            if slot.replace(&argument.value).is_some() {
                return Err(self.mismatch(call, "an argument is given twice"));
            }
        }

        for (param, value) in params.iter().zip(&arguments.values) {
            if value.is_none() && !matches!(param.ty, Type::Option(_)) {
                let problem = format!("argument {} is missing", sql_name(&param.name));
                return Err(self.mismatch(call, &problem));
            }
        }
        if arguments.routing_key.is_none() && !self.signature.routing.is_routable() {
            let hint = "Declare the function's tag, or add the argument routing_key => 'KEY'.";
            return Err(self
                .mismatch(call, "the function does not declare its routing")
                .hint(hint));
        }
        Ok(arguments)
    }

    /// Fails unless the function may be used in `SELECT`, which drivers and tools repeat freely.
    pub fn check_selectable(&self, call: &Call) -> Result<()> {
        if self.is_read_only() {
            return Ok(());
        }
        let message = format!("{}.{} is not declared read-only", call.component, call.function);
        Err(SqlError::new(code::WRONG_OBJECT_TYPE, message)
            .hint("Use CALL for a function that may write."))
    }

    /// Returns the columns that a `SELECT` takes from the result.
    pub fn project(&self, projection: &Projection) -> Result<Output> {
        let nothing = Output { cardinality: Cardinality::One, columns: vec![] };
        let mut output = self.output.clone().unwrap_or(nothing);
        let (Projection::All { alias }
        | Projection::Columns { alias, .. }
        | Projection::Value { alias }) = projection;

        let single = output.columns.first_mut().filter(|column| column.source == Source::Whole);
        match (single, alias) {
            (Some(column), Some(alias)) => column.name.clone_from(alias),
            (None, _) if matches!(projection, Projection::Value { .. }) => {
                let message = "the function does not return a single value";
                return Err(SqlError::new(code::WRONG_OBJECT_TYPE, message)
                    .hint("Write SELECT * FROM component.function(...)."));
            }
            _ => {}
        }
        let Projection::Columns { columns, .. } = projection else { return Ok(output) };

        let available = std::mem::take(&mut output.columns);
        for (wanted, name) in columns {
            let Some(column) = available.iter().find(|column| column.name == *wanted) else {
                let names = Vec::from_iter(available.iter().map(|column| &*column.name)).join(", ");
                let message =
                    format!("column \"{wanted}\" does not exist; the columns are {names}");
                return Err(SqlError::new(code::UNDEFINED_COLUMN, message));
            };
            // Repeating a column would let a small result become a very large one.
            if output.columns.iter().any(|selected| selected.source == column.source) {
                let message = format!("column \"{wanted}\" is selected more than once");
                return Err(SqlError::new(code::DUPLICATE_COLUMN, message));
            }
            let mut column = column.clone();
            column.name.clone_from(name);
            output.columns.push(column);
        }
        Ok(output)
    }

    fn mismatch(&self, call: &Call, problem: &str) -> SqlError {
        let message = format!("cannot call {}.{}: {problem}", call.component, call.function);
        SqlError::new(code::UNDEFINED_FUNCTION, message).detail(self.signature.to_string())
    }
}

impl<'a> Arguments<'a> {
    /// Returns each parameter of the statement with the type that its place implies.
    pub fn parameter_types(&self) -> Vec<(usize, InputType)> {
        let mut found = vec![];
        for (param, value) in self.function.signature.params.iter().zip(&self.values) {
            if let Some(value) = value {
                infer(value, InputType::Scalar(PgType::of(&param.ty)), Some(&param.ty), &mut found);
            }
        }
        for key in [self.idempotency_key, self.routing_key].into_iter().flatten() {
            infer(key, InputType::Scalar(PgType::Text), None, &mut found);
        }
        found
    }

    pub fn evaluate(&self, parameters: &[Datum]) -> Result<Request> {
        let allowance = &mut Allowance::default();
        let budget = &mut Budget::default();
        let signature = &self.function.signature;

        let mut args = vec![];
        for (param, value) in signature.params.iter().zip(&self.values) {
            let Some(value) = value else {
                args.push(Val::Option(None));
                continue;
            };
            let datum = value.evaluate(parameters, allowance);
            match datum.and_then(|datum| datum.to_val(&param.ty, budget)) {
                Ok(val) => args.push(val),
                Err(error) => {
                    return Err(error.context(format_args!("argument {}", sql_name(&param.name))));
                }
            }
        }

        let mut invocation = Invocation::new(&self.call.component, &signature.name, args);
        invocation.key = key(self.routing_key, ROUTING_KEY, parameters)?;
        let idempotency_key = key(self.idempotency_key, IDEMPOTENCY_KEY, parameters)?;
        Ok(Request { invocation, idempotency_key })
    }

    /// Returns the place of a named argument, if there is one.
    fn named(&mut self, name: &str) -> Result<Option<&mut Option<&'a Expression>>> {
        let params = &self.function.signature.params;
        let position = params.iter().position(|param| is_name_of(name, &param.name));
        let own = match name {
            IDEMPOTENCY_KEY => &mut self.idempotency_key,
            ROUTING_KEY => &mut self.routing_key,
            _ => return Ok(position.map(|position| &mut self.values[position])),
        };
        if position.is_some_and(|position| self.values[position].is_none()) {
            let problem = format!("{name} is also a parameter of the function");
            let hint = "Pass the function's own argument by position.";
            return Err(self.function.mismatch(self.call, &problem).hint(hint));
        }
        Ok(Some(own))
    }
}

/// Collects the parameters in an expression. `ty` is the function's type, unless there is a cast.
fn infer(
    expression: &Expression,
    implied: InputType,
    ty: Option<&Type>,
    found: &mut Vec<(usize, InputType)>,
) {
    match expression {
        Expression::Parameter(index) => found.push((*index, implied)),
        Expression::Literal(_) => {}
        Expression::Cast(inner, target) => infer(inner, *target, None, found),
        Expression::Array(items) => {
            let list = if let Some(Type::Option(inner)) = ty { Some(&**inner) } else { ty };
            let (implied, element) = match (implied, list) {
                (InputType::Array(element), _) => (element, None),
                (_, Some(Type::List(element))) => (PgType::of(element), Some(&**element)),
                _ => (PgType::Text, None),
            };
            for item in items {
                infer(item, InputType::Scalar(implied), element, found);
            }
        }
    }
}

fn key(
    expression: Option<&Expression>,
    name: &str,
    parameters: &[Datum],
) -> Result<Option<Vec<u8>>> {
    let Some(expression) = expression else { return Ok(None) };
    let key =
        expression.evaluate(parameters, &mut Allowance::default()).and_then(|datum| datum.to_key());
    key.map_err(|error| error.context(format_args!("argument {name}")))
}

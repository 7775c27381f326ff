//! Calls of scalar, aggregate, window and set-returning functions.

use std::sync::Arc;

use datafusion::logical_expr::expr::AggregateFunction;
use datafusion::logical_expr::{AggregateUDF, Expr, SortExpr};
use sqlparser::ast::{
    self, DuplicateTreatment, FunctionArg, FunctionArgExpr, FunctionArgumentClause,
    FunctionArguments, ObjectName, OrderByExpr,
};

use super::names::parts;
use super::state::{Allows, Binder, register};
use super::window::{Window, sort_key};
use crate::error::{Result, invalid, unsupported};
use crate::functions::aggregates::{self, Rows, is_aggregate, is_ordered_set};
use crate::functions::call::Call;
use crate::functions::frames::Forward;
use crate::functions::typed::Typed;
use crate::functions::{self, arrays};
use crate::value::time::time_of;
use crate::value::types::Type;

/// The part of a call that is in its parentheses.
#[derive(Default)]
struct Arguments<'a> {
    values: &'a [FunctionArg],
    is_distinct: bool,
    order: &'a [OrderByExpr],
}

/// The rows of a group or a window, as one call of an aggregate function selects them.
struct Selected<'a, 'b> {
    binder: &'a mut Binder<'b>,
    window: Option<Window>,
    is_distinct: bool,
    filter: Option<Expr>,
    order: Vec<SortExpr>,
}

pub fn function_name(name: &ObjectName) -> Result<String> {
    match &parts(name)?[..] {
        [name] => Ok(name.clone()),
        [schema, name] if schema == "pg_catalog" => Ok(name.clone()),
        _ => Err(unsupported(format!("the function {name}"))),
    }
}

impl Binder<'_> {
    pub fn function(&mut self, function: &ast::Function) -> Result<Typed> {
        let name = function_name(&function.name)?;
        let refused = || unsupported(format!("the call {function}"));
        if function.parameters != FunctionArguments::None || function.null_treatment.is_some() {
            return Err(refused());
        }
        let arguments = match &function.args {
            FunctionArguments::None => Arguments::default(),
            FunctionArguments::Subquery(query) if name == "array" => {
                return self.array_subquery(query);
            }
            FunctionArguments::Subquery(_) => return Err(refused()),
            FunctionArguments::List(list) => Arguments {
                values: &list.args,
                is_distinct: list.duplicate_treatment == Some(DuplicateTreatment::Distinct),
                order: match &list.clauses[..] {
                    [] => &[],
                    [FunctionArgumentClause::OrderBy(order)] => order,
                    _ => return Err(refused()),
                },
            },
        };
        let needs = match function.over {
            Some(_) => Allows::Everything,
            None if is_aggregate(&name) || name == "grouping" => Allows::Aggregates,
            None => Allows::Scalars,
        };
        if self.scope().allows < needs {
            return Err(invalid(format!("{name} is not allowed here; use it in a subquery")));
        }
        if is_aggregate(&name) {
            return self.aggregate(&name, function, &arguments);
        }
        if arguments.is_distinct
            || !(arguments.order.is_empty() && function.within_group.is_empty())
            || function.filter.is_some()
        {
            return Err(refused());
        }

        if let Some(over) = &function.over {
            return self.allowing(Allows::Aggregates, |binder| {
                let call = Call { name: &name, arguments: binder.arguments(arguments.values)? };
                let window = binder.window(over)?;
                binder.window_function(&call, &window)
            });
        }
        let values = self.arguments(arguments.values)?;
        self.scalar(Call { name: &name, arguments: values })
    }

    pub fn arguments(&mut self, arguments: &[FunctionArg]) -> Result<Vec<Typed>> {
        let mut values = vec![];
        for argument in arguments {
            let FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) = argument else {
                return Err(unsupported(format!("the argument {argument}")));
            };
            values.push(self.expression(expr)?);
        }
        Ok(values)
    }

    fn scalar(&mut self, mut call: Call<'_>) -> Result<Typed> {
        let now = self.catalog.now;
        let today = Typed::constant(now - time_of(now), Type::Date);
        match (call.name, call.arguments.len()) {
            ("now" | "current_timestamp" | "statement_timestamp" | "transaction_timestamp", 0) => {
                return Typed::constant(now, Type::TimestampTz);
            }
            ("localtimestamp", 0) => return Typed::constant(now, Type::Timestamp),
            ("current_date", 0) => return today,
            ("age", 1) => call.arguments.insert(0, today?),
            ("grouping", 1..) => {
                let keys = call.arguments.into_iter().map(|key| key.expr).collect();
                let name = self.names.fresh("grouping");
                let column = register(&mut self.scope().groupings, keys, name);
                return Ok(Typed::new(column, Type::Integer));
            }
            _ => {}
        }

        let Some(rows) = arrays::rows(&call) else {
            return functions::call(call.name, call.arguments);
        };
        let (Typed { expr, ty: Type::Array(element) }, Allows::Everything) =
            (rows?, self.scope().allows)
        else {
            return Err(invalid(format!("{} is not allowed here; use it in FROM", call.name)));
        };
        let name = self.names.fresh(call.name);
        Ok(Typed::new(register(&mut self.scope().sets, expr, name), *element))
    }

    fn aggregate(
        &mut self,
        name: &str,
        function: &ast::Function,
        arguments: &Arguments<'_>,
    ) -> Result<Typed> {
        let has_modifier = arguments.is_distinct || !arguments.order.is_empty();
        if function.within_group.len() != usize::from(is_ordered_set(name))
            || (function.over.is_some() || is_ordered_set(name)) && has_modifier
            || function.over.is_some() && is_ordered_set(name)
        {
            return Err(unsupported(format!("the call {function}")));
        }
        let allows = if function.over.is_some() { Allows::Aggregates } else { Allows::Scalars };
        self.allowing(allows, |binder| {
            let mut values = match arguments.values {
                [FunctionArg::Unnamed(FunctionArgExpr::Wildcard)] if name == "count" => {
                    vec![Typed::constant(1, Type::BigInt)?]
                }
                values => binder.arguments(values)?,
            };
            values.extend(binder.expressions(function.within_group.iter().map(|it| &it.expr))?);
            let mut order = vec![];
            for item in arguments.order.iter().chain(&function.within_group) {
                let value = binder.expression(&item.expr)?;
                if value.value().is_none() {
                    order.push(sort_key(value, item)?);
                }
            }
            if arguments.is_distinct {
                distinct_input(name, &mut values, &mut order)?;
            }
            let filter = function.filter.as_ref().map(|it| binder.condition(it)).transpose()?;
            let operands = Vec::from_iter(values.iter().map(|value| &value.expr).chain(&filter));
            // PostgreSQL would aggregate the rows of the outer query.
            if operands.iter().any(|it| it.contains_outer())
                && !operands.iter().any(|it| it.any_column_refs())
            {
                return Err(unsupported("an aggregate of only an outer query's columns"));
            }
            let window = function.over.as_ref().map(|over| binder.window(over)).transpose()?;
            let is_distinct = arguments.is_distinct;
            let mut rows = Selected { binder, window, is_distinct, filter, order };
            aggregates::bind(&Call { name, arguments: values }, &mut rows)
        })
    }
}

/// Prepares the input of an aggregate function with `DISTINCT`, which PostgreSQL sorts.
fn distinct_input(name: &str, values: &mut [Typed], order: &mut Vec<SortExpr>) -> Result<()> {
    let Some(value) = values.first_mut() else { return Ok(()) };
    let key = value.clone().comparable()?;
    match name {
        "count" => *value = key,
        "min" | "max" | "bool_and" | "bool_or" | "every" => {}
        "sum" | "avg" if key == *value => {}
        "array_agg" | "string_agg" if key == *value => {
            if order.is_empty() {
                order.push(key.expr.sort(true, false));
            }
        }
        _ => return Err(unsupported(format!("{name}(DISTINCT {})", value.ty))),
    }
    Ok(())
}

impl Rows for Selected<'_, '_> {
    fn aggregate(
        &mut self,
        function: Arc<AggregateUDF>,
        arguments: Vec<Typed>,
        returns: Type,
    ) -> Result<Typed> {
        // Only this function depends on the order of its rows, and keeps those that are null.
        let is_array = function.name() == "array_agg";
        let mut order = if is_array { self.order.clone() } else { vec![] };
        let mut args = vec![];
        for argument in arguments {
            // The argument must not be evaluated for the other rows, where it may fail.
            let Some(filter) = &self.filter else {
                args.push(argument.expr);
                continue;
            };
            let guarded = argument.clone().when(filter.clone(), None).expr;
            for key in order.iter_mut().filter(|key| key.expr == argument.expr) {
                key.expr = guarded.clone();
            }
            args.push(guarded);
        }
        let filter = self.filter.clone().filter(|_| is_array);

        let hint = function.name().to_string();
        let column = match &self.window {
            Some(window) => {
                let function = match is_array || returns.is_float() {
                    true => Arc::new(AggregateUDF::new_from_impl(Forward(function))),
                    false => function,
                };
                self.binder.window_column(&hint, window.call(function, args, filter))
            }
            None => {
                let is_distinct = self.is_distinct && !matches!(&*hint, "min" | "max");
                let filter = filter.map(Box::new);
                let call =
                    AggregateFunction::new_udf(function, args, is_distinct, filter, order, None);
                let name = self.binder.names.fresh(&hint);
                register(&mut self.binder.scope().aggregates, Expr::AggregateFunction(call), name)
            }
        };
        Ok(Typed::new(column, returns))
    }

    fn is_moving(&self) -> bool {
        self.window.as_ref().is_some_and(|window| !window.frame.start_bound.is_unbounded())
    }
}

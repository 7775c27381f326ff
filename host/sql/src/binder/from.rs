//! `FROM`: tables, subqueries, functions and joins (the PostgreSQL manual, section 7.2.1).

use std::sync::Arc;

use aspen_client::tables::Descriptor;
use datafusion::common::TableReference;
use datafusion::datasource::provider_as_source;
use datafusion::logical_expr::{
    Expr, JoinType, LogicalPlan, LogicalPlanBuilder, TableSource, ident, lit,
};
use sqlparser::ast::{
    FunctionArg, FunctionArgExpr, JoinConstraint, JoinOperator, ObjectName, Query, TableAlias,
    TableFactor, TableWithJoins,
};

use super::function::function_name;
use super::names::{DEFAULT_SCHEMA, TableName, fold, is_similar, parts};
use super::per_row::{is_selection, is_total};
use super::relation::{Column, Relation, as_subquery, extend, filter, unnest, used_columns};
use super::state::Binder;
use crate::error::{Result, invalid, unsupported};
use crate::functions::arrays;
use crate::functions::call;
use crate::functions::call::Call;
use crate::functions::cast::unify;
use crate::functions::compare::coalesce;
use crate::functions::typed::{Typed, apply, apply_to_nulls};
use crate::scan::exec::Provider;
use crate::value::datum::Datum;
use crate::value::parse::parse;
use crate::value::types::Type;

/// An item of `FROM`.
enum Item {
    Independent(Relation),
    /// A subquery that refers to the items on its left.
    Lateral(Relation),
    /// A function that refers to the items on its left. Its rows are the elements of the arrays.
    Function {
        arrays: Vec<(Typed, String)>,
        columns: Vec<Column>,
    },
}

impl Binder<'_> {
    pub fn from(&mut self, tables: &[TableWithJoins]) -> Result<Relation> {
        let mut all: Option<Relation> = None;
        for table in tables {
            let left = all.as_ref().map_or(&[][..], |all| &all.columns);
            let first = self.item(&table.relation, left)?;
            all = Some(match (all, first) {
                (None, Item::Independent(first)) => self.joins(first, table)?,
                (Some(all), Item::Independent(first)) => {
                    let right = Item::Independent(self.joins(first, table)?);
                    self.join(all, right, JoinType::Inner, &JoinConstraint::None)?
                }
                // Only inner and left joins can follow, and for those the grouping is irrelevant.
                (all, first) => {
                    for join in &table.joins {
                        if matches!(
                            kind_of(&join.join_operator)?.0,
                            JoinType::Right | JoinType::Full
                        ) {
                            return Err(unsupported("a right or full join with a lateral item"));
                        }
                    }
                    let left = all.map_or_else(Relation::unit, Ok)?;
                    let joined = self.join(left, first, JoinType::Inner, &JoinConstraint::None)?;
                    self.joins(joined, table)?
                }
            });
        }
        all.map_or_else(Relation::unit, Ok)
    }

    /// Reads a source under new names.
    pub fn scan(
        &self,
        name: &str,
        source: Arc<dyn TableSource>,
        columns: &[(String, Type)],
    ) -> Result<Relation> {
        let plan = LogicalPlanBuilder::scan(TableReference::bare(name), source, None)?.build()?;
        let mut named = vec![];
        for (column, (name, ty)) in plan.schema().columns().into_iter().zip(columns) {
            named.push(Column::new(name, Typed::new(Expr::Column(column), ty.clone())));
        }
        Relation::project(plan, named, &self.names)
    }

    fn joins(&mut self, mut left: Relation, table: &TableWithJoins) -> Result<Relation> {
        for join in &table.joins {
            let (kind, constraint) = kind_of(&join.join_operator)?;
            let right = self.item(&join.relation, &left.columns)?;
            left = self.join(left, right, kind, constraint)?;
        }
        Ok(left)
    }

    fn item(&mut self, factor: &TableFactor, left: &[Column]) -> Result<Item> {
        let (mut relation, alias) = match factor {
            TableFactor::Table { name, alias, args: Some(arguments), with_ordinality, .. } => {
                return self.table_function(name, &arguments.args, *with_ordinality, alias, left);
            }
            TableFactor::Function { name, args, with_ordinality, alias, .. } => {
                return self.table_function(name, args, *with_ordinality, alias, left);
            }
            TableFactor::UNNEST {
                alias, array_exprs, with_offset: false, with_ordinality, ..
            } => {
                let name = ObjectName::from(vec!["unnest".into()]);
                let arguments = array_exprs.iter().cloned().map(FunctionArgExpr::Expr);
                let arguments = Vec::from_iter(arguments.map(FunctionArg::Unnamed));
                return self.table_function(&name, &arguments, *with_ordinality, alias, left);
            }
            TableFactor::Table { name, alias, sample: None, version: None, with_hints, .. }
                if with_hints.is_empty() =>
            {
                (self.table(TableName::new(name)?)?, alias)
            }
            TableFactor::Derived { lateral: false, subquery, alias, sample: None } => {
                (self.subquery(subquery)?, alias)
            }
            TableFactor::Derived { lateral: true, subquery, alias, sample: None } => {
                return self.lateral_subquery(subquery, alias, left);
            }
            TableFactor::NestedJoin { table_with_joins, alias } => {
                (self.nested(|binder| binder.from(std::slice::from_ref(table_with_joins)))?, alias)
            }
            _ => return Err(unsupported(format!("FROM {factor}"))),
        };
        rename(&mut relation.columns, alias.as_ref())?;
        Ok(Item::Independent(relation))
    }

    fn lateral_subquery(
        &mut self,
        query: &Query,
        alias: &Option<TableAlias>,
        left: &[Column],
    ) -> Result<Item> {
        let mut relation = self.within(left, |binder| binder.subquery(query))?;
        rename(&mut relation.columns, alias.as_ref())?;
        if relation.plan.all_out_ref_exprs().is_empty() {
            return Ok(Item::Independent(relation));
        }
        let rows = self.within(left, |binder| {
            let runs_per_row = binder.runs_per_row(
                &relation.plan,
                is_selection(&relation.plan) || is_total(&relation.plan),
            );
            runs_per_row.then(|| binder.per_row(&relation)).transpose()
        })?;
        let Some(rows) = rows else { return Ok(Item::Lateral(relation)) };
        let mut arrays = vec![];
        for (array, column) in rows.into_iter().zip(&mut relation.columns) {
            let name = self.names.fresh(&column.name);
            column.value.expr = ident(&name);
            arrays.push((array, name));
        }
        Ok(Item::Function { arrays, columns: relation.columns })
    }

    fn table(&mut self, mut name: TableName) -> Result<Relation> {
        let mut relation = match self.named_query(&name)? {
            Some(relation) => relation,
            None => self.stored_table(&name)?,
        };
        if self.common_position(&name).is_none() {
            name.schema.get_or_insert_with(|| DEFAULT_SCHEMA.into());
        }
        for column in &mut relation.columns {
            column.table = Some(name.clone());
        }
        Ok(relation)
    }

    fn stored_table(&mut self, name: &TableName) -> Result<Relation> {
        let mut tables = self.catalog.tables.iter();
        let Some((_, table)) = tables.find(|(other, _)| other.stored() == name.stored()) else {
            self.missing = Some(name.clone());
            return Err(invalid("the table has not been fetched"));
        };
        let source = provider_as_source(Arc::new(Provider(table.clone())));
        let mut relation = self.scan(table.name(), source, &table.columns)?;
        if let Some(descriptor) = &table.descriptor {
            relation = self.with_declared_types(relation, descriptor)?;
            let positions = descriptor.key.iter().filter_map(|field| table.position(field));
            let key: Arc<[_]> =
                positions.map(|at| relation.columns[at].value.expr.clone()).collect();
            for column in &mut relation.columns {
                column.key = Some(key.clone());
            }
        }
        Ok(relation)
    }

    /// Casts the fields that declare an SQL type. The scan returns them as they are stored, so it
    /// never takes the order of an index on the text of a time for the order of the times.
    fn with_declared_types(&self, mut relation: Relation, table: &Descriptor) -> Result<Relation> {
        if table.fields.iter().all(|field| field.sql_type.is_none()) {
            return Ok(relation);
        }
        for (column, field) in relation.columns.iter_mut().zip(&table.fields) {
            let Some(name) = &field.sql_type else { continue };
            let ty = column.value.ty.declared(name);
            if !matches!(ty, Type::Time | Type::Interval | Type::Json) {
                // The representation is the same.
                column.value.ty = ty;
                continue;
            }
            let (table, field) = (table.name.clone(), field.name.clone());
            let stored = vec![column.value.clone()];
            column.value = apply(&ty.to_string(), stored, ty.clone(), move |values| {
                parse(values[0].text(), &ty).map_err(|_| {
                    let text = values[0].text();
                    invalid(format!(
                        "{table}.{field} holds \"{text:.80}\", which is not a valid {ty}; find the \
                         row with `aspen table scan {table}` and correct it, or declare the SQL \
                         type text"
                    ))
                })
            })?;
        }
        Relation::project(relation.plan, relation.columns, &self.names)
    }

    fn table_function(
        &mut self,
        name: &ObjectName,
        arguments: &[FunctionArg],
        has_ordinality: bool,
        alias: &Option<TableAlias>,
        left: &[Column],
    ) -> Result<Item> {
        let name = function_name(name)?;
        let arguments = self.within(left, |binder| binder.arguments(arguments))?;
        let function = Call { name: &name, arguments };
        let rows = arrays::rows(&function).unwrap_or_else(|| Err(function.undefined()))?;
        let is_lateral = !used_columns(&rows.expr)?.is_empty();

        // The alias of a function also names its column.
        let table = alias.as_ref().map_or(name.clone(), |alias| fold(&alias.name));
        let mut named =
            vec![(if name.starts_with("json") { "value" } else { &*table }, rows.clone())];
        if has_ordinality {
            let numbers = apply("ordinality", vec![rows], Type::BigInt.array(), |values| {
                Ok(Datum::Array((1..=values[0].elements().len()).map(Datum::from).collect()))
            })?;
            named.push(("ordinality", numbers));
        }
        let mut arrays = vec![];
        let mut columns = vec![];
        for (name, array) in named {
            let Type::Array(element) = array.ty.clone() else { return Err(function.undefined()) };
            let unique = self.names.fresh(name);
            let column = Column::new(name, Typed::new(ident(&unique), *element));
            columns.push(Column { table: Some(TableName::bare(table.clone())), ..column });
            arrays.push((array, unique));
        }
        rename(&mut columns, alias.as_ref())?;
        if is_lateral {
            return Ok(Item::Function { arrays, columns });
        }
        let arrays = arrays.into_iter().map(|(array, name)| (array.expr, name)).collect();
        Ok(Item::Independent(Relation { plan: unnest(Relation::unit()?.plan, arrays)?, columns }))
    }

    fn join(
        &mut self,
        left: Relation,
        right: Item,
        kind: JoinType,
        constraint: &JoinConstraint,
    ) -> Result<Relation> {
        let (Item::Independent(Relation { columns: added, .. })
        | Item::Lateral(Relation { columns: added, .. })
        | Item::Function { columns: added, .. }) = &right;
        for table in added.iter().filter_map(Column::table_name) {
            if left.columns.iter().any(|column| column.table_name() == Some(table)) {
                return Err(invalid(format!("table name {table} is used twice; add an alias")));
            }
        }
        let mut columns = [&left.columns[..], added].concat();
        let mut merged = vec![];
        let condition = match constraint {
            JoinConstraint::None => lit(true),
            JoinConstraint::On(expr) => self.within(&columns, |binder| binder.condition(expr))?,
            _ => {
                let names = shared_names(constraint, &left.columns, added)?;
                let (left, right) = columns.split_at_mut(left.columns.len());
                let mut tests = vec![];
                for name in names {
                    let sides = [take_column(left, &name)?, take_column(right, &name)?];
                    tests.push(call("=", sides.to_vec())?.expr);
                    merged.push(Column::new(name, merge(sides, kind)?));
                }
                tests.into_iter().reduce(Expr::and).unwrap_or(lit(true))
            }
        };

        let mut plan = join_plans(left.plan, right, kind, condition)?;
        // The columns of `USING` come first.
        for column in merged.iter_mut().filter(|it| !matches!(it.value.expr, Expr::Column(_))) {
            let name = self.names.fresh(&column.name);
            let expr = std::mem::replace(&mut column.value.expr, ident(&name));
            plan = extend(plan, vec![(expr, name)])?;
        }
        Ok(Relation { plan, columns: [merged, columns].concat() })
    }
}

fn join_plans(left: LogicalPlan, right: Item, kind: JoinType, on: Expr) -> Result<LogicalPlan> {
    let is_always = on == lit(true);
    let left = LogicalPlanBuilder::from(left);
    let joined = match (right, kind) {
        // DataFusion finds the keys again. In a filter, it also accepts subqueries.
        (Item::Independent(right), JoinType::Inner) => left.cross_join(right.plan)?.build()?,
        (Item::Independent(right), _) => return left.join_on(right.plan, kind, [on])?.build(),
        (Item::Lateral(right), JoinType::Inner | JoinType::Left) => {
            let right = LogicalPlan::Subquery(as_subquery(right.plan));
            return left.join_on(right, kind, [on])?.build();
        }
        (Item::Function { arrays, .. }, JoinType::Inner) => {
            unnest(left.build()?, arrays.into_iter().map(|(it, name)| (it.expr, name)).collect())?
        }
        (Item::Function { arrays, .. }, JoinType::Left) if is_always => {
            let mut padded = vec![];
            for (array, name) in arrays {
                let ty = array.ty.clone();
                let array = apply_to_nulls("or_null", vec![array], ty, |values| {
                    let is_empty = values[0].elements().is_empty();
                    Ok(if is_empty { vec![Datum::Null].into() } else { values[0].clone() })
                })?;
                padded.push((array.expr, name));
            }
            unnest(left.build()?, padded)?
        }
        _ => return Err(unsupported("this outer join with a lateral item")),
    };
    if is_always { Ok(joined) } else { filter(joined, on) }
}

fn kind_of(operator: &JoinOperator) -> Result<(JoinType, &JoinConstraint)> {
    let (kind, constraint) = match operator {
        JoinOperator::CrossJoin(none @ JoinConstraint::None) => return Ok((JoinType::Inner, none)),
        JoinOperator::Join(on) | JoinOperator::Inner(on) => (JoinType::Inner, on),
        JoinOperator::Left(on) | JoinOperator::LeftOuter(on) => (JoinType::Left, on),
        JoinOperator::Right(on) | JoinOperator::RightOuter(on) => (JoinType::Right, on),
        JoinOperator::FullOuter(on) => (JoinType::Full, on),
        _ => return Err(unsupported("this kind of join")),
    };
    if *constraint == JoinConstraint::None {
        return Err(invalid("a join needs ON or USING; otherwise, write CROSS JOIN"));
    }
    Ok((kind, constraint))
}

/// Returns the columns of `USING` or `NATURAL`.
fn shared_names(
    constraint: &JoinConstraint,
    left: &[Column],
    right: &[Column],
) -> Result<Vec<String>> {
    match constraint {
        JoinConstraint::Using(names) => {
            names.iter().map(|name| Ok(parts(name)?.join("."))).collect()
        }
        JoinConstraint::Natural => {
            let is_shared = |own: &&Column| {
                !own.is_merged
                    && right.iter().any(|other| !other.is_merged && other.name == own.name)
            };
            Ok(left.iter().filter(is_shared).map(|column| column.name.clone()).collect())
        }
        _ => Err(unsupported("an alias of USING")),
    }
}

/// Finds a column of `USING` on one side, and marks it as merged.
fn take_column(side: &mut [Column], name: &str) -> Result<Typed> {
    let has_exact = side.iter().any(|column| !column.is_merged && column.name == name);
    let mut found = side.iter_mut().filter(|column| {
        !column.is_merged && (column.name == name || !has_exact && is_similar(&column.name, name))
    });
    match (found.next(), found.next()) {
        (Some(column), None) => {
            column.is_merged = true;
            Ok(column.value.clone())
        }
        _ => Err(invalid(format!("each side of the join must have one column {name}"))),
    }
}

/// Returns the value of a column of `USING`.
fn merge(mut sides: [Typed; 2], kind: JoinType) -> Result<Typed> {
    unify(&mut sides)?;
    let [left, right] = sides;
    match kind {
        JoinType::Full => coalesce(vec![left, right]),
        JoinType::Right => Ok(right),
        _ => Ok(left),
    }
}

/// Applies an alias, which hides the names of the tables within.
fn rename(columns: &mut Vec<Column>, alias: Option<&TableAlias>) -> Result<()> {
    let Some(alias) = alias else { return Ok(()) };
    columns.retain(|column| !column.is_merged);
    for column in columns.iter_mut() {
        column.table = Some(TableName::bare(fold(&alias.name)));
    }
    rename_columns(columns, &Vec::from_iter(alias.columns.iter().map(|it| fold(&it.name))))
}

pub fn rename_columns(columns: &mut [Column], names: &[String]) -> Result<()> {
    if names.len() > columns.len() {
        return Err(invalid(format!(
            "{} names are given for {} columns",
            names.len(),
            columns.len()
        )));
    }
    for (column, name) in columns.iter_mut().zip(names) {
        column.name.clone_from(name);
    }
    Ok(())
}

//! `VALUES`, `UNION`, `INTERSECT`, `EXCEPT` and recursive queries.

use std::sync::Arc;

use datafusion::arrow::datatypes::{Field, Schema};
use datafusion::catalog::cte_worktable::CteWorkTable;
use datafusion::common::DFSchema;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::datasource::provider_as_source;
use datafusion::functions_aggregate::count::count;
use datafusion::logical_expr::{LogicalPlan, RecursiveQuery, Union, Values, ident, lit};
use sqlparser::ast::{self, SetExpr, SetOperator, SetQuantifier};

use super::from::rename_columns;
use super::relation::{Column, Grouping, Relation, filter, project, unnest};
use super::state::{Binder, WorkTable};
use crate::error::{Result, invalid, unsupported};
use crate::functions::cast::unify;
use crate::functions::typed::{Typed, apply};
use crate::value::datum::Datum;
use crate::value::types::{NUMERIC, Type};

impl Binder<'_> {
    pub fn values(&mut self, values: &ast::Values) -> Result<Relation> {
        let width = values.rows.first().map_or(0, |row| row.content.len());
        let mut cells = vec![vec![]; width];
        for row in &values.rows {
            if row.content.len() != width {
                return Err(invalid("the rows of VALUES must have the same length"));
            }
            let row = self.within(&[], |binder| binder.expressions(&row.content))?;
            cells.iter_mut().zip(row).for_each(|(column, cell)| column.push(cell));
        }
        let mut rows = vec![vec![]; values.rows.len()];
        let mut fields = vec![];
        let mut columns = vec![];
        for (at, mut column) in cells.into_iter().enumerate() {
            let ty = unify(&mut column)?;
            rows.iter_mut().zip(column).for_each(|(row, cell)| row.push(cell.expr));
            let name = self.names.fresh("column");
            fields.push(Field::new(&name, ty.arrow(), true));
            columns.push(Column::new(format!("column{}", at + 1), Typed::new(ident(name), ty)));
        }
        let schema = Arc::new(DFSchema::try_from(Schema::new(fields))?);
        Ok(Relation { plan: LogicalPlan::Values(Values { schema, values: rows }), columns })
    }

    pub fn set_operation(
        &self,
        mut left: Relation,
        operator: SetOperator,
        quantifier: SetQuantifier,
        mut right: Relation,
    ) -> Result<Relation> {
        let is_all = is_all(quantifier)?;
        if operator == SetOperator::Union {
            let all = self.union(left, right)?;
            return if is_all { Ok(all) } else { all.distinct(&self.names) };
        }

        // Count how often each side has each row. DataFusion's own operators ignore `ALL`.
        left.columns.push(Column::new("is_left", Typed::boolean(lit(true))));
        right.columns.push(Column::new("is_left", Typed::boolean(lit(false))));
        let Relation { plan, mut columns } = self.union(left, right)?;
        let is_left = columns.swap_remove(columns.len() - 1).value.expr;
        let mut grouping = Grouping::new(&self.names);
        for column in &mut columns {
            column.value.expr = grouping.key(column.value.clone())?.0;
        }
        let mut counts = vec![];
        for side in [is_left.clone(), !is_left] {
            let name = self.names.fresh("count");
            grouping.aggregate(count(Typed::boolean(lit(true)).when(side, None).expr), &name)?;
            counts.push(Typed::new(ident(name), Type::BigInt));
        }
        let plan = grouping.finish(plan, None)?;

        let [left, right] = [0, 1].map(|side| counts[side].expr.clone().gt(lit(0_i64)));
        let plan = match (operator, is_all) {
            (SetOperator::Intersect, false) => filter(plan, left.and(right))?,
            (SetOperator::Except, false) => filter(plan, left.and(!right))?,
            (SetOperator::Intersect | SetOperator::Except, true) => {
                let name = operator.to_string();
                let copies = apply(&name, counts, Type::Boolean.array(), move |values| {
                    let [left, right] = [0, 1].map(|side| values[side].integer() as usize);
                    let is_except = operator == SetOperator::Except;
                    let copies =
                        if is_except { left.saturating_sub(right) } else { left.min(right) };
                    Ok(vec![Datum::Boolean(true); copies].into())
                })?;
                unnest(plan, vec![(copies.expr, self.names.fresh("copy"))])?
            }
            _ => return Err(unsupported(operator)),
        };
        Ok(Relation { plan, columns })
    }

    /// Binds the `UNION` of the last query in `WITH`, whose right side may name that query.
    pub fn recursive_union(
        &mut self,
        first: &SetExpr,
        quantifier: SetQuantifier,
        next: &SetExpr,
    ) -> Result<Relation> {
        let at = self.commons.len() - 1;
        let common = self.commons.remove(at);
        let original = self.body(first, &[])?;

        // Later rows may need more decimal places than the first ones.
        let mut first = original.clone();
        rename_columns(&mut first.columns, &common.definition.columns)?;
        for column in &mut first.columns {
            column.value = column.value.clone().resolved();
        }
        let name = self.names.fresh("work");
        self.commons.push(common);
        let mut next_rows = self.iteration(&name, &first, next)?;
        if !reads(&next_rows.plan, &name)? {
            return self.set_operation(original, SetOperator::Union, quantifier, next_rows);
        }
        for _ in 0..first.columns.len() {
            let mut has_widened = false;
            for (column, later) in first.columns.iter_mut().zip(&next_rows.columns) {
                if matches!(column.value.ty, Type::Numeric(scale) if scale < later.value.ty.scale())
                {
                    column.value = column.value.clone().cast(&NUMERIC)?;
                    has_widened = true;
                }
            }
            if has_widened {
                next_rows = self.iteration(&name, &first, next)?;
            }
        }

        let is_distinct = !is_all(quantifier)?;
        for (column, later) in first.columns.iter().zip(&mut next_rows.columns) {
            let ty = &column.value.ty;
            if ty.common(&later.value.ty)? != *ty {
                return Err(invalid(format!(
                    "column {} has type {ty} at first, but then {}; add a cast to the first part",
                    column.name, later.value.ty
                )));
            }
            if is_distinct && matches!(ty.element(), Type::Interval | Type::Json | Type::Opaque(_))
            {
                return Err(unsupported(format!("a recursive UNION of type {ty}")));
            }
            later.value = later.value.clone().cast(ty)?;
        }
        let ([first, next], columns) = self.align(first, next_rows)?;
        let query = RecursiveQuery::try_new(name, first, next, is_distinct)?;
        Ok(Relation { plan: LogicalPlan::RecursiveQuery(query), columns })
    }

    /// Binds the recursive part of a query, in which its name stands for rows like `first`.
    fn iteration(&mut self, name: &str, first: &Relation, next: &SetExpr) -> Result<Relation> {
        let mut fields = vec![];
        let mut columns = vec![];
        for Column { name, value, .. } in &first.columns {
            fields.push(Field::new(self.names.fresh(name), value.ty.arrow(), true));
            columns.push((name.clone(), value.ty.clone()));
        }
        let source =
            provider_as_source(Arc::new(CteWorkTable::new(name, Schema::new(fields).into())));
        let at = self.commons.len() - 1;
        self.commons[at].work_table = Some(WorkTable { name: name.into(), source, columns });
        self.body(next, &[])
    }

    fn union(&self, left: Relation, right: Relation) -> Result<Relation> {
        let (inputs, columns) = self.align(left, right)?;
        let union = Union::try_new_with_loose_types(inputs.into())?;
        Ok(Relation { plan: LogicalPlan::Union(union), columns })
    }

    /// Gives the columns of two relations the same types and names.
    fn align(
        &self,
        left: Relation,
        right: Relation,
    ) -> Result<([Arc<LogicalPlan>; 2], Vec<Column>)> {
        if left.columns.len() != right.columns.len() {
            return Err(invalid(
                "both sides of a set operation must have the same number of columns",
            ));
        }
        let mut exprs = [vec![], vec![]];
        let mut columns = vec![];
        for (own, other) in left.columns.into_iter().zip(right.columns) {
            let mut both = [own.value, other.value];
            let ty = unify(&mut both)?;
            let name = self.names.fresh(&own.name);
            exprs.iter_mut().zip(both).for_each(|(side, value)| side.push(value.expr.alias(&name)));
            columns.push(Column::new(own.name, Typed::new(ident(name), ty)));
        }
        let [left_exprs, right_exprs] = exprs;
        Ok((
            [project(left.plan, left_exprs)?, project(right.plan, right_exprs)?].map(Arc::new),
            columns,
        ))
    }
}

fn is_all(quantifier: SetQuantifier) -> Result<bool> {
    match quantifier {
        SetQuantifier::All => Ok(true),
        SetQuantifier::None | SetQuantifier::Distinct => Ok(false),
        other => Err(unsupported(other)),
    }
}

/// Returns true if a plan scans the table with a name.
fn reads(plan: &LogicalPlan, name: &str) -> Result<bool> {
    let mut is_found = false;
    plan.apply_with_subqueries(|node| {
        is_found |= matches!(node, LogicalPlan::TableScan(scan) if scan.table_name.table() == name);
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(is_found)
}

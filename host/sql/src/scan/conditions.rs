//! [`Conditions`]: the values and bounds that the filters of a scan allow in each column.

use std::ops::Bound;

use aspen_client::tables::FieldValue;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::expr::InList;
use datafusion::logical_expr::{BinaryExpr, Cast, Expr, Operator};

use super::table::{Conversion, Table};
use crate::value::datum::Datum;
use crate::value::types::Type;

/// What is known about each column of a table.
#[derive(Clone, Debug)]
pub struct Conditions(pub Vec<Allowed>);

#[derive(Clone, Debug)]
pub struct Allowed {
    /// The only values that match, if they are known.
    pub values: Option<Vec<FieldValue>>,
    pub lower: Bound<FieldValue>,
    pub upper: Bound<FieldValue>,
}

impl Conditions {
    /// Interprets the filters that all rows must satisfy. It may ignore any of them.
    pub fn new(table: &Table, filters: &[Expr]) -> Conditions {
        let any = Allowed { values: None, lower: Bound::Unbounded, upper: Bound::Unbounded };
        let mut columns = vec![any; table.columns.len()];
        for filter in filters {
            if let Some((column, values)) = values_of(table, filter) {
                let known = &mut columns[column].values;
                if known.as_ref().is_none_or(|known| values.len() < known.len()) {
                    *known = Some(values);
                }
            } else if let Some((column, operator, datum)) = comparison(table, filter)
                && let Conversion::Value(value) = table.field_value(column, &datum)
            {
                // A value may have been rounded, so a bound includes it. The exception is the end
                // of a range of keys, which may be beyond the client's permissions.
                match operator {
                    Operator::Gt | Operator::GtEq => columns[column].lower = Bound::Included(value),
                    Operator::Lt if table.descriptor.is_none() => {
                        columns[column].upper = Bound::Excluded(value);
                    }
                    Operator::Lt | Operator::LtEq => columns[column].upper = Bound::Included(value),
                    _ => {}
                }
            }
        }
        Conditions(columns)
    }
}

/// Returns the column of a condition such as `a = 1 OR a IN (2, 3)`, and its values.
fn values_of(table: &Table, filter: &Expr) -> Option<(usize, Vec<FieldValue>)> {
    let (column, datums) = match filter {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
            let (column, mut values) = values_of(table, left)?;
            let (other, more) = values_of(table, right)?;
            values.extend(more);
            return (column == other).then_some((column, values));
        }
        Expr::InList(InList { expr, list, negated: false }) => {
            let column = column_of(table, expr)?;
            let datums = list.iter().map(|item| constant(table, column, item));
            (column, datums.collect::<Option<_>>()?)
        }
        Expr::Column(_) => (column_of(table, filter)?, vec![true.into()]),
        Expr::Not(inner) => (column_of(table, inner)?, vec![false.into()]),
        _ => match comparison(table, filter)? {
            (column, Operator::Eq, datum) => (column, vec![datum]),
            _ => return None,
        },
    };
    let mut values = vec![];
    for datum in datums {
        match table.field_value(column, &datum) {
            Conversion::Value(value) => values.push(value),
            Conversion::Impossible => {}
            Conversion::Unknown => return None,
        }
    }
    Some((column, values))
}

/// Returns the parts of a comparison of a column with a constant, in this order.
fn comparison(table: &Table, filter: &Expr) -> Option<(usize, Operator, Datum)> {
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = filter else { return None };
    if let Some(column) = column_of(table, left) {
        return Some((column, *op, constant(table, column, right)?));
    }
    let column = column_of(table, right)?;
    Some((column, op.swap()?, constant(table, column, left)?))
}

fn column_of(table: &Table, expr: &Expr) -> Option<usize> {
    match expr {
        Expr::Column(column) => table.columns.iter().position(|(name, _)| *name == column.name),
        // The binder uses this only to make an integer a numeric.
        Expr::Cast(Cast { expr, .. }) => column_of(table, expr),
        _ => None,
    }
}

fn constant(table: &Table, column: usize, expr: &Expr) -> Option<Datum> {
    let Expr::Literal(scalar, _) = expr else { return None };
    datum_of(scalar, &table.columns[column].1)
}

/// Reads a value that is compared with a column of the type `ty`.
pub fn datum_of(scalar: &ScalarValue, ty: &Type) -> Option<Datum> {
    let is_widened = ty.is_integer() && scalar.data_type() == Type::Numeric(0).arrow();
    let ty = if is_widened { &Type::Numeric(0) } else { ty };
    let array = scalar.to_array().ok().filter(|array| *array.data_type() == ty.arrow())?;
    Some(Datum::read(&array, 0, ty))
}

//! Windows, their frames, and the functions that only they have (the PostgreSQL manual, sections
//! 4.2.8 and 9.22).

use datafusion::arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::functions_window::{cume_dist, lead_lag, nth_value, ntile, rank, row_number};
use datafusion::logical_expr::expr::{WindowFunction, WindowFunctionParams};
use datafusion::logical_expr::{
    Expr, SortExpr, WindowFrame, WindowFrameBound, WindowFrameUnits, WindowFunctionDefinition,
    cast, lit,
};
use sqlparser::ast::{self, NamedWindowExpr, OrderByExpr, OrderBySort, WindowSpec, WindowType};

use super::names::fold;
use super::state::{Binder, register};
use crate::error::{Result, invalid, unsupported};
use crate::functions::call::Call;
use crate::functions::cast::unify;
use crate::functions::typed::Typed;
use crate::value::datum::Datum;
use crate::value::time::Interval;
use crate::value::types::Type;

/// An offset of `RANGE` below this cannot overflow a timestamp.
const OFFSET_MICROS_MAX: i64 = 1 << 62;

#[derive(Clone)]
pub struct Window {
    pub partition: Vec<Expr>,
    pub order: Vec<SortExpr>,
    pub frame: WindowFrame,
}

impl Window {
    pub fn call(
        &self,
        function: impl Into<WindowFunctionDefinition>,
        args: Vec<Expr>,
        filter: Option<Expr>,
    ) -> Expr {
        let params = WindowFunctionParams {
            args,
            partition_by: self.partition.clone(),
            order_by: self.order.clone(),
            window_frame: self.frame.clone(),
            filter: filter.map(Box::new),
            null_treatment: None,
            distinct: false,
        };
        Expr::WindowFunction(Box::new(WindowFunction { fun: function.into(), params }))
    }
}

/// Returns the key that sorts a value as an item of `ORDER BY` says. Null is the largest value.
pub fn sort_key(value: Typed, item: &OrderByExpr) -> Result<SortExpr> {
    let is_ascending = match (&item.options.sort, &item.with_fill) {
        (None | Some(OrderBySort::Asc), None) => true,
        (Some(OrderBySort::Desc), None) => false,
        _ => return Err(unsupported(format!("ORDER BY {item}"))),
    };
    let nulls_first = item.options.nulls_first.unwrap_or(!is_ascending);
    Ok(value.comparable()?.expr.sort(is_ascending, nulls_first))
}

impl Binder<'_> {
    pub fn window(&mut self, over: &WindowType) -> Result<Window> {
        let spec = match over {
            WindowType::WindowSpec(spec) => self.inherit(spec)?,
            WindowType::NamedWindow(name) => self.named_window(name)?,
        };
        // A constant neither separates nor orders rows.
        let mut partition = vec![];
        for value in self.expressions(&spec.partition_by)? {
            if value.value().is_none() {
                partition.push(value.comparable()?.expr);
            }
        }
        let mut values = vec![];
        let mut order = vec![];
        for item in &spec.order_by {
            let mut value = self.expression(&item.expr)?;
            // If an offset overflowed an integer, DataFusion would extend the frame to the nulls.
            let is_range = spec
                .window_frame
                .as_ref()
                .is_some_and(|frame| frame.units == ast::WindowFrameUnits::Range);
            if is_range && value.ty.is_integer() {
                value = value.cast(&Type::Numeric(0))?;
            }
            if value.value().is_none() {
                order.push(sort_key(value.clone(), item)?);
            }
            values.push(value.ty);
        }

        let Some(frame) = &spec.window_frame else {
            let frame = WindowFrame::new((!order.is_empty()).then_some(false));
            return Ok(Window { partition, order, frame });
        };
        let end = frame.end_bound.as_ref().unwrap_or(&ast::WindowFrameBound::CurrentRow);
        let (units, key) = match (frame.units, &values[..]) {
            (ast::WindowFrameUnits::Rows, _) => (WindowFrameUnits::Rows, None),
            _ if order.is_empty() => {
                // All rows are peers.
                if has_offset(&frame.start_bound) || has_offset(end) {
                    return Err(invalid("a frame with an offset needs ORDER BY"));
                }
                return Ok(Window { partition, order, frame: WindowFrame::new(None) });
            }
            (ast::WindowFrameUnits::Groups, _) => (WindowFrameUnits::Groups, None),
            _ if !has_offset(&frame.start_bound) && !has_offset(end) => {
                (WindowFrameUnits::Range, None)
            }
            (_, [key]) => (WindowFrameUnits::Range, Some(key)),
            _ => return Err(invalid("RANGE with an offset needs exactly one ORDER BY column")),
        };
        let start = self.frame_bound(&frame.start_bound, key)?;
        let end = self.frame_bound(end, key)?;
        if matches!(&start, WindowFrameBound::Following(offset) if offset.is_null())
            || matches!(&end, WindowFrameBound::Preceding(offset) if offset.is_null())
        {
            return Err(invalid("the frame ends before it starts"));
        }
        Ok(Window { partition, order, frame: WindowFrame::new_bounds(units, start, end) })
    }

    /// Binds a function that is not an aggregate.
    pub fn window_function(&mut self, call: &Call<'_>, window: &Window) -> Result<Typed> {
        let arguments = Vec::from_iter(call.arguments.iter().cloned().map(Typed::resolved));
        let (function, args, ty) = match (call.name, &arguments[..]) {
            ("row_number", []) => (row_number::row_number_udwf(), vec![], Type::BigInt),
            ("rank", []) => (rank::rank_udwf(), vec![], Type::BigInt),
            ("dense_rank", []) => (rank::dense_rank_udwf(), vec![], Type::BigInt),
            ("percent_rank", []) => (rank::percent_rank_udwf(), vec![], Type::Double),
            ("cume_dist", []) => (cume_dist::cume_dist_udwf(), vec![], Type::Double),
            ("ntile", [count]) => (ntile::ntile_udwf(), vec![positive(count)?], Type::Integer),
            ("first_value", [value]) => {
                (nth_value::first_value_udwf(), vec![value.expr.clone()], value.ty.clone())
            }
            ("last_value", [value]) => {
                (nth_value::last_value_udwf(), vec![value.expr.clone()], value.ty.clone())
            }
            ("nth_value", [value, position]) => {
                let args = vec![value.expr.clone(), positive(position)?];
                (nth_value::nth_value_udwf(), args, value.ty.clone())
            }
            ("lag" | "lead", [_] | [_, _] | [_, _, _]) => return self.lag_or_lead(call, window),
            _ => return Err(call.undefined()),
        };
        let is_unsigned = matches!(call.name, "row_number" | "rank" | "dense_rank" | "ntile");
        let result = self.window_column(call.name, window.call(function, args, None));
        Ok(Typed::new(if is_unsigned { cast(result, DataType::Int64) } else { result }, ty))
    }

    pub fn window_column(&mut self, hint: &str, call: Expr) -> Expr {
        let name = self.names.fresh(hint);
        register(&mut self.scope().windows, call, name)
    }

    fn lag_or_lead(&mut self, call: &Call<'_>, window: &Window) -> Result<Typed> {
        let offset = call.arguments.get(1).map_or(Ok(1), constant_integer)?;
        let is_lag = (call.name == "lag") == (offset >= 0);
        let function = if is_lag { lead_lag::lag_udwf() } else { lead_lag::lead_udwf() };
        let mut values = Vec::from_iter(call.arguments.iter().step_by(2).cloned());
        let ty = unify(&mut values)?;
        let mut shifted = |value: Expr| {
            let args = vec![value, lit(offset.abs())];
            self.window_column(call.name, window.call(function.clone(), args, None))
        };
        let result = Typed::new(shifted(values[0].expr.clone()), ty);
        let Some(default) = values.get(1) else { return Ok(result) };
        // The default may be any expression, and applies only where there is no such row.
        let has_row = shifted(values[0].expr.clone().is_null()).is_not_null();
        Ok(result.when(has_row, Some(default.expr.clone())))
    }

    fn named_window(&mut self, name: &ast::Ident) -> Result<WindowSpec> {
        let name = fold(name);
        let found = self.scope().named_windows.iter().find(|window| fold(&window.0) == name);
        match found.map(|window| window.1.clone()) {
            Some(NamedWindowExpr::WindowSpec(spec)) => self.nested(|binder| binder.inherit(&spec)),
            _ => Err(invalid(format!("window {name} does not exist"))),
        }
    }

    /// Adds the partition and the order of the window that a definition starts with.
    fn inherit(&mut self, spec: &WindowSpec) -> Result<WindowSpec> {
        let Some(name) = &spec.window_name else { return Ok(spec.clone()) };
        let mut base = self.named_window(name)?;
        let has_two_orders = !base.order_by.is_empty() && !spec.order_by.is_empty();
        if !spec.partition_by.is_empty() || has_two_orders || base.window_frame.is_some() {
            return Err(invalid(format!("a clause of window {name} cannot be overridden")));
        }
        base.order_by.extend(spec.order_by.clone());
        Ok(WindowSpec { window_frame: spec.window_frame.clone(), ..base })
    }

    /// Binds one end of a frame. `key` is the type of the values that its offset applies to.
    fn frame_bound(
        &mut self,
        bound: &ast::WindowFrameBound,
        key: Option<&Type>,
    ) -> Result<WindowFrameBound> {
        let mut offset = |expr: &Option<Box<ast::Expr>>| match (expr, key) {
            (None, _) => Ok(ScalarValue::UInt64(None)),
            (Some(expr), None) => match u64::try_from(constant_integer(&self.expression(expr)?)?) {
                Ok(rows) => Ok(rows.into()),
                Err(_) => Err(invalid("the offset of a frame must not be negative")),
            },
            (Some(expr), Some(key)) => range_offset(self.expression(expr)?, key),
        };
        Ok(match bound {
            ast::WindowFrameBound::CurrentRow => WindowFrameBound::CurrentRow,
            ast::WindowFrameBound::Preceding(expr) => WindowFrameBound::Preceding(offset(expr)?),
            ast::WindowFrameBound::Following(expr) => WindowFrameBound::Following(offset(expr)?),
        })
    }
}

fn has_offset(bound: &ast::WindowFrameBound) -> bool {
    use ast::WindowFrameBound::{Following, Preceding};
    matches!(bound, Preceding(Some(_)) | Following(Some(_)))
}

/// Returns an offset of `RANGE` in the representation of the values that it applies to.
fn range_offset(offset: Typed, key: &Type) -> Result<ScalarValue> {
    let offset = offset.resolved_as(if key.is_instant() { &Type::Interval } else { key })?;
    match (offset.value(), key) {
        (Some(Datum::Interval(interval @ Interval { months: 0, .. })), _)
            if key.is_instant()
                && let Ok(micros @ 0..OFFSET_MICROS_MAX) = i64::try_from(interval.length()) =>
        {
            Ok(micros.into())
        }
        (Some(distance @ (Datum::Integer(_) | Datum::Numeric(_))), Type::Numeric(scale))
            if offset.ty.is_number()
                && offset.ty.scale() <= *scale
                && !distance.numeric().digits.is_negative()
                && let Expr::Literal(scalar, _) = offset.clone().cast(key)?.expr =>
        {
            Ok(scalar)
        }
        _ => Err(unsupported(format!("this offset of RANGE for type {key}"))),
    }
}

fn constant_integer(value: &Typed) -> Result<i64> {
    match value.clone().coerce(&Type::Integer).transpose()?.and_then(|it| it.value()) {
        Some(Datum::Integer(number)) => Ok(number),
        _ => Err(unsupported("a position or an offset that is not a constant integer")),
    }
}

fn positive(value: &Typed) -> Result<Expr> {
    match constant_integer(value)? {
        number @ 1.. => Ok(lit(number)),
        _ => Err(invalid("the argument of ntile or nth_value must be greater than zero")),
    }
}

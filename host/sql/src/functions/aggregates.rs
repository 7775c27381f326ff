//! Aggregate functions (the PostgreSQL manual, section 9.21), as expressions over DataFusion's.
//!
//! For example, the average of integers is the exact sum of their numerics, divided by their count.
//! The same expressions serve groups and window frames.

use std::sync::Arc;

use datafusion::functions_aggregate::{
    array_agg::array_agg_udaf, correlation::corr_udaf, count::count_udaf,
    covariance::covar_pop_udaf, covariance::covar_samp_udaf, min_max::max_udaf, min_max::min_udaf,
    sum::sum_udaf, variance::var_pop_udaf, variance::var_samp_udaf,
};
use datafusion::logical_expr::AggregateUDF;

use super::arithmetic::binary;
use super::call::Call;
use super::compare::sort_key;
use super::frames::{Moving, Statistic};
use super::math;
use super::typed::{Typed, apply, apply_to_nulls};
use crate::error::{Result, invalid, unsupported};
use crate::value::datum::{Datum, join, ordered_bits};
use crate::value::numeric::Numeric;
use crate::value::time::Interval;
use crate::value::types::NUMERIC;
use crate::value::types::Type::{self, BigInt, Boolean, Double, Integer, Real, Text};

const NAMES: &str = "count sum avg min max bool_and bool_or every array_agg string_agg variance \
    var_samp var_pop stddev stddev_samp stddev_pop corr covar_pop covar_samp percentile_cont \
    percentile_disc mode";

/// The rows that an aggregate function receives.
pub trait Rows {
    /// Applies one of DataFusion's functions, whose result represents the type `returns`.
    fn aggregate(
        &mut self,
        function: Arc<AggregateUDF>,
        arguments: Vec<Typed>,
        returns: Type,
    ) -> Result<Typed>;

    /// Returns true if they are a window frame from which rows are removed.
    fn is_moving(&self) -> bool;
}

pub fn is_aggregate(name: &str) -> bool {
    NAMES.split(' ').any(|other| other == name)
}

/// Returns true if a function takes its values from `WITHIN GROUP`, as its last argument.
pub fn is_ordered_set(name: &str) -> bool {
    matches!(name, "percentile_cont" | "percentile_disc" | "mode")
}

pub fn bind(call: &Call<'_>, rows: &mut dyn Rows) -> Result<Typed> {
    let arguments = Vec::from_iter(call.arguments.iter().cloned().map(Typed::resolved));
    let is_summable = |value: &Typed| value.ty.is_number() || value.ty == Type::Interval;
    match (call.name, &arguments[..]) {
        ("count", [value]) => count(value, rows),
        ("sum", [value]) if is_summable(value) => sum(value, rows),
        ("avg", [value]) if is_summable(value) => {
            let value = match value.ty {
                Real => value.clone().cast(&Double)?,
                Integer => value.clone().cast(&BigInt)?,
                _ => value.clone(),
            };
            binary("/", sum(&value, rows)?, count(&value, rows)?)
        }
        ("min" | "max", [value])
            if !matches!(value.ty, Type::Json | Type::Opaque(_) | Type::Array(_)) =>
        {
            extreme(if call.name == "min" { min_udaf() } else { max_udaf() }, value, rows)
        }
        ("bool_and" | "every", _) => extreme(min_udaf(), &call.coerced(&[Boolean])?[0], rows),
        ("bool_or", _) => extreme(max_udaf(), &call.coerced(&[Boolean])?[0], rows),
        ("array_agg", [value]) if !matches!(value.ty, Type::Array(_)) => collect(value, rows),
        ("string_agg", _) => string_agg(call.coerced(&[Text, Text])?, rows),
        (
            "variance" | "var_samp" | "var_pop" | "stddev" | "stddev_samp" | "stddev_pop",
            [value],
        ) if value.ty.is_number() => {
            let variance = variance(value, call.name.ends_with("_pop"), rows)?;
            if call.name.starts_with("var") {
                return Ok(variance);
            }
            let root = Call { name: "sqrt", arguments: vec![variance] };
            math::bind(&root).unwrap_or_else(|| Err(root.undefined()))
        }
        ("covar_pop" | "covar_samp", _) if !rows.is_moving() => {
            let function =
                if call.name == "covar_pop" { covar_pop_udaf() } else { covar_samp_udaf() };
            canonical(rows.aggregate(function, call.coerced(&[Double, Double])?, Double)?, Double)
        }
        ("corr", _) if !rows.is_moving() => {
            let arguments = call.coerced(&[Double, Double])?;
            let correlation = rows.aggregate(corr_udaf(), arguments.clone(), Double)?;
            let covariance = rows.aggregate(covar_pop_udaf(), arguments, Double)?;
            // DataFusion returns null for some correlations that are NaN.
            apply_to_nulls("corr", vec![correlation, covariance], Double, |values| {
                let is_nan = matches!(values[1], Datum::Float(number) if number.is_nan());
                Ok(values[usize::from(is_nan)].clone())
            })
        }
        ("percentile_cont", [_, value]) => {
            let ty = if value.ty == Type::Interval { Type::Interval } else { Double };
            let arguments = call.coerced(&[Double, ty.clone()])?;
            let sorted = collect(&arguments[1], rows)?;
            apply(call.name, vec![arguments[0].clone(), sorted], ty, percentile_cont)
        }
        ("percentile_disc", [_, value]) => {
            let fraction = call.coerced(&[Double, value.ty.clone()])?.swap_remove(0);
            apply(call.name, vec![fraction, collect(value, rows)?], value.ty.clone(), |values| {
                let sorted = present(&values[1]);
                let position = (fraction_of(&values[0])? * sorted.len() as f64).ceil() as usize;
                Ok(sorted.get(position.max(1) - 1).copied().cloned().into())
            })
        }
        ("mode", [value]) => {
            apply("mode", vec![collect(value, rows)?], value.ty.clone(), |values| {
                let sorted = present(&values[0]);
                let runs = sorted.chunk_by(|one, other| sort_key(one) == sort_key(other));
                Ok(runs.rev().max_by_key(|run| run.len()).map(|run| run[0].clone()).into())
            })
        }
        _ => Err(call.undefined()),
    }
}

fn count(value: &Typed, rows: &mut dyn Rows) -> Result<Typed> {
    rows.aggregate(count_udaf(), vec![value.clone()], BigInt)
}

fn collect(value: &Typed, rows: &mut dyn Rows) -> Result<Typed> {
    value.ty.check_element()?;
    rows.aggregate(array_agg_udaf(), vec![value.clone()], value.ty.clone().array())
}

/// Passes a result of DataFusion through a builder, which checks its range and its NaN.
fn canonical(value: Typed, ty: Type) -> Result<Typed> {
    apply("checked", vec![value], ty, |values| Ok(values[0].clone()))
}

fn sum(value: &Typed, rows: &mut dyn Rows) -> Result<Typed> {
    match value.ty {
        Real | Double => {
            let statistic = if value.ty == Real { Statistic::RealSum } else { Statistic::Sum };
            let function = if rows.is_moving() { moving(statistic) } else { sum_udaf() };
            canonical(rows.aggregate(function, vec![value.clone()], Double)?, value.ty.clone())
        }
        Type::Interval => {
            let mut sums = vec![];
            for (at, name) in ["months", "days", "microseconds"].into_iter().enumerate() {
                let part = apply(name, vec![value.clone()], Type::Numeric(0), move |values| {
                    Ok(Numeric::new(values[0].interval().parts()[at], 0).into())
                })?;
                sums.push(sum(&part, rows)?.cast(&BigInt)?);
            }
            apply("interval", sums, Type::Interval, |values| {
                let [months, days, micros] = [0, 1, 2].map(|at| values[at].integer().into());
                Ok(Interval::new(months, days, micros)?.into())
            })
        }
        // DataFusion's sum of integers wraps around.
        _ => {
            let ty = Type::Numeric(value.ty.scale());
            let sum = rows.aggregate(sum_udaf(), vec![value.clone().cast(&ty)?], ty.clone())?;
            if value.ty == Integer { sum.cast(&BigInt) } else { canonical(sum, ty) }
        }
    }
}

/// Returns the minimum or the maximum.
fn extreme(function: Arc<AggregateUDF>, value: &Typed, rows: &mut dyn Rows) -> Result<Typed> {
    if !value.ty.is_float() {
        return rows.aggregate(function, vec![value.clone()], value.ty.clone());
    }
    // Integers in the same order avoid the differences in the treatment of NaN and infinities.
    let bits = apply("bits", vec![value.clone()], BigInt, |values| {
        Ok(ordered_bits(values[0].float().to_bits() as i64).into())
    })?;
    apply(
        "float",
        vec![rows.aggregate(function, vec![bits], BigInt)?],
        value.ty.clone(),
        |values| Ok(f64::from_bits(ordered_bits(values[0].integer()) as u64).into()),
    )
}

fn string_agg(arguments: Vec<Typed>, rows: &mut dyn Rows) -> Result<Typed> {
    let delimiter = match arguments[1].value() {
        Some(Datum::Null) => Typed::constant("", Text)?,
        Some(_) => arguments[1].clone(),
        None => return Err(unsupported("a delimiter of string_agg that is not a constant")),
    };
    apply("string_agg", vec![collect(&arguments[0], rows)?, delimiter], Text, |values| {
        let texts = Vec::from_iter(present(&values[0]).into_iter().map(Datum::text));
        Ok((!texts.is_empty()).then_some(join(&texts, values[1].text())?).into())
    })
}

fn variance(value: &Typed, is_population: bool, rows: &mut dyn Rows) -> Result<Typed> {
    if value.ty.is_float() {
        let function = match (rows.is_moving(), is_population) {
            (true, true) => moving(Statistic::PopulationVariance),
            (true, false) => moving(Statistic::SampleVariance),
            (false, true) => var_pop_udaf(),
            (false, false) => var_samp_udaf(),
        };
        let variance = rows.aggregate(function, vec![value.clone()], Double)?;
        // DataFusion's variance of one value is zero, even if that value is not finite.
        let both = vec![variance, sum(&value.clone().cast(&Double)?, rows)?];
        return apply("variance", both, Double, |values| {
            Ok(if values[1].float().is_finite() { values[0].float() } else { f64::NAN }.into())
        });
    }
    let value = value.clone().cast(&Type::Numeric(value.ty.scale()))?;
    let square = binary("*", value.clone(), value.clone())?;
    let sums = vec![count(&value, rows)?, sum(&value, rows)?, sum(&square, rows)?];
    let name = if is_population { "var_pop" } else { "var_samp" };
    apply(name, sums, NUMERIC, move |values| {
        let [count, sum, squares] = [0, 1, 2].map(|at| values[at].numeric().trimmed());
        let freedom = values[0].integer() - i64::from(!is_population);
        if freedom == 0 {
            return Ok(Datum::Null);
        }
        let spread = count.to_big() * squares.to_big() - sum.to_big() * sum.to_big();
        let spread = Numeric::from_big(&spread.max(0.into()))?;
        Ok(spread.divide(count.multiply(Numeric::new(freedom.into(), 0))?)?.into())
    })
}

fn moving(statistic: Statistic) -> Arc<AggregateUDF> {
    Arc::new(AggregateUDF::new_from_impl(Moving::new(statistic)))
}

/// Returns the elements of an array that are not null.
fn present(array: &Datum) -> Vec<&Datum> {
    array.elements().iter().filter(|element| !element.is_null()).collect()
}

fn fraction_of(value: &Datum) -> Result<f64> {
    let fraction = Some(value.float()).filter(|fraction| (0.0..=1.0).contains(fraction));
    fraction.ok_or_else(|| invalid("a percentile must be between 0 and 1"))
}

fn percentile_cont(values: &[Datum]) -> Result<Datum> {
    let sorted = present(&values[1]);
    let Some(last) = sorted.len().checked_sub(1) else { return Ok(Datum::Null) };
    let position = fraction_of(&values[0])? * last as f64;
    let weight = position.fract();
    Ok(match (sorted[position.floor() as usize], sorted[position.ceil() as usize]) {
        (low, _) if weight == 0.0 => low.clone(),
        (Datum::Interval(low), Datum::Interval(high)) => {
            low.add(high.add(low.negate()?)?.scale(|part| part * weight)?)?.into()
        }
        (low, high) => (low.float() + weight * (high.float() - low.float())).into(),
    })
}

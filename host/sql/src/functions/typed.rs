//! [`Typed`]: an expression of DataFusion with its SQL type, and [`apply`], which makes one from a
//! function of single values.

use std::fmt;
use std::hash::{Hash, Hasher};

use datafusion::arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::expr::Case;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility, lit,
};

use crate::error::Result;
use crate::value::datum::{Builder, Datum};
use crate::value::types::Type;

#[derive(Clone, Debug, PartialEq)]
pub struct Typed {
    pub expr: Expr,
    pub ty: Type,
}

impl Typed {
    pub fn new(expr: Expr, ty: Type) -> Typed {
        Typed { expr, ty }
    }

    pub fn boolean(expr: Expr) -> Typed {
        Typed::new(expr, Type::Boolean)
    }

    pub fn constant(value: impl Into<Datum>, ty: Type) -> Result<Typed> {
        let mut builder = Builder::new(&ty, 1);
        builder.push(&value.into())?;
        Ok(Typed::new(lit(ScalarValue::try_from_array(&builder.finish(), 0)?), ty))
    }

    /// Returns the value of a constant.
    pub fn value(&self) -> Option<Datum> {
        let Expr::Literal(scalar, _) = &self.expr else { return None };
        Some(Datum::read(&scalar.to_array().ok()?, 0, &self.ty))
    }

    /// Returns this value where a condition is true, and elsewhere `otherwise` or null.
    pub fn when(self, condition: Expr, otherwise: Option<Expr>) -> Typed {
        let branches = vec![(Box::new(condition), Box::new(self.expr))];
        Typed::new(Expr::Case(Case::new(None, branches, otherwise.map(Box::new))), self.ty)
    }
}

/// Calls a function whose result is null if an argument is. Its name and its types must identify
/// it, because equal expressions are evaluated once.
pub fn apply(
    name: &str,
    arguments: Vec<Typed>,
    returns: Type,
    function: impl Fn(&[Datum]) -> Result<Datum> + Send + Sync + 'static,
) -> Result<Typed> {
    call(name, arguments, returns, Nulls::Propagate, Box::new(function))
}

/// Like [`apply`], for a function that receives nulls.
pub fn apply_to_nulls(
    name: &str,
    arguments: Vec<Typed>,
    returns: Type,
    function: impl Fn(&[Datum]) -> Result<Datum> + Send + Sync + 'static,
) -> Result<Typed> {
    call(name, arguments, returns, Nulls::Pass, Box::new(function))
}

type Function = Box<dyn Fn(&[Datum]) -> Result<Datum> + Send + Sync>;

#[derive(Clone, Copy, PartialEq)]
enum Nulls {
    Propagate,
    Pass,
}

fn call(
    name: &str,
    arguments: Vec<Typed>,
    returns: Type,
    nulls: Nulls,
    function: Function,
) -> Result<Typed> {
    let kernel = Kernel {
        name: name.into(),
        parameters: arguments.iter().map(|argument| argument.ty.clone()).collect(),
        returns: returns.clone(),
        nulls,
        function,
        signature: Signature::variadic_any(Volatility::Immutable),
    };
    // Limits, window frames and scans need the values of constant expressions.
    if let Some(values) = arguments.iter().map(Typed::value).collect::<Option<Vec<_>>>() {
        return Typed::constant(kernel.evaluate(&values)?, returns);
    }
    let arguments = arguments.into_iter().map(|argument| argument.expr).collect();
    Ok(Typed::new(ScalarUDF::new_from_impl(kernel).call(arguments), returns))
}

/// Applies a function to each row of a batch.
struct Kernel {
    name: String,
    parameters: Vec<Type>,
    returns: Type,
    nulls: Nulls,
    function: Function,
    signature: Signature,
}

impl Kernel {
    fn evaluate(&self, values: &[Datum]) -> Result<Datum> {
        if self.nulls == Nulls::Propagate && values.iter().any(Datum::is_null) {
            return Ok(Datum::Null);
        }
        (self.function)(values)
    }
}

impl ScalarUDFImpl for Kernel {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.returns.arrow())
    }

    fn is_strict(&self) -> bool {
        self.nulls == Nulls::Propagate
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let mut values = vec![];
        let mut arrays = vec![];
        for (at, (argument, ty)) in call.args.iter().zip(&self.parameters).enumerate() {
            // The optimizer may replace an expression with a null that has no type.
            match argument.cast_to(&ty.arrow(), None)? {
                ColumnarValue::Scalar(scalar) => {
                    values.push(Datum::read(&scalar.to_array()?, 0, ty))
                }
                ColumnarValue::Array(array) => {
                    values.push(Datum::Null);
                    arrays.push((at, array, ty));
                }
            }
        }
        let mut results = Builder::new(&self.returns, call.number_rows);
        for row in 0..call.number_rows {
            for (at, array, ty) in &arrays {
                values[*at] = Datum::read(array.as_ref(), row, ty);
            }
            results.push(&self.evaluate(&values)?)?;
        }
        Ok(ColumnarValue::Array(results.finish()))
    }
}

impl PartialEq for Kernel {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
            && self.parameters == other.parameters
            && self.returns == other.returns
    }
}

impl Eq for Kernel {}

impl Hash for Kernel {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl fmt::Debug for Kernel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{:?} -> {:?}", self.name, self.parameters, self.returns)
    }
}

//! The aggregate functions over window frames for which DataFusion's own give other results.

use std::collections::VecDeque;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray};
use datafusion::arrow::datatypes::{DataType, Float64Type};
use datafusion::common::{ScalarValue, internal_err};
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, Signature, Volatility,
};

use crate::error::Result;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Statistic {
    Sum,
    /// A sum whose every step is rounded to a `real`.
    RealSum,
    SampleVariance,
    PopulationVariance,
}

/// A sum or a variance of floats. DataFusion subtracts the rows that leave a frame, which is wrong
/// after a large value, an infinity or NaN. Like PostgreSQL, this adds up each frame separately.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct Moving {
    statistic: Statistic,
    signature: Signature,
}

impl Moving {
    pub fn new(statistic: Statistic) -> Moving {
        let signature = Signature::exact(vec![DataType::Float64], Volatility::Immutable);
        Moving { statistic, signature }
    }
}

impl AggregateUDFImpl for Moving {
    fn name(&self) -> &str {
        "moving"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Float64)
    }

    fn accumulator(&self, _: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        Ok(Box::new(Frame { statistic: self.statistic, values: VecDeque::new() }))
    }
}

/// A function that receives the rows of a window in their order. To save a sort, DataFusion would
/// reverse them. That reverses an array, and makes a growing frame of floats a shrinking one. See
/// `findings/datafusion-second-window-changes-the-first.sh`.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct Forward(pub Arc<AggregateUDF>);

impl AggregateUDFImpl for Forward {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        self.0.return_type(types)
    }

    fn accumulator(&self, arguments: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        self.0.accumulator(arguments)
    }
}

/// The values in a frame that are not null.
#[derive(Debug)]
struct Frame {
    statistic: Statistic,
    values: VecDeque<f64>,
}

impl Accumulator for Frame {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.values.extend(values[0].as_primitive::<Float64Type>().iter().flatten());
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.values.drain(..self.values.len().min(values[0].len() - values[0].null_count()));
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let count = self.values.len() as f64;
        let sum: f64 = self.values.iter().sum();
        let squares = || self.values.iter().map(|value| (value - sum / count).powi(2)).sum::<f64>();
        let result = match self.statistic {
            _ if self.values.is_empty() => None,
            Statistic::Sum => Some(sum),
            Statistic::RealSum => Some(self.values.iter().map(|it| *it as f32).sum::<f32>().into()),
            Statistic::SampleVariance => (count > 1.0).then(|| squares() / (count - 1.0)),
            Statistic::PopulationVariance => Some(squares() / count),
        };
        Ok(result.into())
    }

    fn size(&self) -> usize {
        self.values.capacity() * size_of::<f64>()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        internal_err!("a window has no partial state")
    }

    fn merge_batch(&mut self, _: &[ArrayRef]) -> Result<()> {
        internal_err!("a window has no partial state")
    }
}

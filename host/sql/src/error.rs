//! Errors that keep their kind on their way through DataFusion.

use std::fmt::{self, Display};

use aspen::failure::Failure;
use aspen_client::ErrorKind;
use datafusion::error::DataFusionError;
pub use datafusion::error::Result;

/// One of Aspen's own failures.
#[derive(Debug)]
struct Own(Failure);

impl Display for Own {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.message)
    }
}

impl std::error::Error for Own {}

/// Wraps a failure, such as that of a request to the cluster.
pub fn failed(failure: impl Into<Failure>) -> DataFusionError {
    DataFusionError::External(Box::new(Own(failure.into())))
}

/// Reports a mistake in a statement, or a value for which it has no result.
pub fn invalid(message: impl Display) -> DataFusionError {
    failed(Failure::usage(message))
}

/// Reports something that PostgreSQL may have, but Aspen does not.
pub fn unsupported(feature: impl Display) -> DataFusionError {
    /// The number of characters of a statement that a message quotes.
    const QUOTED_CHARS: usize = 120;
    let feature: String = feature.to_string().chars().take(QUOTED_CHARS).collect();
    invalid(format!("{feature} is not supported; see docs/reference/sql.md"))
}

pub fn out_of_range(ty: impl Display) -> DataFusionError {
    invalid(format!("{ty} out of range"))
}

pub fn division_by_zero() -> DataFusionError {
    invalid("division by zero")
}

/// Returns true if a statement has exceeded its memory.
pub fn is_out_of_memory(error: &DataFusionError) -> bool {
    matches!(error.find_root(), DataFusionError::ResourcesExhausted(_))
}

/// Returns true if a request to the cluster has failed.
pub fn is_from_cluster(error: &DataFusionError) -> bool {
    let DataFusionError::External(external) = error.find_root() else { return false };
    external.downcast_ref().is_some_and(|Own(failure)| failure.kind != ErrorKind::InvalidArgument)
}

/// Returns the failure to report for an error.
pub fn to_failure(error: DataFusionError) -> Failure {
    let root = error.find_root();
    if let DataFusionError::External(external) = root
        && let Some(Own(failure)) = external.downcast_ref()
    {
        return Failure::new(failure.kind, &failure.message);
    }
    let message = root.message();
    match root {
        DataFusionError::ResourcesExhausted(_) => Failure::new(
            ErrorKind::ResourceExhausted,
            "the statement needs more memory or temporary disk space than it may use; raise \
             --memory, or select fewer rows",
        ),
        // DataFusion's messages for these contain a dump of the plan.
        _ if ["Subquery", "Exists(", "OuterRef", "__correlated"]
            .iter()
            .any(|it| message.contains(it)) =>
        {
            tracing::debug!(%error, "DataFusion has refused a subquery");
            Failure::usage("a subquery is not supported in this place; use a join")
        }
        DataFusionError::NotImplemented(_)
        | DataFusionError::Plan(_)
        | DataFusionError::Execution(_) => Failure::usage(message),
        _ => Failure::other(format!("the query engine failed: {message}")),
    }
}

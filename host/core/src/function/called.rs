//! [`CallReport`]: diagnostic information about a call.

use serde::{Deserialize, Serialize};

use crate::function::call::Call;
use crate::function::fault::GuestFault;
use crate::function::functions::CallEnd;
use crate::ids::{Caller, ComponentHash, Fuel};

/// Details of a call that are not part of its outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallReport {
    /// The component that the alias pointed to.
    pub component: ComponentHash,
    pub ended: CallEndKind,
    pub fuel: Fuel,
    /// Log lines, limited in size.
    pub log: Vec<String>,
    /// The call and the owner of the schedule, if a schedule made the call.
    pub scheduled: Option<Box<(Call, Caller)>>,
}

/// How a call ended, without its result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CallEndKind {
    Returned,
    /// The function returned the error case of its `result`.
    Aborted,
    Faulted(GuestFault),
}

impl CallEndKind {
    /// Classifies `end`; `None` if the call was not started.
    pub(crate) fn of(end: &CallEnd) -> Option<CallEndKind> {
        match end {
            CallEnd::Returned(_) => Some(CallEndKind::Returned),
            CallEnd::Aborted(_) => Some(CallEndKind::Aborted),
            CallEnd::Faulted(fault) => Some(CallEndKind::Faulted(fault.clone())),
            CallEnd::Refused(_) => None,
        }
    }
}

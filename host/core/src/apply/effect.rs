//! The result of one entry: [`AppliedEntry`] for the caller of `apply`, and [`Effect`] internally.

use byteview::ByteView;

use crate::entry::Outcome;
use crate::function::CallReport;
use crate::refusal::Refusal;

/// The result of one entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedEntry {
    /// The encoded [`Outcome`]. The client gets the same bytes on every retry.
    pub outcome: ByteView,
    /// Details of the function call that ran, if any; `None` for a duplicate request.
    pub called: Option<CallReport>,
}

/// The result of a command.
pub(super) enum Effect {
    /// The command wrote data. The digest already includes the encoded outcome.
    Done { outcome: ByteView, called: Option<CallReport> },
    /// The command wrote nothing.
    Reply { outcome: Outcome, called: Option<CallReport> },
}

impl Effect {
    /// True if the outcome is a transient refusal; see [`Refusal::is_transient`].
    pub(super) fn is_transient(&self) -> bool {
        self.refusal().is_some_and(Refusal::is_transient)
    }

    /// Returns the refusal, if the outcome is one.
    pub(super) fn refusal(&self) -> Option<&Refusal> {
        match self {
            Effect::Reply { outcome: Outcome::Refused(refusal), .. } => Some(refusal),
            _ => None,
        }
    }

    /// Returns the call that ran, if one did.
    pub(super) fn called_mut(&mut self) -> Option<&mut CallReport> {
        let (Effect::Done { called, .. } | Effect::Reply { called, .. }) = self;
        called.as_mut()
    }
}

impl From<Outcome> for Effect {
    fn from(outcome: Outcome) -> Effect {
        Effect::Reply { outcome, called: None }
    }
}

impl From<Refusal> for Effect {
    fn from(refusal: Refusal) -> Effect {
        Outcome::Refused(refusal).into()
    }
}

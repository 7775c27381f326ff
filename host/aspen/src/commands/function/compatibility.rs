//! The options that allow a deployment to break callers, tables or timers.
//!
//! Out of scope: the checks themselves, which the cluster makes.

use aspen_client::tables::Allow;
use clap::Args;

/// The flags shared by commands that repoint an alias.
#[derive(Debug, Args)]
pub struct Compatibility {
    /// Proceed even if the new component removes functions or changes their types or tags, or
    /// migrates a table that other aliases use.
    #[arg(long)]
    pub allow_breaking: bool,
    /// Proceed even if a migration discards the values of a field.
    #[arg(long)]
    pub allow_data_loss: bool,
    #[command(flatten)]
    pub timers: TimerConsent,
}

/// The flag shared by commands that change what an alias's timers call.
#[derive(Debug, Args)]
pub struct TimerConsent {
    /// Proceed even if pending timers will fail. They are kept, and can be retried.
    #[arg(long)]
    pub allow_failing_timers: bool,
}

impl TimerConsent {
    pub fn allow(&self) -> Allow {
        Allow { failing_timers: self.allow_failing_timers, ..Allow::default() }
    }
}

impl Compatibility {
    pub fn allow(&self) -> Allow {
        Allow {
            breaking: self.allow_breaking,
            data_loss: self.allow_data_loss,
            ..self.timers.allow()
        }
    }
}

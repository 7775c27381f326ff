//! Functions: components, aliases, calls, schedules and call logs.

pub(crate) mod calls;

mod aliases;
mod logs;
mod schedules;
mod upload;

pub use calls::{CallReply, DryRunReply, QueryReply};
pub use logs::LogPosition;
pub use schedules::ScheduledCall;
pub use upload::UploadProgress;

//! Functions: components, aliases, calls, timers and call logs.

pub(crate) mod calls;

mod aliases;
mod live;
mod logs;
pub(crate) mod routing;
mod timers;
mod upload;

pub use calls::{CallReply, DryRunReply, QueryReply};
pub use live::Subscription;
pub use logs::LogPosition;
pub use routing::{Invocation, Route};
pub use upload::UploadProgress;

//! Parallel apply: runs the calls of a batch ahead of their turn, on several threads.
//!
//! ```text
//! log           a1  b1  a2  c1  b2         the letter is the tag of the call's key
//! lane a        a1------a2----             each lane sees the state before the batch,
//! lane b        b1---b2-----               and the writes of its own earlier calls
//! lane c        c1--------
//! apply worker        a1 b1   a2 c1 b2     validates and commits, in log order
//! ```
//!
//! A call's result depends only on its input and on what it reads. At the call's turn, the worker
//! therefore uses the result if both are unchanged, and otherwise runs the call again, as in
//! Block-STM (Gelashvili et al., PPoPP 2023). Sessions, preconditions, quotas, revisions and the
//! digest are still computed by the worker alone.
//!
//! Guarantees the outcomes, fuel and state of serial execution, whatever the lanes, the threads and
//! their timing. Lanes only make conflicts rare. Start reading at `run.rs`.

mod policy;
mod read_log;
mod lane;
mod plan;
mod run;

pub use policy::{APPLY_THREADS_MAX, ApplyThreads, Policy};
pub use run::Speculation;

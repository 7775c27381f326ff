//! Authorization: the local copy of the access list, changes to the list, and request checks.
//!
//! ```text
//! admin           n1 (contacted)          system group      n2 (reachable)   n3 (partitioned)
//! remove till --> the list without till ->  committed  ---> has the list     uses the old list
//!                 does each node have it?                   till's requests  for at most 10 s,
//!                 n2 yes, n3 silent: 11 s                   finished: yes    then rejects clients
//!             <-- done: no node serves till
//! ```
//!
//! The check reads only the local copy, so it needs no network messages. Apply reads only what the
//! entry records, so replicas cannot diverge. Guarantees a single enforcement point:
//! [`serve`](crate::requests) checks every client request here, before executing it and again
//! before sending the response. Out of scope: which permission a request needs
//! (`aspen_core::authorize`).

pub mod audit;
pub mod budgets;
mod change;
mod check;
mod copy;
mod mark;
mod signatures;
mod stamp;

pub use budgets::BUDGETS_KEY;
pub use change::{change, list, policy};
pub use check::{allowed, is_about_node, is_current, lasts, try_to_renew};
pub use copy::{begin, follow, is_settled};
pub use signatures::{add_signature, check_signature};
pub use stamp::{scope_of, stamp};

//! Who may do what: this node's copy of the access list, its changes, and the check of each request.
//!
//! ```text
//! admin           n1 (asked)              system group      n2 answers       n3 is cut off
//! remove till --> the list without till ->  committed  ---> has the list     has the old list
//!                 does each node have it?                   till's requests  for 10 s at most, then
//!                 n2 yes, n3 silent: 11 s                   are over: yes    n3 serves no client
//!             <-- done: no node serves till
//! ```
//!
//! The check reads only the copy, so a request costs no message. Apply reads only what the entry records, so
//! replicas cannot differ over them. Promises that there is one door: [`serve`](crate::requests) asks here for every request
//! of a client, before the request does anything and again before the answer leaves. Leaves out which permission a request
//! needs (`aspen_core::authorize`).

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

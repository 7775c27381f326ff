//! `aspen upload` and `aspen function`: components, aliases, timers and call logs.

pub mod client_gen;
mod compatibility;
pub mod components;
pub mod fuel_limit;
pub mod logs;
pub mod replay_call;
pub mod sign;
pub mod timers;

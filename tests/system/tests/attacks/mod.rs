//! Fault injection against real `aspen node` processes, under client load.
//!
//! Each test starts three nodes as a user would and injects one kind of fault. It then checks that
//! all replicas are equal, that the client history is strictly serializable, and that no
//! acknowledged write is lost or duplicated. Seeds are fixed but timing is not, so the tests assert
//! only what must hold under any timing.
//!
//! `nodes` has shared helpers; every other file tests one kind of fault.

mod disk;
mod distance;
mod kills;
mod nat;
mod network;
mod nodes;
mod pauses;
mod watchers;

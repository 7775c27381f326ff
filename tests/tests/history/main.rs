//! Tests the history checker with handwritten and random histories, and against an exhaustive
//! search.

#![cfg(not(madsim))]

mod random;
mod search;
mod verdicts;

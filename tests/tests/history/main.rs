//! Tests the history checker with handwritten and random histories, and against the definition.

#![cfg(not(madsim))]

mod random;
mod search;
mod verdicts;

//! Tests the history checker with handwritten and random histories, and against an exhaustive
//! search.

mod random;
mod search;
mod verdicts;

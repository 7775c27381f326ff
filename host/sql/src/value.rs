//! PostgreSQL's types, their values, and their text and Arrow representations.

pub mod numeric;
pub mod time;
pub mod types;
pub mod datum;
pub mod print;
pub mod parse;

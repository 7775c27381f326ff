//! PostgreSQL's casts, operators and functions, as expressions of DataFusion.
//!
//! DataFusion's own functions are not available, because many have PostgreSQL's names but other
//! results. Guarantees that a call has the result that the PostgreSQL manual describes in chapter
//! 9, or fails. The list is in `docs/reference/sql.md`.

pub mod typed;
pub mod cast;
pub mod call;
pub mod compare;
pub mod arithmetic;
mod math;
mod strings;
mod patterns;
mod to_char;
mod times;
mod json;
pub mod arrays;
pub mod frames;
pub mod aggregates;

use self::call::Call;
use self::typed::Typed;
use crate::error::Result;

/// Calls a function, or an operator by its symbol.
pub fn call(name: &str, arguments: Vec<Typed>) -> Result<Typed> {
    let call = Call { name, arguments };
    let groups = [
        compare::bind,
        arrays::bind,
        arithmetic::bind,
        math::bind,
        patterns::bind,
        strings::bind,
        times::bind,
        json::bind,
    ];
    for bind in groups {
        if let Some(result) = bind(&call) {
            return result;
        }
    }
    Err(call.undefined())
}

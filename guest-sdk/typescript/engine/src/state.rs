//! What the engine keeps outside of QuickJS's heap. WebAssembly has one thread.

use std::cell::{Cell, OnceCell, RefCell};

use rquickjs::Function;

use crate::types::Type;
use crate::values::Value;

#[derive(Default)]
pub struct Engine {
    /// The wrappers of the exported functions.
    pub functions: OnceCell<Vec<Function<'static>>>,
    /// The types that the SDK has compiled, by their numbers.
    pub types: RefCell<Vec<&'static Type>>,
    pub flat_params: RefCell<Vec<u64>>,
    pub flat_result: Cell<u64>,
    /// The rejected promises that have no handler, each with its reason.
    pub unhandled: RefCell<Vec<(Value, Value)>>,
}

thread_local! {
    pub static ENGINE: Engine = Engine::default();
}

/// Returns true until the snapshot has been taken.
pub fn is_building() -> bool {
    ENGINE.with(|engine| engine.functions.get().is_none())
}

pub fn compiled(number: usize) -> &'static Type {
    ENGINE.with(|engine| engine.types.borrow()[number])
}

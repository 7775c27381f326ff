//! Generates row types and table clients, which follow the function client in a module.
//!
//! Each client embeds the version and fields of its table, and the client library compares them
//! with every row. Out of scope: WIT sources, which do not describe tables.

mod model;
mod python;
mod rust;
mod typescript;

use self::model::Model;
use crate::client_gen::model::Module;
use crate::language::Language;

/// Returns the code for a module's tables, which is empty if it has none.
pub(super) fn write(language: Language, module: &Module) -> String {
    if module.tables.is_empty() {
        return String::new();
    }
    let model = Model::new(module);
    match language {
        Language::Rust => rust::write(&model),
        Language::Typescript => typescript::write(&model),
        Language::Python => python::write(&model),
    }
}

//! Writes table schemas as source code, with one function and one test to start from.
//!
//! Guarantees that the code declares exactly the given schemas, in every language. Out of scope:
//! defaults, aggregates, and types other than scalars, enums, options and lists.

mod model;
mod python;
mod rust;
mod typescript;

use aspen_tables::schema::Schema;
use aspen_tables::types::Cases;

use self::model::Model;
use crate::language::Language;

/// The tables of a new project.
pub struct Tables {
    /// At least one valid schema, whose names are in snake case.
    pub schemas: Vec<Schema>,
    /// Names for the enums in the schemas.
    pub enums: Vec<(String, Cases)>,
    /// The text of [`REPORT_FILE`].
    pub report: String,
}

/// The file that explains where a project's tables came from.
pub const REPORT_FILE: &str = "FROM-DUMP.md";

/// Returns the files that replace or add to those of the template, by path.
pub(super) fn files(tables: &Tables, language: Language) -> Vec<(&'static str, String)> {
    let model = Model::new(&tables.schemas, &tables.enums);
    let mut files = match language {
        Language::Rust => rust::files(&model),
        Language::Typescript => typescript::files(&model),
        Language::Python => python::files(&model),
    };
    files.push((REPORT_FILE, tables.report.clone()));
    files
}

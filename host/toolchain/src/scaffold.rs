//! `aspen new`: creates a starter function in Rust, TypeScript or Python.
//!
//! Guarantees that the project builds and passes its tests unmodified. The SDK is copied into the
//! project, so building requires only this binary and the language's tools, and the SDK version
//! matches the binary that will run the function.

use std::path::{Path, PathBuf};

use snafu::{ResultExt, Snafu, ensure};

pub use self::tables::{REPORT_FILE, Tables};
use self::template::Template;
use crate::language::Language;

mod lock;
mod python;
mod rust;
mod tables;
mod template;
mod typescript;

/// Checks that a project can be created, before work that may take long.
pub fn check_name(name: &str) -> Result<(), ScaffoldError> {
    let letters = name.bytes().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == b'-');
    let words = name.split('-').all(|word| word.starts_with(|c: char| c.is_ascii_lowercase()));
    let fits = name.len() <= aspen_core::limits::NAME_BYTES_MAX;
    ensure!(letters && words && fits, InvalidNameSnafu { name });
    ensure!(!Path::new(name).exists(), ExistsSnafu { name });
    Ok(())
}

/// Like [`create`], but the project declares `tables` instead of the example's counters.
pub fn create_with_tables(
    name: &str,
    language: Language,
    tables: &Tables,
) -> Result<PathBuf, ScaffoldError> {
    let component = create(name, language)?;
    for (path, text) in tables::files(tables, language) {
        write(&Path::new(name).join(path), text.as_bytes())?;
    }
    Ok(component)
}

/// Creates the function `name` in a directory of the same name. Returns the path at which
/// `aspen build` writes its component.
pub fn create(name: &str, language: Language) -> Result<PathBuf, ScaffoldError> {
    check_name(name)?;
    let root = PathBuf::from(name);
    let template = match language {
        Language::Rust => rust::template(name),
        Language::Typescript => typescript::template(name),
        Language::Python => python::template(name),
    };
    for (path, text) in &template.own {
        write(&root.join(path), text.replace("NAME", name).as_bytes())?;
    }
    for (path, content) in template.sdk {
        write(&root.join(template.sdk_directory).join(path), content)?;
    }
    let Template { component, .. } = template;
    Ok(root.join(component))
}

/// A project could not be created.
#[derive(Debug, Snafu)]
pub enum ScaffoldError {
    #[snafu(display(
        "invalid function name {name:?}: use words of a-z and 0-9 that start with a letter, \
         separated by '-'"
    ))]
    InvalidName { name: String },
    #[snafu(display("{name} already exists"))]
    Exists { name: String },
    #[snafu(display("cannot write {}: {source}", path.display()))]
    Write { path: PathBuf, source: std::io::Error },
}

fn write(path: &Path, content: &[u8]) -> Result<(), ScaffoldError> {
    let directory = path.parent().map_or(Ok(()), std::fs::create_dir_all);
    directory.and_then(|()| std::fs::write(path, content)).context(WriteSnafu { path })
}

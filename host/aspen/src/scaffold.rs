//! `aspen new`: creates a starter function in Rust, TypeScript or Python.
//!
//! Guarantees that the project builds and passes its tests unmodified. The SDK is copied into the
//! project, so it needs only this binary and the language's tools, and its SDK matches the binary
//! that will run it.

use std::path::{Path, PathBuf};

use self::template::Template;
use crate::failure::Failure;
use crate::language::Language;
use crate::print::say;

mod lock;
mod python;
mod rust;
mod template;
mod typescript;

/// Creates the function `name` in a directory of the same name.
pub fn create(name: &str, language: Language) -> Result<(), Failure> {
    let letters = name.bytes().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == b'-');
    let words = name.split('-').all(|word| word.starts_with(|c: char| c.is_ascii_lowercase()));
    if !letters || !words || name.len() > aspen_core::limits::NAME_BYTES_MAX {
        let message = format!(
            "{name:?} cannot be a function's name: words of a-z and 0-9, joined by '-', each \
             starting with a letter"
        );
        return Err(Failure::Usage { message });
    }
    let root = PathBuf::from(name);
    if root.exists() {
        return Err(Failure::Refused { message: format!("{name} exists already") });
    }
    let template = match language {
        Language::Rust => rust::template(name),
        Language::Typescript => typescript::template(name),
        Language::Python => python::template(name),
    };
    for (path, text) in &template.own {
        write(&root.join(path), &text.replace("NAME", name))?;
    }
    for (path, text) in template.sdk {
        write(&root.join(template.sdk_directory).join(path), text)?;
    }
    let Template { component, .. } = template;
    let upload = format!("aspen upload {name}/{component} --name {name}");
    let next = format!("aspen test {name}\n  aspen build {name}\n  {upload}");
    say(&format!("{name}/ is a function in {language}. Next:\n  {next}"))
}

fn write(path: &Path, text: &str) -> Result<(), Failure> {
    let directory = path.parent().map_or(Ok(()), std::fs::create_dir_all);
    directory.and_then(|()| std::fs::write(path, text)).map_err(|error| Failure::Refused {
        message: format!("cannot write {}: {error}", path.display()),
    })
}

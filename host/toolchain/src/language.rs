//! The languages supported for function templates and typed clients.

use std::fmt;

use clap::ValueEnum;

/// A language that functions are written in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Language {
    #[default]
    Rust,
    Typescript,
    Python,
}

impl fmt::Display for Language {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(match self {
            Language::Rust => "Rust",
            Language::Typescript => "TypeScript",
            Language::Python => "Python",
        })
    }
}

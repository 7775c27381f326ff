//! Checks for breaking changes when an alias is pointed to another component.
//!
//! Guarantees that the alias keeps every function and signature unless the user allows the break.
//! Out of scope: rollbacks, which return to a component that callers already know, and concurrent
//! updates to one alias.

use std::fmt::Write;

use aspen_client::{Client, Manifest, RequestError};
use aspen_core::protocol::ErrorReply;
use clap::Args;

use crate::failure::Failure;

/// The flag shared by commands that repoint an alias.
#[derive(Debug, Args)]
pub struct Compatibility {
    /// Proceed even if the new component removes functions or changes their types.
    #[arg(long)]
    pub allow_breaking: bool,
}

impl Compatibility {
    /// Refuses a component that breaks the callers of `name`, and shows the difference.
    pub async fn check(&self, client: &Client, name: &str, new: &Manifest) -> Result<(), Failure> {
        if self.allow_breaking {
            return Ok(());
        }
        let before = match client.describe(name).await {
            Ok(before) => before,
            // The name is new.
            Err(RequestError::Refused { refused: ErrorReply::NotFound { .. } }) => return Ok(()),
            // The upload itself reports the required permission.
            Err(error) if error.is_denied() => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        let broken = new.breaks(&before);
        if broken.is_empty() {
            return Ok(());
        }
        let mut message = format!("callers of {name} would miss functions:");
        for (old, new) in broken {
            let new = new.map_or("gone".into(), ToString::to_string);
            // Writing to a string cannot fail.
            let _ = write!(message, "\n  was {old}\n  now {new}");
        }
        message += "\nuse another name, or --allow-breaking";
        Err(Failure::Refused { message })
    }
}

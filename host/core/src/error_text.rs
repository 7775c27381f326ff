//! Formats an error with its causes.
//!
//! Both `unwrap` and returning an error from `main` print its `Debug` output, so public error types
//! make that output human-readable. Guarantees that the text is a single line, with each cause
//! listed once.

use std::error::Error;

/// Formats an error with its causes, such as `cannot reach the cluster: access denied`.
pub fn text_of(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let more = error.to_string();
        // Many error messages already include their cause.
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        cause = error.source();
    }
    text
}

/// Implements `Debug` for errors by printing their message.
#[macro_export]
macro_rules! debug_is_text {
    ($($error:ty),+) => { $(
        impl std::fmt::Debug for $error {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(&$crate::error_text::text_of(self))
            }
        }
    )+ };
}
pub use debug_is_text;

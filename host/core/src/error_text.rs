//! The text of an error with its causes.
//!
//! A program whose `main` returns an error prints the error's `Debug`, and so does `unwrap`. For the errors
//! that applications see this is the text for people. Promises each cause once, in one line.

use std::error::Error;

/// Returns the text of an error with its causes, as `cannot reach the cluster: access denied`.
pub fn text_of(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let more = error.to_string();
        // Many errors name their cause themselves.
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        cause = error.source();
    }
    text
}

/// Lets the `Debug` of errors print their text.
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

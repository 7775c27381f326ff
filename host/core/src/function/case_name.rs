//! The names of the cases of enums and variants, which may be any text.
//!
//! WIT allows only labels such as `in-progress`, but a table may store `in_progress` or `2xl`. The
//! SDKs write such a name as `utf8-x` followed by its bytes in lower-case hexadecimal, and the host
//! reverses that. Guarantees that signatures and values have the original name.

use std::borrow::Cow;
use std::fmt::Write;

const PREFIX: &str = "utf8-x";

/// Returns the WIT label that stands for any name: `utf8-x32786c` for `2xl`.
pub fn escape_case(name: &str) -> String {
    let mut label = String::from(PREFIX);
    for byte in name.bytes() {
        // Writing to a string cannot fail.
        let _ = write!(label, "{byte:02x}");
    }
    label
}

/// Returns the name that a WIT label stands for, which is the label itself unless it is escaped.
pub fn unescape_case(label: &str) -> Cow<'_, str> {
    match label.strip_prefix(PREFIX).and_then(decode) {
        Some(name) => name.into(),
        None => label.into(),
    }
}

/// Returns true if WIT allows this name. Source: the component model's explainer, `label`.
pub fn is_label(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphabetic()) && name.split('-').all(is_word)
}

/// Formats a name as part of a type. One that is not a label is quoted.
pub fn display_case(name: &str) -> Cow<'_, str> {
    if is_label(name) { name.into() } else { format!("\"{}\"", name.escape_default()).into() }
}

fn is_word(word: &str) -> bool {
    let is_lower = word.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9'));
    let is_upper = word.bytes().all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9'));
    !word.is_empty() && (is_lower || is_upper)
}

fn decode(hex: &str) -> Option<String> {
    let (pairs, []) = hex.as_bytes().as_chunks() else { return None };
    let mut bytes = Vec::with_capacity(pairs.len());
    for [high, low] in pairs {
        bytes.push(digit(*high)? << 4 | digit(*low)?);
    }
    String::from_utf8(bytes).ok()
}

fn digit(byte: u8) -> Option<u8> {
    match byte {
        b'0'..=b'9' => Some(byte - b'0'),
        b'a'..=b'f' => Some(byte - b'a' + 10),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn label_that_is_not_a_valid_escape_is_kept() {
        for label in ["in-progress", "utf8", "utf8-x6", "utf8-xml", "utf8-xff", "utf8-x61-b"] {
            assert_eq!(unescape_case(label), label);
        }
        assert_eq!(unescape_case("utf8-x32786c"), "2xl");
    }

    proptest! {
        #[test]
        fn every_name_has_a_label(name: String) {
            let label = escape_case(&name);
            prop_assert!(is_label(&label));
            prop_assert_eq!(unescape_case(&label), name);
        }
    }
}

//! Escape sequences for representing arbitrary bytes as text.
//!
//! After a backslash, `n`, `r`, `t`, `"`, `'` and a second backslash each denote one byte, `xNN` a
//! byte in hex, and `u{N}` a Unicode code point. Guarantees that [`unescape`] inverts [`escape`],
//! which is used to print keys. Out of scope: whitespace, which the line parser handles.

use snafu::{OptionExt, Snafu};

use crate::error_text::debug_is_text;

/// The error for an invalid escape sequence.
#[derive(Clone, Snafu, PartialEq, Eq)]
#[snafu(display(
    r#"\{found} is not an escape: expected \n \r \t \" \' \xNN \u{{N}}, or \\ for a backslash"#
))]
pub struct EscapeError {
    found: String,
}

debug_is_text!(EscapeError);

/// Formats bytes as text, escaping control characters, double quotes, backslashes and invalid
/// UTF-8. Letters in any script are unchanged.
pub fn escape(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match u8::try_from(letter) {
                Ok(b'\'') => text.push('\''),
                Ok(byte) if byte.is_ascii() => text += &[byte].escape_ascii().to_string(),
                _ => text.extend(letter.escape_debug()),
            }
        }
        text += &chunk.invalid().escape_ascii().to_string();
    }
    text
}

/// Decodes an escaped string to bytes.
pub fn unescape(text: &str) -> Result<Vec<u8>, EscapeError> {
    let mut bytes = vec![];
    let mut rest = text.as_bytes();
    while let [first, behind @ ..] = rest {
        rest = match first {
            b'\\' => read_escape(behind, &mut bytes)?,
            byte => {
                bytes.push(*byte);
                behind
            }
        }
    }
    Ok(bytes)
}

/// Parses the escape after a backslash, appends its bytes, and returns the remaining text.
pub fn read_escape<'a>(text: &'a [u8], bytes: &mut Vec<u8>) -> Result<&'a [u8], EscapeError> {
    let shown = &text[..text.len().min(if text.starts_with(b"x") { 3 } else { 1 })];
    let no_escape = || EscapeSnafu { found: String::from_utf8_lossy(shown) };
    let (byte, behind) = match text {
        [b'n', behind @ ..] => (b'\n', behind),
        [b'r', behind @ ..] => (b'\r', behind),
        [b't', behind @ ..] => (b'\t', behind),
        [byte @ (b'"' | b'\'' | b'\\'), behind @ ..] => (*byte, behind),
        [b'x', high, low, behind @ ..] => {
            let byte = number(&[*high, *low]).with_context(no_escape)?;
            (byte as u8, behind)
        }
        [b'u', b'{', digits @ ..] => {
            let end = digits.iter().position(|byte| *byte == b'}').with_context(no_escape)?;
            let letter = number(&digits[..end]).and_then(char::from_u32);
            let letter = letter.with_context(no_escape)?;
            bytes.extend(letter.encode_utf8(&mut [0; 4]).as_bytes());
            return Ok(&digits[end + 1..]);
        }
        _ => return no_escape().fail(),
    };
    bytes.push(byte);
    Ok(behind)
}

/// Reads hexadecimal digits.
fn number(digits: &[u8]) -> Option<u32> {
    let digits = std::str::from_utf8(digits).ok()?;
    let are_digits = digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    if are_digits { u32::from_str_radix(digits, 16).ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::Key;

    #[test]
    fn key_round_trips_through_text() {
        let letters = "\u{e9}\u{4e2d}\u{301}\u{202e}\u{80}";
        let bytes: Vec<u8> = (0..=255).chain(*br"\x00 \n").chain(letters.bytes()).collect();
        let key = Key::new(bytes.clone()).unwrap();
        assert_eq!(unescape(&key.to_string()), Ok(bytes));
        let printed = escape("it's \"\u{e9}\"\\\0\u{202e}".as_bytes());
        assert_eq!(printed, "it's \\\"\u{e9}\\\"\\\\\\x00\\u{202e}");
    }

    #[test]
    fn text_is_literal_except_for_backslashes() {
        let check = |text: &str, want: &str| {
            assert_eq!(unescape(text).unwrap(), want.as_bytes(), "{text}");
        };
        check("", "");
        check("\"it's\" {7}/\u{e9}", "\"it's\" {7}/\u{e9}");
        check(r"C:\\new \u{e9}\u{1F600}\n", "C:\\new \u{e9}\u{1F600}\n");
        let refused = |text: &str, found: &str| {
            let error = unescape(text).unwrap_err().to_string();
            assert!(error.starts_with(&format!(r"{found} is not an escape")), "{error}");
        };
        refused(r"C:\dir", r"\d");
        refused(r"a\", r"\");
        refused(r"\xg0", r"\xg0");
        refused(r"\x+1", r"\x+1");
        refused(r"\x1", r"\x1");
        refused(r"\u{110000}", r"\u");
        refused(r"\u{}", r"\u");
        refused(r"\u{1", r"\u");
    }
}

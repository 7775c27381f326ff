//! Splits SQL into tokens, as SQLite does (sqlite.org/draft/tokenreq.html).
//!
//! Guarantees that any text has tokens. Out of scope: the grammar, which SQLite checks.

use std::ops::Range;

/// A token other than white space or a comment.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Token<'a> {
    /// A keyword or a name.
    Word(&'a str),
    /// A name in quotes, without them.
    Quoted(&'a str),
    Number(&'a str),
    /// A string, without its quotes.
    Text(&'a str),
    Symbol(&'a str),
    /// A string, a name or a comment that is not closed.
    Unclosed,
}

impl<'a> Token<'a> {
    /// Returns the name that this token may be.
    pub fn name(self) -> Option<&'a str> {
        if let Self::Word(name) | Self::Quoted(name) = self { Some(name) } else { None }
    }

    /// Returns true if the token is one of these words, which are separated by spaces.
    pub fn is(self, words: &str) -> bool {
        matches!(self, Self::Word(word) if words.split(' ').any(|it| it.eq_ignore_ascii_case(word)))
    }
}

/// Returns the tokens of a text.
pub fn tokens(sql: &str) -> Vec<Token<'_>> {
    spanned(sql).map(|(token, _)| token).collect()
}

/// Returns the statements of a script, without their semicolons.
pub fn statements(script: &str) -> Vec<&str> {
    let tokens = Vec::from_iter(spanned(script));
    let statements = tokens.split(|(token, _)| *token == Token::Symbol(";"));
    statements.filter_map(|it| Some(&script[it.first()?.1.start..it.last()?.1.end])).collect()
}

fn spanned(sql: &str) -> impl Iterator<Item = (Token<'_>, Range<usize>)> {
    let mut at = 0;
    std::iter::from_fn(move || {
        while at < sql.len() {
            let (token, length) = next(&sql[at..]);
            at += length;
            if let Some(token) = token {
                return Some((token, at - length..at));
            }
        }
        None
    })
}

/// Returns the token at the start of a text that is not empty, and its length.
fn next(rest: &str) -> (Option<Token<'_>>, usize) {
    let unclosed = (Some(Token::Unclosed), rest.len());
    let is_word = |it: char| it.is_ascii_alphanumeric() || "_$".contains(it) || !it.is_ascii();
    let end_of = |from: usize, is_part: &dyn Fn(char) -> bool| {
        rest[from..].find(|it| !is_part(it)).map_or(rest.len(), |at| from + at)
    };
    match rest.as_bytes() {
        [byte, ..] if byte.is_ascii_whitespace() => (None, 1),
        [b'-', b'-', ..] => (None, end_of(0, &|it| it != '\n')),
        [b'/', b'*', ..] => rest[2..].find("*/").map_or(unclosed, |at| (None, at + 4)),
        [b'[', ..] => {
            rest.find(']').map_or(unclosed, |at| (Some(Token::Quoted(&rest[1..at])), at + 1))
        }
        [quote @ (b'\'' | b'"' | b'`'), ..] => {
            let Some(end) = closing_quote(rest.as_bytes(), *quote) else { return unclosed };
            let token = if *quote == b'\'' { Token::Text } else { Token::Quoted };
            (Some(token(&rest[1..end])), end + 1)
        }
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => {
            let mut end = end_of(0, &|it| is_word(it) || it == '.');
            let has_exponent =
                rest[..end].ends_with(['e', 'E']) && !rest[..end].contains(['x', 'X']);
            if has_exponent && rest[end..].starts_with(['+', '-']) {
                end = end_of(end + 1, &is_word);
            }
            (Some(Token::Number(&rest[..end])), end)
        }
        _ if rest.starts_with(is_word) => {
            let end = end_of(0, &is_word);
            (Some(Token::Word(&rest[..end])), end)
        }
        [b'-', b'>', ..] => (Some(Token::Symbol("->")), 2),
        _ => (Some(Token::Symbol(&rest[..1])), 1),
    }
}

/// Finds the quote that is not doubled.
fn closing_quote(text: &[u8], quote: u8) -> Option<usize> {
    let mut at = 1;
    loop {
        at += text[at..].iter().position(|byte| *byte == quote)?;
        if text.get(at + 1) != Some(&quote) {
            return Some(at);
        }
        at += 2;
    }
}

#[cfg(test)]
mod tests {
    use super::Token::*;
    use super::*;

    #[test]
    fn semicolons_in_strings_names_and_comments_end_no_statement() {
        let script = "select ';''' -- ;\n, \"a;\" /* ; */ ;; select [;] ; -- end";
        assert_eq!(statements(script), ["select ';''' -- ;\n, \"a;\"", "select [;]"]);
        assert_eq!(tokens("é 'a;"), [Word("é"), Unclosed]);
    }

    #[test]
    fn exponent_is_part_of_its_number() {
        let expected = [Number("1.5e-3"), Symbol("-"), Number("0xe"), Symbol("+"), Number(".5")];
        assert_eq!(tokens("1.5e-3-0xe+.5"), expected);
    }
}

//! Splits a query into tokens, by the rules of section 4.1 of PostgreSQL's manual.
//!
//! Drivers that send no parameters quote their values by those rules, so a string must end exactly
//! where PostgreSQL would end it. Out of scope: operators, bit strings and `U&` escapes.

use crate::error::{Result, SqlError, code};
use crate::limits::TOKENS_MAX;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Token {
    /// A keyword or an identifier, in lower case.
    Word(String),
    /// An identifier in double quotes.
    Quoted(String),
    String(String),
    Number(String),
    /// `$1`, with its number.
    Parameter(u16),
    /// `::`
    Cast,
    /// `=>` or `:=`
    Arrow,
    Symbol(char),
}

/// Returns the tokens of a query, each with its offset in bytes.
pub fn tokenize(query: &str) -> Result<Vec<(Token, usize)>> {
    let mut lexer = Lexer { rest: query };
    let mut tokens = vec![];
    loop {
        let skipped = lexer.skip_blanks();
        let offset = query.len() - lexer.rest.len();
        let token = match skipped.and_then(|()| lexer.token()) {
            Ok(Some(token)) => token,
            Ok(None) => return Ok(tokens),
            Err(message) => return Err(syntax_error(query, offset, message.into())),
        };
        if tokens.len() == TOKENS_MAX {
            let hint = "Pass a long list as a parameter.";
            return Err(SqlError::too_many("tokens in the query", TOKENS_MAX).hint(hint));
        }
        tokens.push((token, offset));
    }
}

pub fn syntax_error(query: &str, offset: usize, message: String) -> SqlError {
    let position = Some(query[..offset].chars().count() + 1);
    SqlError { position, ..SqlError::new(code::SYNTAX_ERROR, message) }
}

/// The error is a message.
type Lexed<T> = std::result::Result<T, &'static str>;

struct Lexer<'a> {
    rest: &'a str,
}

impl<'a> Lexer<'a> {
    fn skip_blanks(&mut self) -> Lexed<()> {
        loop {
            self.take_while(|letter| letter.is_ascii_whitespace() || letter == '\x0b');
            if self.take("--") {
                self.take_while(|letter| !matches!(letter, '\n' | '\r'));
            } else if self.take("/*") {
                self.skip_comment()?;
            } else {
                return Ok(());
            }
        }
    }

    fn skip_comment(&mut self) -> Lexed<()> {
        let mut depth = 1_usize;
        while depth > 0 {
            if self.take("*/") {
                depth -= 1;
            } else if self.take("/*") {
                depth += 1;
            } else {
                self.next_letter().ok_or("unterminated /* comment")?;
            }
        }
        Ok(())
    }

    fn token(&mut self) -> Lexed<Option<Token>> {
        let token = match self.rest.as_bytes() {
            [] => return Ok(None),
            [b'\'', ..] => Token::String(self.quoted('\'').ok_or("unterminated quoted string")?),
            [b'e' | b'E', b'\'', ..] => Token::String(self.escape_string()?),
            [b'"', ..] => match self.quoted('"').ok_or("unterminated quoted identifier")? {
                name if name.is_empty() => return Err("zero-length delimited identifier"),
                name => Token::Quoted(name),
            },
            [b'$', b'0'..=b'9', ..] => {
                self.take("$");
                let number = self.take_while(is_word_letter).parse().ok();
                Token::Parameter(number.filter(|number| *number > 0).ok_or("invalid parameter")?)
            }
            [b'$', ..] => Token::String(self.dollar_string()?),
            [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => Token::Number(self.number()?),
            _ if self.take("::") => Token::Cast,
            _ if self.take("=>") || self.take(":=") => Token::Arrow,
            _ if self.rest.starts_with(is_word_letter) => {
                Token::Word(self.take_while(is_word_letter).to_ascii_lowercase())
            }
            _ => return Ok(self.next_letter().map(Token::Symbol)),
        };
        Ok(Some(token))
    }

    /// Reads text between quotes, in which two quotes stand for one.
    fn quoted(&mut self, quote: char) -> Option<String> {
        let mut text = String::new();
        loop {
            self.next_letter();
            let (part, rest) = self.rest.split_once(quote)?;
            text += part;
            self.rest = rest;
            if !rest.starts_with(quote) {
                return Some(text);
            }
            text.push(quote);
        }
    }

    /// Reads `E'...'`, in which a backslash starts an escape.
    fn escape_string(&mut self) -> Lexed<String> {
        self.rest = &self.rest["E'".len()..];
        // An octal or hexadecimal escape is one byte of a character.
        let mut bytes = vec![];
        loop {
            let letter = match self.next_letter().ok_or("unterminated quoted string")? {
                '\'' if self.take("'") => '\'',
                '\'' => return String::from_utf8(bytes).map_err(|_| "invalid UTF-8 in a string"),
                '\\' => match self.byte_escape()? {
                    Some(byte) => {
                        bytes.push(byte);
                        continue;
                    }
                    None => self.letter_escape()?,
                },
                letter => letter,
            };
            bytes.extend(letter.encode_utf8(&mut [0; 4]).bytes());
        }
    }

    fn byte_escape(&mut self) -> Lexed<Option<u8>> {
        let value = match self.rest.as_bytes() {
            [b'0'..=b'7', ..] => self.digits(8, 3).0,
            [b'x', digit, ..] if digit.is_ascii_hexdigit() => {
                self.take("x");
                self.digits(16, 2).0
            }
            _ => return Ok(None),
        };
        value.try_into().map(Some).map_err(|_| "octal escape is out of range")
    }

    fn letter_escape(&mut self) -> Lexed<char> {
        let length = match self.next_letter().ok_or("unterminated quoted string")? {
            'b' => return Ok('\x08'),
            'f' => return Ok('\x0c'),
            'n' => return Ok('\n'),
            'r' => return Ok('\r'),
            't' => return Ok('\t'),
            'v' => return Ok('\x0b'),
            'u' => 4,
            'U' => 8,
            other => return Ok(other),
        };
        match self.digits(16, length) {
            (value, count) if count == length => char::from_u32(value),
            _ => None,
        }
        .ok_or("invalid Unicode escape; write \\uXXXX or \\UXXXXXXXX, without surrogates")
    }

    /// Reads up to `limit` digits. Returns their value and their number.
    fn digits(&mut self, radix: u32, limit: usize) -> (u32, usize) {
        let mut value = 0;
        let mut count = 0;
        for digit in self.rest.chars().take(limit).map_while(|letter| letter.to_digit(radix)) {
            value = value * radix + digit;
            count += 1;
        }
        self.rest = &self.rest[count..];
        (value, count)
    }

    /// Reads `$tag$...$tag$`.
    fn dollar_string(&mut self) -> Lexed<String> {
        self.take("$");
        let tag = self.take_while(|letter| is_word_letter(letter) && letter != '$');
        if !self.take("$") {
            return Err("invalid use of $");
        }
        let end = format!("${tag}$");
        let (text, rest) = self.rest.split_once(&end).ok_or("unterminated dollar-quoted string")?;
        self.rest = rest;
        Ok(text.into())
    }

    fn number(&mut self) -> Lexed<String> {
        let start = self.rest;
        let is_digit = |letter: char| letter.is_ascii_digit();
        self.take_while(is_digit);
        if self.take(".") {
            self.take_while(is_digit);
        }
        let mut is_complete = true;
        if self.take("e") || self.take("E") {
            let _has_sign = self.take("+") || self.take("-");
            is_complete = !self.take_while(is_digit).is_empty();
        }
        if !is_complete || self.rest.starts_with(is_word_letter) {
            return Err("trailing junk after numeric literal");
        }
        Ok(start[..start.len() - self.rest.len()].into())
    }

    fn next_letter(&mut self) -> Option<char> {
        let mut letters = self.rest.chars();
        let letter = letters.next();
        self.rest = letters.as_str();
        letter
    }

    fn take(&mut self, prefix: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(prefix) else { return false };
        self.rest = rest;
        true
    }

    fn take_while(&mut self, accepts: impl Fn(char) -> bool) -> &'a str {
        let end = self.rest.find(|letter| !accepts(letter)).unwrap_or(self.rest.len());
        let (taken, rest) = self.rest.split_at(end);
        self.rest = rest;
        taken
    }
}

fn is_word_letter(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || matches!(letter, '_' | '$') || !letter.is_ascii()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn string_ends_where_postgresql_ends_it() {
        for (query, text) in [
            (r"'a''b\' -- '", r"a'b\"),
            (r"/* a /* ' */ */ E'\'\\\x41\101\u00e9\303\251\n''\q'", "'\\AAéé\n'q"),
            ("$x$ $$ ' $x$", " $$ ' "),
            ("''", ""),
        ] {
            let tokens =
                Vec::from_iter(tokenize(query).unwrap().into_iter().map(|(token, _)| token));
            assert_eq!(tokens, [Token::String(text.into())], "{query}");
        }
    }

    #[test]
    fn malformed_token_is_an_error() {
        for query in ["'a", "\"a", "\"\"", "/*", r"E'\'", r"E'\xff'", "$0", "$1a", "0x10", "1e"] {
            assert_eq!(tokenize(query).unwrap_err().code, code::SYNTAX_ERROR, "{query}");
        }
    }
}

//! Splits SQL into statements and tokens, one line at a time.
//!
//! Follows "Lexical Structure" in the PostgreSQL manual, and ends a statement where `psql` does.
//! Out of scope: the grammar. An SQL parser would reject a table for any default or constraint that
//! it does not know, and an import needs none of those.

use std::fmt;

/// A token. Operators are split into their characters.
#[derive(Clone, Debug, PartialEq)]
pub enum Token {
    /// A keyword, a number or an identifier, in lower case.
    Word(String),
    /// An identifier in double quotes.
    Quoted(String),
    /// A string constant.
    Text(String),
    Symbol(char),
}

/// The state between lines.
#[derive(Default)]
pub struct Lexer {
    /// True if `standard_conforming_strings` is off, so that backslashes escape in every string.
    pub has_escapes: bool,
    tokens: Vec<Token>,
    open: Option<Open>,
    /// The text of the open token.
    text: String,
    parentheses: usize,
    /// The nesting of `BEGIN ... END` in the body of an SQL function.
    blocks: usize,
}

/// A token or comment that may continue on the next line.
enum Open {
    Quote { mark: char, has_escapes: bool },
    Dollar { delimiter: String },
    Comment { depth: usize },
}

/// The remaining tokens of a statement, or of a part of one.
#[derive(Clone, Copy)]
pub struct Tokens<'a>(pub &'a [Token]);

impl Lexer {
    /// Returns true between statements.
    pub fn is_idle(&self) -> bool {
        self.tokens.is_empty() && self.open.is_none()
    }

    /// Reads a line, including its line break. Returns the statements that end in it.
    pub fn read_line(&mut self, mut rest: &str) -> Vec<Vec<Token>> {
        let mut statements = vec![];
        while let Some(first) = rest.chars().next() {
            if let Some(open) = self.open.take() {
                rest = self.resume(open, rest);
            } else if rest.starts_with("--") {
                break;
            } else if first == ';' && self.parentheses == 0 && self.blocks == 0 {
                statements.push(std::mem::take(&mut self.tokens));
                rest = &rest[1..];
            } else {
                rest = self.start_token(first, rest);
            }
        }
        statements
    }

    fn start_token<'a>(&mut self, first: char, rest: &'a str) -> &'a str {
        if let Some(after) = rest.strip_prefix("/*") {
            self.open = Some(Open::Comment { depth: 1 });
            return after;
        }
        if let Some(after) = rest.strip_prefix("E'").or(rest.strip_prefix("e'")) {
            self.open = Some(Open::Quote { mark: '\'', has_escapes: true });
            return after;
        }
        if let Some(delimiter) = dollar_delimiter(rest) {
            self.open = Some(Open::Dollar { delimiter: delimiter.into() });
            return &rest[delimiter.len()..];
        }
        if is_word_character(first) {
            let end = rest.find(|next| !is_word_character(next) && next != '$');
            let (word, after) = rest.split_at(end.unwrap_or(rest.len()));
            self.add_word(word.to_ascii_lowercase());
            return after;
        }

        match first {
            '\'' | '"' => {
                let has_escapes = self.has_escapes && first == '\'';
                self.open = Some(Open::Quote { mark: first, has_escapes });
            }
            _ if first.is_ascii_whitespace() => {}
            _ => self.tokens.push(Token::Symbol(first)),
        }
        match first {
            '(' => self.parentheses += 1,
            ')' => self.parentheses = self.parentheses.saturating_sub(1),
            _ => {}
        }
        // Every other character is part of a word.
        &rest[1..]
    }

    fn add_word(&mut self, word: String) {
        let follows_begin =
            matches!(self.tokens.last(), Some(Token::Word(last)) if last == "begin");
        let follows_dot = self.tokens.last() == Some(&Token::Symbol('.'));
        match &*word {
            "atomic" if follows_begin && self.parentheses == 0 => self.blocks += 1,
            "case" if self.blocks > 0 && !follows_dot => self.blocks += 1,
            "end" if self.blocks > 0 && !follows_dot => self.blocks -= 1,
            _ => {}
        }
        self.tokens.push(Token::Word(word));
    }

    /// Reads more of an open token or comment, and returns the rest of the line.
    fn resume<'a>(&mut self, open: Open, rest: &'a str) -> &'a str {
        match open {
            Open::Quote { mark, has_escapes } => return self.resume_quote(mark, has_escapes, rest),
            Open::Dollar { ref delimiter } => {
                // Only the bodies of functions are quoted in this way, so the text is not needed.
                if let Some((_, after)) = rest.split_once(delimiter.as_str()) {
                    self.tokens.push(Token::Text(String::new()));
                    return after;
                }
                self.open = Some(open);
            }
            Open::Comment { mut depth } => {
                let mut at = 0;
                while at < rest.len() {
                    match rest.as_bytes()[at..] {
                        [b'*', b'/', ..] if depth == 1 => return &rest[at + 2..],
                        [b'*', b'/', ..] => (depth, at) = (depth - 1, at + 2),
                        [b'/', b'*', ..] => (depth, at) = (depth + 1, at + 2),
                        _ => at += 1,
                    }
                }
                self.open = Some(Open::Comment { depth });
            }
        }
        ""
    }

    fn resume_quote<'a>(&mut self, mark: char, has_escapes: bool, rest: &'a str) -> &'a str {
        let mut letters = rest.chars();
        while let Some(letter) = letters.next() {
            if letter == '\\' && has_escapes {
                // `pg_dump` escapes only backslashes in this way.
                self.text.extend(letters.next());
            } else if letter != mark {
                self.text.push(letter);
            } else if letters.as_str().starts_with(mark) {
                self.text.extend(letters.next());
            } else {
                let text = std::mem::take(&mut self.text);
                self.tokens.push(if mark == '"' { Token::Quoted(text) } else { Token::Text(text) });
                return letters.as_str();
            }
        }
        self.open = Some(Open::Quote { mark, has_escapes });
        ""
    }
}

fn is_word_character(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_' || !letter.is_ascii()
}

/// Returns the `$tag$` at the start of `text`, if there is one.
fn dollar_delimiter(text: &str) -> Option<&str> {
    let rest = text.strip_prefix('$')?;
    let tag_bytes = rest.find(|letter| !is_word_character(letter))?;
    let is_parameter = rest.starts_with(|first: char| first.is_ascii_digit());
    (rest[tag_bytes..].starts_with('$') && !is_parameter).then(|| &text[..tag_bytes + 2])
}

impl<'a> Tokens<'a> {
    /// Takes these keywords, which are in lower case and separated by spaces, if they come next.
    pub fn take(&mut self, keywords: &str) -> bool {
        let mut rest = self.0;
        for keyword in keywords.split(' ') {
            match rest {
                [Token::Word(word), after @ ..] if word == keyword => rest = after,
                _ => return false,
            }
        }
        self.0 = rest;
        true
    }

    pub fn take_symbol(&mut self, symbol: char) -> bool {
        let is_next = self.0.first() == Some(&Token::Symbol(symbol));
        if is_next {
            self.0 = &self.0[1..];
        }
        is_next
    }

    pub fn take_identifier(&mut self) -> Option<&'a str> {
        let [Token::Word(name) | Token::Quoted(name), rest @ ..] = self.0 else { return None };
        self.0 = rest;
        Some(name)
    }

    /// Takes a list in parentheses, and returns its items.
    pub fn take_list(&mut self) -> Option<Vec<Tokens<'a>>> {
        if !self.take_symbol('(') {
            return None;
        }
        let mut items = vec![];
        let mut start = self.0;
        loop {
            let item = Tokens(&start[..start.len() - self.0.len()]);
            if self.take_symbol(')') {
                items.extend(Some(item).filter(|item| !item.0.is_empty()));
                return Some(items);
            } else if self.take_symbol(',') {
                items.push(item);
                start = self.0;
            } else if !self.skip() {
                return None;
            }
        }
    }

    /// Skips one token, or everything in a pair of brackets. Returns false at the end.
    pub fn skip(&mut self) -> bool {
        let mut depth = 0_usize;
        while let [token, rest @ ..] = self.0 {
            self.0 = rest;
            match token {
                Token::Symbol('(' | '[') => depth += 1,
                Token::Symbol(')' | ']') => depth = depth.saturating_sub(1),
                _ => {}
            }
            if depth == 0 {
                return true;
            }
        }
        false
    }

    /// Returns the tokens after these keywords, if they occur outside brackets.
    pub fn after(mut self, keywords: &str) -> Option<Tokens<'a>> {
        while !self.take(keywords) {
            if !self.skip() {
                return None;
            }
        }
        Some(self)
    }

    pub fn has(self, keywords: &str) -> bool {
        self.after(keywords).is_some()
    }
}

/// Formats the tokens as SQL on one line, with spaces only between words and after commas.
impl fmt::Display for Tokens<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut needs_space = false;
        for token in self.0 {
            if needs_space && !matches!(token, Token::Symbol(_)) {
                f.write_str(" ")?;
            }
            match token {
                Token::Word(word) => f.write_str(word)?,
                Token::Quoted(name) => write!(f, "\"{}\"", name.replace('"', "\"\""))?,
                Token::Text(text) if text.contains('\n') => {
                    let escaped = text.replace('\\', r"\\").replace('\n', r"\n");
                    write!(f, "E'{}'", escaped.replace('\'', "''"))?;
                }
                Token::Text(text) => write!(f, "'{}'", text.replace('\'', "''"))?,
                Token::Symbol(symbol) => write!(f, "{symbol}")?,
            }
            needs_space = matches!(token, Token::Symbol(')' | ']' | ','))
                || !matches!(token, Token::Symbol(_));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn statements(text: &str) -> Vec<Vec<Token>> {
        let mut lexer = Lexer::default();
        let all = text.split_inclusive('\n').flat_map(|line| lexer.read_line(line)).collect();
        assert!(lexer.is_idle(), "{text}");
        all
    }

    #[test]
    fn semicolon_in_a_body_does_not_end_its_statement() {
        for text in [
            "COMMENT ON TABLE a IS 'x;\nit''s; -- \\';",
            "SELECT E'\\';', \"a;\"\"b\" /* ; /* é; */\n ; */ -- ;\n;",
            "CREATE FUNCTION f() AS $_$\nCOPY a FROM stdin;\n$$ $1;$_$;",
            "CREATE RULE r AS ON INSERT TO a DO (INSERT INTO b; INSERT INTO c;);",
            "CREATE PROCEDURE p() BEGIN ATOMIC\nSELECT CASE a END;\nINSERT INTO b;\nEND;",
        ] {
            assert_eq!(statements(text).len(), 1, "{text}");
        }
    }

    #[test]
    fn list_is_split_outside_brackets() {
        let statement = statements(r#"(a numeric(5, 2), "B" DEFAULT ARRAY[1, 2] NOT NULL) x;"#);
        let mut tokens = Tokens(&statement[0]);
        let [_, mut second] = tokens.take_list().unwrap()[..] else { panic!("two items") };
        assert_eq!(second.take_identifier(), Some("B"));
        assert!(second.has("not null") && tokens.take("x"));
    }
}

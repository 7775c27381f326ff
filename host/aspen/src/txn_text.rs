//! Transactions as text, for `aspen txn` and golden scripts.
//!
//! ```text
//! read KEY version N | mod N | since N | absent    expectations: all must hold; `since`: neither
//! unchanged PREFIX since N                         written nor removed after revision N
//! unchanged FROM..TO since N                       (TO excluded; either may be left out)
//! if KEY value|version|create|mod|lease =|!=|<|> X
//! then                                             may be left out
//! put KEY VALUE [ttl 30s | lease S:N | keep]       operations, in order; keep: the current lease
//! get KEY
//! delete KEY
//! expire KEY never | keep | ttl 30s | lease S:N
//! grant ttl 30s
//! keepalive S:N                                    lease N of shard S, as `grant` printed it
//! revoke S:N
//! else                                             operations done when an expectation fails;
//! ...                                              without it that is a conflict
//! ```
//!
//! `set` is a synonym of `put`.
//!
//! Each line holds one statement, tokenized by `txn_words.rs`. Durations look like 500ms, 30s, 5m,
//! 2h or 1d. Guarantees that an error reports the line and the expected word. Out of scope:
//! transaction limits (`aspen_core::transaction::Transact::check`) and printing (`txn_print.rs`).

use std::str::FromStr;
use std::vec::IntoIter;

use aspen_core::ids::{LeaseId, Revision, Version};
use aspen_core::key::{Key, KeyRange, Value};
use aspen_core::transaction::{
    BuildError, Compare, Expectation, Expiry, Operation, Read, Relation, Transact, WriteOp,
};
use snafu::Snafu;

use crate::txn_words::{Problem, Word, expected, split};

const STATEMENT: &str =
    "read, unchanged, if, then, else, put, get, delete, expire, grant, keepalive or revoke";
const EXPECTATIONS_FIRST: &str = "an operation (conditions must come first)";

/// A line that is not a valid statement.
#[derive(Clone, Debug, PartialEq, Eq, Snafu)]
#[snafu(display("line {line}: {problem}"))]
pub struct TextError {
    /// The line number, starting at 1.
    pub line: usize,
    /// The syntax error.
    pub problem: Problem,
}

/// Parses a transaction. On conflict, the resulting transaction returns the current values.
pub fn parse(text: &str) -> Result<Transact, TextError> {
    let mut transact = Transact { return_values: true, ..Transact::default() };
    let mut in_body = false;
    for (index, line) in text.lines().enumerate() {
        let done = read_line(line, &mut in_body, &mut transact);
        done.map_err(|problem| TextError { line: index + 1, problem })?;
    }
    Ok(transact)
}

/// Adds a statement. `in_body` is set by the first statement that is not a condition.
fn read_line(line: &str, in_body: &mut bool, transact: &mut Transact) -> Result<(), Problem> {
    let mut words = Words(split(line)?.into_iter());
    let Some(first) = words.0.next() else { return Ok(()) };
    let is_condition = matches!(first.keyword(), "read" | "unchanged" | "if");
    match first.keyword() {
        keyword if is_condition && *in_body => return expected(EXPECTATIONS_FIRST, keyword),
        keyword if is_condition => transact.reads.push(words.expectation(keyword)?),
        "then" if *in_body => {
            return expected("an operation (`then` must precede all operations)", "then");
        }
        "then" => {}
        "else" if transact.otherwise.is_some() => return expected("one `else`", "another"),
        "else" => transact.otherwise = Some(vec![]),
        keyword => {
            let branch = transact.otherwise.as_mut().unwrap_or(&mut transact.then);
            branch.push(words.operation(keyword, &first)?);
        }
    }
    *in_body |= !is_condition;
    words.end()
}

impl Word {
    /// Returns the word if it can be a keyword, otherwise an empty string.
    fn keyword(&self) -> &str {
        if self.is_quoted { "" } else { std::str::from_utf8(&self.bytes).unwrap_or_default() }
    }

    fn shown(&self) -> String {
        String::from_utf8_lossy(&self.bytes).into_owned()
    }
}

/// The rest of a line.
struct Words(IntoIter<Word>);

impl Words {
    fn next(&mut self, wanted: &'static str) -> Result<Word, Problem> {
        self.0.next().map_or_else(|| expected(wanted, "the end of the line"), Ok)
    }

    fn end(&mut self) -> Result<(), Problem> {
        self.0.next().map_or(Ok(()), |word| expected("the end of the line", &word.shown()))
    }

    fn keyword(&mut self, keyword: &'static str) -> Result<(), Problem> {
        let word = self.next(keyword)?;
        if word.keyword() == keyword { Ok(()) } else { expected(keyword, &word.shown()) }
    }

    fn key(&mut self) -> Result<Key, Problem> {
        Ok(Key::new(self.next("a key")?.bytes).map_err(BuildError::from)?)
    }

    fn value(&mut self) -> Result<Value, Problem> {
        Ok(Value::new(self.next("a value")?.bytes).map_err(BuildError::from)?)
    }

    fn parsed<T: FromStr>(&mut self, wanted: &'static str) -> Result<T, Problem> {
        let word = self.next(wanted)?;
        word.keyword().parse().or_else(|_| expected(wanted, &word.shown()))
    }

    fn revision(&mut self) -> Result<Revision, Problem> {
        self.parsed("a revision").map(Revision::new)
    }

    fn lease(&mut self) -> Result<LeaseId, Problem> {
        self.parsed("a lease such as 7:2")
    }

    fn ttl(&mut self) -> Result<u64, Problem> {
        let wanted = "a duration such as 500ms, 30s, 1h30m or 7d";
        let word = self.next(wanted)?;
        parse_ms(word.keyword()).map_or_else(|| expected(wanted, &word.shown()), Ok)
    }

    fn expectation(&mut self, keyword: &str) -> Result<Read, Problem> {
        if keyword == "unchanged" {
            let range = range(self.next("a prefix or a range FROM..TO")?);
            self.keyword("since")?;
            return Ok(Read::range(range, self.revision()?));
        }
        let key = self.key()?;
        let expected = match keyword {
            "if" => Expectation::Compare(self.compare()?),
            _ => self.expected()?,
        };
        Ok(Read::Key { key, expected })
    }

    fn expected(&mut self) -> Result<Expectation, Problem> {
        let wanted = "version, mod, since or absent";
        let word = self.next(wanted)?;
        Ok(match word.keyword() {
            "version" => Expectation::Version(Version::new(self.parsed("a version")?)),
            "mod" => Expectation::ModRevision(self.revision()?),
            "since" => Expectation::UnchangedSince(self.revision()?),
            "absent" => Expectation::Absent,
            _ => return expected(wanted, &word.shown()),
        })
    }

    fn compare(&mut self) -> Result<Compare, Problem> {
        let wanted = "value, version, create, mod or lease";
        let of = self.next(wanted)?;
        let relation = self.relation()?;
        Ok(match of.keyword() {
            "value" => Compare::Value(relation, self.value()?),
            "version" => Compare::Version(relation, Version::new(self.parsed("a version")?)),
            "create" => Compare::CreateRevision(relation, self.revision()?),
            "mod" => Compare::ModRevision(relation, self.revision()?),
            "lease" => Compare::Lease(relation, self.lease()?),
            _ => return expected(wanted, &of.shown()),
        })
    }

    fn relation(&mut self) -> Result<Relation, Problem> {
        let wanted = "=, !=, < or >";
        let word = self.next(wanted)?;
        Ok(match word.keyword() {
            "=" => Relation::Equal,
            "!=" => Relation::NotEqual,
            "<" => Relation::Less,
            ">" => Relation::Greater,
            _ => return expected(wanted, &word.shown()),
        })
    }

    fn operation(&mut self, keyword: &str, first: &Word) -> Result<Operation, Problem> {
        Ok(match keyword {
            "put" | "set" => {
                let key = self.key()?;
                let value = self.value()?;
                let expiry = self.set_expiry()?;
                WriteOp::Set { key, value, expiry }.into()
            }
            "get" => Operation::Get(self.key()?),
            "delete" => WriteOp::Delete { key: self.key()? }.into(),
            "expire" => {
                let key = self.key()?;
                WriteOp::Expire { key, expiry: self.expiry("never, keep, ttl or lease")? }.into()
            }
            "grant" => {
                self.keyword("ttl")?;
                Operation::Grant { ttl_ms: self.ttl()?, anchor: None }
            }
            "keepalive" => Operation::KeepAlive(self.lease()?),
            "revoke" => Operation::Revoke(self.lease()?),
            _ => return expected(STATEMENT, &first.shown()),
        })
    }

    fn set_expiry(&mut self) -> Result<Expiry, Problem> {
        let is_last = self.0.as_slice().is_empty();
        if is_last { Ok(Expiry::Never) } else { self.expiry("ttl, lease or keep") }
    }

    fn expiry(&mut self, wanted: &'static str) -> Result<Expiry, Problem> {
        let word = self.next(wanted)?;
        Ok(match word.keyword() {
            "never" => Expiry::Never,
            "keep" => Expiry::Keep,
            "ttl" => Expiry::After(self.ttl()?),
            "lease" => Expiry::Lease(self.lease()?),
            _ => return expected(wanted, &word.shown()),
        })
    }
}

fn range(word: Word) -> KeyRange {
    let Some(dots) = word.dots else { return KeyRange::prefix(word.bytes) };
    let start = &word.bytes[..dots];
    let end = &word.bytes[dots + 2..];
    let range = KeyRange::from(start.to_vec()..);
    if end.is_empty() { range } else { KeyRange { end: Some(end.to_vec().into()), ..range } }
}

/// Parses a duration such as `500ms` or `1h30m` into milliseconds. A bare number means seconds.
pub fn parse_ms(text: &str) -> Option<u64> {
    if let Ok(seconds) = text.parse::<u64>() {
        return seconds.checked_mul(1_000);
    }
    // Truncating a fraction of a millisecond could yield 0, which disables some settings.
    let duration = humantime::parse_duration(text).ok();
    duration.filter(|it| it.subsec_nanos().is_multiple_of(1_000_000))?.as_millis().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::txn_print::statement;

    fn key(text: &str) -> Key {
        Key::new(text.as_bytes()).unwrap()
    }

    fn value(text: &str) -> Value {
        Value::new(text.as_bytes()).unwrap()
    }

    fn lease(text: &str) -> LeaseId {
        text.parse().unwrap()
    }

    fn set(name: &str, text: &str, expiry: Expiry) -> Operation {
        WriteOp::Set { key: key(name), value: value(text), expiry }.into()
    }

    #[test]
    fn txn_conditions_are_parsed() {
        let read = |expected| Read::key(key("a"), expected);
        let compare = |compare| read(Expectation::Compare(compare));
        let range = |start: &'static [u8], end: Option<&'static [u8]>| {
            Read::range(
                KeyRange { start: start.into(), end: end.map(Into::into) },
                Revision::new(4),
            )
        };
        for (text, want) in [
            ("read a version 3", read(Expectation::Version(Version::new(3)))),
            ("read a mod 7", read(Expectation::ModRevision(Revision::new(7)))),
            ("read a since 7", read(Expectation::UnchangedSince(Revision::new(7)))),
            ("read a absent", read(Expectation::Absent)),
            ("unchanged p/ since 4", range(b"p/", Some(b"p0"))),
            ("unchanged \"\" since 4", range(b"", None)),
            ("unchanged a..c since 4", range(b"a", Some(b"c"))),
            ("unchanged a\".\".. since 4", range(b"a.", None)),
            ("unchanged \"a b\"..\"\\xff\" since 4", range(b"a b", Some(b"\xff"))),
            ("unchanged ..b since 4", range(b"", Some(b"b"))),
            (
                "if a value = \"two words\"",
                compare(Compare::Value(Relation::Equal, value("two words"))),
            ),
            ("if a version != 1", compare(Compare::Version(Relation::NotEqual, Version::new(1)))),
            ("if a create < 2", compare(Compare::CreateRevision(Relation::Less, Revision::new(2)))),
            ("if a mod > 3", compare(Compare::ModRevision(Relation::Greater, Revision::new(3)))),
            ("if a lease = 0", compare(Compare::Lease(Relation::Equal, LeaseId::NONE))),
            ("if a lease != 7:2", compare(Compare::Lease(Relation::NotEqual, lease("7:2")))),
        ] {
            assert_eq!(parse(text).unwrap().reads, [want], "{text}");
        }
    }

    #[test]
    fn txn_operations_are_parsed_and_echoed() {
        let expire = |expiry| Operation::from(WriteOp::Expire { key: key("a"), expiry });
        for (text, want) in [
            ("set a b", set("a", "b", Expiry::Never)),
            ("set \"\\x00\\\"\\\\\\n\" \"\"", set("\0\"\\\n", "", Expiry::Never)),
            ("set a b ttl 1s500ms", set("a", "b", Expiry::After(1_500))),
            ("set a b ttl 30s", set("a", "b", Expiry::After(30_000))),
            ("set a b lease 7:2", set("a", "b", Expiry::Lease(lease("7:2")))),
            ("set a b keep", set("a", "b", Expiry::Keep)),
            ("get it's", Operation::Get(key("it's"))),
            ("get \"a..b\"", Operation::Get(key("a..b"))),
            ("delete \"#a\"", WriteOp::Delete { key: key("#a") }.into()),
            ("expire a never", expire(Expiry::Never)),
            ("expire a keep", expire(Expiry::Keep)),
            ("expire a ttl 5m", expire(Expiry::After(300_000))),
            ("expire a lease 0:1", expire(Expiry::Lease(lease("0:1")))),
            ("grant ttl 1s500ms", Operation::Grant { ttl_ms: 1_500, anchor: None }),
            ("grant ttl 1d", Operation::Grant { ttl_ms: 86_400_000, anchor: None }),
            ("keepalive 7:2", Operation::KeepAlive(lease("7:2"))),
            ("revoke l4", Operation::Revoke(lease("l4"))),
        ] {
            let (verb, object) = statement(&want);
            assert!(format!("{text} ").starts_with(&format!("{verb} {object} ")), "{text}");
            assert_eq!(parse(text).unwrap().then, [want], "{text}");
        }
    }

    #[test]
    fn txn_sections_are_parsed_in_order() {
        let text = "# a comment\nread a absent # another\n\n  then\n set\ta  1\nelse\nget a\n";
        let read = parse(text).unwrap();
        let counts =
            |t: &Transact| (t.reads.len(), t.then.len(), t.otherwise.as_ref().map(Vec::len));
        assert_eq!(counts(&read), (1, 1, Some(1)));
        assert!(read.return_values);
        assert_eq!(read.reads, [Read::key(key("a"), Expectation::Absent)]);
        assert_eq!(read.then, [set("a", "1", Expiry::Never)]);
        assert_eq!(read.otherwise, Some(vec![Operation::Get(key("a"))]));
        assert_eq!(counts(&parse("").unwrap()), (0, 0, None));
        assert_eq!(counts(&parse("if a version = 1\nelse").unwrap()), (1, 0, Some(0)));
    }

    #[test]
    fn txn_byte_escapes_work_outside_quotes() {
        let read = parse(r#"get a\x00\\ # as `aspen scan` prints a key"#).unwrap();
        assert_eq!(read.then, [Operation::Get(Key::new(&b"a\0\\"[..]).unwrap())]);
    }

    #[test]
    fn txn_quoted_keyword_is_an_ordinary_key() {
        let read = parse("set then else\nset \"ttl\" ttl ttl 1s").unwrap();
        assert_eq!(
            read.then,
            [set("then", "else", Expiry::Never), set("ttl", "ttl", Expiry::After(1_000))]
        );
        let quoted = parse("\"set\" a 1").unwrap_err().to_string();
        assert!(quoted.ends_with("found set"), "{quoted}");
    }

    #[test]
    fn txn_error_reports_the_line_and_the_expected_token() {
        let check = |text: &str, want: &str| {
            assert_eq!(parse(text).unwrap_err().to_string(), want, "{text}");
        };
        let end = "the end of the line";
        check("get a\n\nadd a 1", &format!("line 3: expected {STATEMENT}, found add"));
        assert_eq!(parse("put a 1").unwrap(), parse("set a 1").unwrap());
        check("set a", &format!("line 1: expected a value, found {end}"));
        check("get", &format!("line 1: expected a key, found {end}"));
        check("get a b", &format!("line 1: expected {end}, found b"));
        check("set a 1 for 3s", "line 1: expected ttl, lease or keep, found for");
        check("expire a soon", "line 1: expected never, keep, ttl or lease, found soon");
        assert_eq!(parse("grant ttl 30"), parse("grant ttl 30s"));
        for time in ["s", "1x", "-1s", "500us", "99999999999999999d"] {
            let want = "a duration such as 500ms, 30s, 1h30m or 7d";
            check(&format!("grant ttl {time}"), &format!("line 1: expected {want}, found {time}"));
        }
        check("read a version x", "line 1: expected a version, found x");
        check("read a is 1", "line 1: expected version, mod, since or absent, found is");
        check("if a value == 1", "line 1: expected =, !=, < or >, found ==");
        check("if a size = 1", "line 1: expected value, version, create, mod or lease, found size");
        check("unchanged p 3", "line 1: expected since, found 3");
        check("revoke x", "line 1: expected a lease such as 7:2, found x");
        check(
            "get a\nread a absent",
            &format!("line 2: expected {EXPECTATIONS_FIRST}, found read"),
        );
        check(
            "then\nthen",
            "line 2: expected an operation (`then` must precede all operations), found then",
        );
        check("else\nelse", "line 2: expected one `else`, found another");
        check("get \"a", &format!("line 1: expected a closing quote, found {end}"));
        let escapes = r#"expected \n \r \t \" \' \xNN \u{N}, or \\ for a backslash"#;
        check(r#"get "\q""#, &format!(r"line 1: \q is not an escape: {escapes}"));
        check(r"get \xg0", &format!(r"line 1: \xg0 is not an escape: {escapes}"));
        check("get \"\"", "line 1: key is 0 bytes; the valid range is 1 to 1024");
    }
}

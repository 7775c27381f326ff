//! Parses a CSV cell as Aspen, PostgreSQL's `COPY`, `sqlite3` or pandas writes it.
//!
//! Guarantees that a text has at most one meaning for a type, and that nothing is rounded. Out of
//! scope: nulls, and the range of a value, which building the row checks.

use aspen_tables::chrono::{Datelike, TimeDelta};
use aspen_tables::scalar::{Timestamp, parse_date, parse_decimal, parse_timestamp, to_micros};
use aspen_tables::types::Type;
use aspen_tables::value::Value;
use aspen_tables::{TableError, TableErrorKind};
use data_encoding::HEXLOWER_PERMISSIVE;

/// Parses the cells of one column.
#[derive(Clone, Copy, Debug, Default)]
pub struct CellParser {
    /// True if a timestamp had no offset.
    pub has_assumed_utc: bool,
    /// True if PostgreSQL wrote the cells. Bytes without `\x` are then not hexadecimal.
    is_from_dump: bool,
}

/// The remainder of an array of PostgreSQL, or of a literal of Python.
struct Literal<'a> {
    rest: &'a str,
    is_python: bool,
    cells: &'a mut CellParser,
}

impl CellParser {
    pub(crate) fn for_dump() -> CellParser {
        CellParser { has_assumed_utc: false, is_from_dump: true }
    }

    /// Parses a value that is not null.
    pub fn parse(&mut self, ty: &Type, text: &str) -> Result<Value, TableError> {
        let ty = ty.required();
        let parsed = match ty {
            Type::String => Some(text.into()),
            Type::Bool => boolean(text),
            Type::Bytes if self.is_from_dump && !text.starts_with("\\x") => {
                let malformed = || TableErrorKind::Invalid.error("expected the text of a bytea");
                return escaped_bytes(text).map(Value::Bytes).ok_or_else(malformed);
            }
            Type::Bytes => self.bytes(text),
            Type::Decimal(_) => return parse_decimal(text).map(Value::from),
            Type::Date => return parse_date(text).map(Value::from),
            Type::Timestamp => return self.timestamp(text),
            Type::Enum(cases) => similar(cases.iter().map(|it| &**it), text).map(Value::from),
            _ if ty.integers().is_some() => text.parse().ok().map(Value::Integer),
            _ => None,
        };
        let own = || ty.parse_text(text).or_else(|error| self.container(ty, text).ok_or(error));
        parsed.map_or_else(own, Ok)
    }

    fn timestamp(&mut self, text: &str) -> Result<Value, TableError> {
        let rest = match text.len() {
            10 => " 00:00:00Z",
            16 => ":00Z",
            _ => "Z",
        };
        let time = parse_timestamp(text).or_else(|error| {
            if let Some(time) = historical_timestamp(text) {
                return Ok(time);
            }
            let time = parse_timestamp(&[text, rest].concat()).map_err(|_| error)?;
            self.has_assumed_utc = true;
            Ok::<_, TableError>(time)
        });
        time.map(Value::from)
    }

    fn bytes(&mut self, text: &str) -> Option<Value> {
        if let Some(rest) = text.strip_prefix('b').filter(|it| it.starts_with(['\'', '"'])) {
            let mut literal = Literal { rest, is_python: true, cells: self };
            let text = literal.quoted().filter(|_| literal.rest.is_empty())?;
            return text
                .chars()
                .map(|it| it.try_into().ok())
                .collect::<Option<_>>()
                .map(Value::Bytes);
        }
        let sqlite = || text.strip_prefix(['x', 'X'])?.strip_prefix('\'')?.strip_suffix('\'');
        let digits = text.strip_prefix("\\x").or_else(sqlite)?;
        HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok().map(Value::Bytes)
    }

    fn container(&mut self, ty: &Type, text: &str) -> Option<Value> {
        let is_sequence = matches!(ty, Type::List(_) | Type::Flags(_) | Type::Tuple(_));
        let is_python = !(is_sequence && text.starts_with('{'));
        let rest = Some(text).filter(|it| it.starts_with(['{', '[', '(']))?;
        let mut literal = Literal { rest, is_python, cells: self };
        literal.value(ty).filter(|_| literal.rest.is_empty())
    }
}

impl Literal<'_> {
    /// Takes a value. The type bounds the recursion.
    fn value(&mut self, ty: &Type) -> Option<Value> {
        self.rest = self.rest.trim_ascii_start();
        let ty = ty.required();
        let close =
            [('{', '}'), ('[', ']'), ('(', ')')].into_iter().find(|it| self.rest.starts_with(it.0));
        match (ty, close.map(|it| it.1)) {
            (Type::List(element), Some(close)) => {
                self.items(close, |it, _| it.value(element)).map(Value::List)
            }
            (Type::Flags(_), Some(close)) => {
                self.items(close, |it, _| it.value(&Type::String)).map(Value::List)
            }
            (Type::Tuple(types), Some(close)) => {
                self.items(close, |it, at| it.value(types.get(at)?)).map(Value::List)
            }
            (Type::Map(_) | Type::Record(_), Some('}')) => {
                let mut entries = self.items('}', |it, _| it.entry(ty))?;
                ty.add_omitted_options(&mut entries);
                Some(Value::Map(entries))
            }
            (_, Some(_)) if self.is_python || self.rest.starts_with('{') => None,
            _ => self.scalar(ty),
        }
    }

    /// Takes an opening bracket, and the items up to `close`. NumPy separates them with spaces.
    fn items<T>(
        &mut self,
        close: char,
        item: impl Fn(&mut Self, usize) -> Option<T>,
    ) -> Option<Vec<T>> {
        let mut items = vec![];
        self.rest = self.rest[1..].trim_ascii_start();
        while !self.take(close) {
            items.push(item(self, items.len())?);
            if !self.take(',') && !self.is_python && !self.rest.starts_with(close) {
                return None;
            }
        }
        Some(items)
    }

    fn entry(&mut self, ty: &Type) -> Option<(String, Value)> {
        self.rest = self.rest.trim_ascii_start();
        let name = self.quoted().filter(|_| self.take(':'))?;
        let value = match ty {
            Type::Map(element) => self.value(element),
            Type::Record(fields) => self.value(fields.get(&name)?),
            _ => None,
        };
        Some((name, value?))
    }

    fn scalar(&mut self, ty: &Type) -> Option<Value> {
        if self.is_python && self.rest.starts_with("b'") && *ty == Type::Bytes {
            self.rest = &self.rest[1..];
            return self
                .quoted()?
                .chars()
                .map(|it| it.try_into().ok())
                .collect::<Option<_>>()
                .map(Value::Bytes);
        }
        if self.rest.starts_with('"') || (self.is_python && self.rest.starts_with('\'')) {
            let text = self.quoted()?;
            return if *ty == Type::String {
                Some(Value::Text(text))
            } else {
                self.cells.parse(ty, &text).ok()
            };
        }
        let ends = if self.is_python { ",}]) \n" } else { ",}" };
        let (word, rest) = self.rest.split_at(self.rest.find(|it| ends.contains(it))?);
        self.rest = rest;
        match (self.is_python, word.trim_ascii_end()) {
            (true, "None") | (false, "NULL") => Some(Value::Null),
            // NumPy abbreviates a long array with an ellipsis, and a Python set has single quotes.
            (_, "") | (true, _) if word.is_empty() || *ty == Type::String => None,
            (false, word) if word.len() > 1 && word.starts_with('\'') && word.ends_with('\'') => {
                None
            }
            (_, word) => self.cells.parse(ty, word).ok(),
        }
    }

    /// Takes a string in quotes, with backslash escapes.
    fn quoted(&mut self) -> Option<String> {
        let mut rest = self.rest.chars();
        let quote = rest.next().filter(|it| ['\'', '"'].contains(it))?;
        let mut text = String::new();
        loop {
            text.push(match rest.next()? {
                end if end == quote => break,
                '\\' if !self.is_python => rest.next()?,
                '\\' => match rest.next()? {
                    'n' => '\n',
                    'r' => '\r',
                    't' => '\t',
                    kind @ ('x' | 'u' | 'U') => {
                        let length = 2 << "xuU".find(kind)?;
                        let digits: String = rest.by_ref().take(length).collect();
                        char::from_u32(u32::from_str_radix(&digits, 16).ok()?)?
                    }
                    same @ ('\\' | '\'' | '"') => same,
                    _ => return None,
                },
                other => other,
            });
        }
        self.rest = rest.as_str();
        Some(text)
    }

    fn take(&mut self, symbol: char) -> bool {
        self.rest = self.rest.trim_ascii_start();
        self.rest.strip_prefix(symbol).inspect(|rest| self.rest = rest).is_some()
    }
}

/// Parses the escape format of `bytea`, in which a backslash precedes three octal digits or itself.
fn escaped_bytes(text: &str) -> Option<Vec<u8>> {
    let mut bytes = vec![];
    let mut rest = text.as_bytes();
    loop {
        let (byte, length) = match *rest {
            [] => return Some(bytes),
            [b'\\', b'\\', ..] => (b'\\', 2),
            [b'\\', high @ b'0'..=b'3', middle @ b'0'..=b'7', low @ b'0'..=b'7', ..] => {
                (64 * (high - b'0') + 8 * (middle - b'0') + (low - b'0'), 4)
            }
            [b'\\', ..] => return None,
            [byte, ..] => (byte, 1),
        };
        bytes.push(byte);
        rest = &rest[length..];
    }
}

/// Parses the times that PostgreSQL writes and RFC 3339 cannot: those whose offset has seconds, and
/// those whose local year is outside 1 to 9999, such as `0001-12-31 19:03:58-04:56:02 BC`.
fn historical_timestamp(text: &str) -> Option<Timestamp> {
    let before_era = text.strip_suffix(" BC");
    let (day, time) = before_era.unwrap_or(text).split_once(' ')?;
    let (year, month_and_day) = day.split_once('-').filter(|(year, _)| year.len() >= 4)?;
    let year = i32::from(year.parse::<u16>().ok().filter(|year| *year > 0)?);
    let (clock, offset) = time.split_at(time.find(['+', '-'])?);

    // Every day exists in the year 2000. The year before 1 is numbered 0.
    let local = parse_timestamp(&format!("2000-{month_and_day} {clock}Z")).ok()?;
    let local = local.with_year(if before_era.is_some() { 1 - year } else { year })?;

    let mut seconds = 0;
    let mut units = [3600, 60, 1].into_iter();
    for part in offset[1..].split(':') {
        let [tens @ b'0'..=b'5', ones @ b'0'..=b'9'] = *part.as_bytes() else { return None };
        seconds += units.next()? * i64::from(10 * (tens - b'0') + (ones - b'0'));
    }
    let offset = TimeDelta::seconds(if offset.starts_with('-') { -seconds } else { seconds });
    local.checked_sub_signed(offset).filter(|time| to_micros(*time).is_ok())
}

/// Returns the name that equals `text`, or else the only one that differs from it just in case and
/// in spaces, or in hyphens and underscores between its words.
pub fn similar<'a>(names: impl Iterator<Item = &'a str> + Clone, text: &str) -> Option<&'a str> {
    let separators = [' ', '-', '_'];
    let folded = |text: &str| {
        let ends = (text.starts_with(['-', '_']), text.ends_with(['-', '_']));
        (ends, text.replace(separators, "").to_ascii_lowercase())
    };
    names.clone().find(|name| *name == text).or_else(|| {
        let mut found = names.filter(|name| folded(name) == folded(text));
        found.next().filter(|_| found.next().is_none())
    })
}

fn boolean(text: &str) -> Option<Value> {
    let is_one_of = |words: [&str; 5]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
    let is_true = is_one_of(["true", "t", "1", "yes", "y"]);
    (is_true || is_one_of(["false", "f", "0", "no", "n"])).then_some(Value::Bool(is_true))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;

    fn parse(ty: Json, text: &str) -> Option<String> {
        let ty: Type = serde_json::from_value(ty).unwrap();
        let mut value = CellParser::default().parse(&ty, text).ok()?;
        ty.conform(&mut value).ok().map(|()| value.to_string())
    }

    #[test]
    fn cells_of_other_tools_are_understood() {
        let strings = || json!({"list": {"option": "string"}});
        for (ty, text, expected) in [
            (json!("bool"), "t", "true"),
            (json!("bool"), "False", "false"),
            (json!("s32"), "7.0", "7"),
            (json!("f64"), "-inf", r#""-Infinity""#),
            (json!("bytes"), r"\x00fF", r#""00ff""#),
            (json!("bytes"), "X'00FF'", r#""00ff""#),
            (json!("bytes"), r#"b"\x00'a\n""#, r#""0027610a""#),
            (json!("date"), "2030-01-31", r#""2030-01-31""#),
            (json!({"list": "date"}), "{0001-01-01,9999-12-31}", r#"["0001-01-01","9999-12-31"]"#),
            (
                json!({"decimal": [28, 2]}),
                "-12345678901234567890123456.7",
                r#""-12345678901234567890123456.70""#,
            ),
            (json!("timestamp"), "2030-01-31", r#""2030-01-31T00:00:00Z""#),
            (json!("timestamp"), "2030-01-31 08:00:00.5", r#""2030-01-31T08:00:00.500Z""#),
            (
                json!("timestamp"),
                "1900-01-01 05:21:10.25+05:21:10",
                r#""1900-01-01T00:00:00.250Z""#,
            ),
            (json!("timestamp"), "0001-12-31 19:03:58-04:56:02 BC", r#""0001-01-01T00:00:00Z""#),
            (json!("timestamp"), "10000-01-01 00:59:59+01", r#""9999-12-31T23:59:59Z""#),
            (json!({"enum": ["InReview", "Done"]}), "in_review", r#""InReview""#),
            (
                strings(),
                r#"{a,"b,\"c\\",NULL,"NULL","",(d)}"#,
                r#"["a","b,\"c\\",null,"NULL","","(d)"]"#,
            ),
            (strings(), "{}", "[]"),
            (strings(), "{\u{a0}a,'tis}", "[\"\u{a0}a\",\"'tis\"]"),
            (strings(), r#"['a', "it's", None, '\u00e9\t']"#, r#"["a","it's",null,"é\t"]"#),
            (json!({"list": {"list": "bool"}}), "{{t,f},{f,t}}", "[[true,false],[false,true]]"),
            (json!({"list": "bytes"}), r#"{"\\x01"}"#, r#"["01"]"#),
            (json!({"list": "u8"}), "[ 1  2\n 30]", "[1,2,30]"),
            (json!({"tuple": ["u8"]}), "(1,)", "[1]"),
            (json!({"map": "bool"}), "{'a': True, 'b': False}", r#"{"a":true,"b":false}"#),
        ] {
            assert_eq!(parse(ty, text).as_deref(), Some(expected), "{text}");
        }
    }

    #[test]
    fn nested_record_may_omit_only_its_options() {
        let options = || json!({"record": {"a": {"option": "u8"}, "b": {"option": "u8"}}});
        assert_eq!(parse(options(), "{}").unwrap(), r#"{"a":null,"b":null}"#);
        assert_eq!(parse(options(), "{'b': 1}").unwrap(), r#"{"a":null,"b":1}"#);
        let list = json!({"list": {"option": options()}});
        assert_eq!(parse(list, r#"[{"a": 1}, null]"#).unwrap(), r#"[{"a":1,"b":null},null]"#);
        assert_eq!(parse(json!({"record": {"a": "u8"}}), "{}"), None);
    }

    #[test]
    fn bytes_in_a_dump_are_hexadecimal_only_with_a_prefix() {
        let parse = |text| CellParser::for_dump().parse(&Type::Bytes, text).ok();
        assert_eq!(parse("\\x61"), Some(Value::Bytes(vec![0x61])));
        assert_eq!(parse("61"), Some(Value::Bytes(b"61".into())));
        assert_eq!(parse(r"\211a\\"), Some(Value::Bytes(b"\x89a\\".into())));
        assert_eq!(parse(r"\400"), None);
    }

    #[test]
    fn doubtful_cells_are_rejected() {
        for (ty, text) in [
            (json!("bool"), "2"),
            (json!({"enum": ["B"]}), "B-"),
            (json!("s64"), "9007199254740993.0"),
            (json!("bytes"), r"b'\u0100'"),
            (json!("timestamp"), "1700000000"),
            (json!("timestamp"), "0044-03-15 12:00:00+00:49:56 BC"),
            (json!("timestamp"), "1900-02-29 12:00:00+00:49:56"),
            (json!("timestamp"), "2030-01-31 08:00:00+01:00:00:00"),
            (json!("date"), "2030-01-31 08:00:00"),
            (json!("date"), "0044-03-15 BC"),
            (json!("date"), "infinity"),
            (json!({"decimal": [28, 2]}), "123456789012345678901234567"),
            (json!({"enum": ["a_b", "AB"]}), "ab"),
            (json!({"list": "string"}), "['a' ... 'z']"),
            (json!({"list": "string"}), "{'a', 'b'}"),
            (json!({"list": "string"}), "{a,NULL}"),
            (json!({"list": "string"}), "{{a},{b}}"),
            (json!({"list": "u8"}), "{1,,2}"),
            (json!({"list": "u8"}), "{1,2"),
            (json!({"map": "u8"}), "[1]"),
        ] {
            assert_eq!(parse(ty, text), None, "{text}");
        }
    }
}

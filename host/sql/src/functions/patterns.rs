//! `LIKE` and regular expressions (the PostgreSQL manual, section 9.7), on the `regex` crate.
//!
//! Guarantees that a pattern is refused where that crate would give it another meaning.

use std::sync::Arc;

use aspen_core::sync::Mutex;
use datafusion::logical_expr::{Expr, lit};
use regex::{Captures, Regex};
use regex_automata::nfa::thompson::pikevm::PikeVM;
use regex_automata::{Anchored, Input, MatchKind};

use super::call::Call;
use super::strings::lower_case;
use super::typed::{Typed, apply};
use crate::error::{Result, invalid, unsupported};
use crate::value::datum::{Datum, check_size};
use crate::value::types::Type::{Boolean, Text};

pub(super) fn bind(call: &Call<'_>) -> Option<Result<Typed>> {
    let cache = Cache::default();
    Some(match (call.name, call.types().as_slice()) {
        ("~~" | "~~*", _) => like(call),
        ("~" | "~*" | "regexp_like", _) => {
            let implied = if call.name == "~*" { "i" } else { "" };
            call.to_some(2, &[Text, Text, Text], Boolean, move |values| {
                let flags = values.get(2).map_or(implied, Datum::text);
                let pattern = cache.get(posix(values[1].text(), flags, Purpose::Test)?)?;
                Ok(pattern.regex.is_match(values[0].text()).into())
            })
        }
        ("substring", [_, ty]) if !ty.is_number() => call.to(&[Text, Text], Text, move |values| {
            let pattern = cache.get(posix(values[1].text(), "", Purpose::Extract)?)?;
            let found = pattern.matches(values[0].text(), 1)?;
            Ok(found.first().map_or(Datum::Null, |found| groups(found).swap_remove(0)))
        }),
        ("regexp_match", _) => call.to_some(2, &[Text, Text, Text], Text.array(), move |values| {
            let flags = values.get(2).map_or("", Datum::text);
            let pattern = cache.get(posix(values[1].text(), flags, Purpose::Extract)?)?;
            Ok(pattern.matches(values[0].text(), 1)?.first().map(groups).into())
        }),
        ("regexp_replace", _) => {
            call.to_some(3, &[Text, Text, Text, Text], Text, move |values| replace(&cache, values))
        }
        _ => return None,
    })
}

/// A compiled regular expression.
struct Pattern {
    regex: Regex,
    /// Finds the longest match at a position.
    longest: PikeVM,
}

impl Pattern {
    /// Returns the first matches. Fails unless each is the longest, which PostgreSQL would choose.
    fn matches<'t>(&self, text: &'t str, limit: usize) -> Result<Vec<Captures<'t>>> {
        let matches = Vec::from_iter(self.regex.captures_iter(text).take(limit));
        let mut state = self.longest.create_cache();
        for found in matches.iter().map(Captures::get_match) {
            let input = Input::new(text).range(found.start()..).anchored(Anchored::Yes);
            if self.longest.find(&mut state, input).is_some_and(|it| it.end() != found.end()) {
                return Err(unsupported(
                    "a regular expression whose greedy match is not the longest",
                ));
            }
        }
        Ok(matches)
    }
}

/// The most recent pattern of a call. It is usually constant.
#[derive(Default)]
struct Cache(Mutex<Option<Arc<Pattern>>>);

impl Cache {
    fn get(&self, source: String) -> Result<Arc<Pattern>> {
        let mut recent = self.0.lock();
        if let Some(pattern) = recent.as_ref().filter(|pattern| pattern.regex.as_str() == source) {
            return Ok(pattern.clone());
        }
        let regex = compile(&source)?;
        let config = PikeVM::config().match_kind(MatchKind::All);
        let longest = PikeVM::builder().configure(config).build(&source).map_err(invalid)?;
        Ok(recent.insert(Arc::new(Pattern { regex, longest })).clone())
    }
}

fn replace(cache: &Cache, values: &[Datum]) -> Result<Datum> {
    let text = values[0].text();
    let flags = values.get(3).map_or("", Datum::text);
    let is_global = flags.contains('g');
    let pattern = cache.get(posix(values[1].text(), &flags.replace('g', ""), Purpose::Extract)?)?;
    let replacement = replacement(values[2].text());
    let mut replaced = String::new();
    let mut end = 0;
    for found in pattern.matches(text, if is_global { usize::MAX } else { 1 })? {
        replaced += &text[end..found.get_match().start()];
        found.expand(&replacement, &mut replaced);
        check_size(replaced.len())?;
        end = found.get_match().end();
        // PostgreSQL would also replace an empty match that follows this one.
        let is_empty_next = pattern.regex.find_at(text, end).is_some_and(|next| next.end() == end);
        if is_global && is_empty_next && !found.get_match().is_empty() {
            return Err(unsupported("replacing all matches of a pattern that matches ''"));
        }
    }
    Ok((replaced + &text[end..]).into())
}

fn compile(source: &str) -> Result<Regex> {
    Regex::new(source).map_err(|error| {
        let error = error.to_string();
        let reason = error.lines().last().unwrap_or_default().trim_start_matches("error: ");
        invalid(format!("invalid regular expression: {reason}"))
    })
}

/// Binds `LIKE` or `ILIKE`. A third argument is the escape character.
fn like(call: &Call<'_>) -> Result<Typed> {
    let mut arguments = call.coerced(&[Text, Text, Text][..call.arguments.len().clamp(2, 3)])?;
    if call.name == "~~*" {
        let is_symbol =
            |escape: Datum| escape.is_null() || !escape.text().contains(char::is_alphabetic);
        if arguments.get(2).is_some_and(|escape| !escape.value().is_some_and(is_symbol)) {
            return Err(unsupported("a letter or a column as the escape of ILIKE"));
        }
        for argument in &mut arguments[..2] {
            *argument = lower_case(&Call { name: "lower", arguments: vec![argument.clone()] })?;
        }
    }
    let constants = arguments[1..].iter().map(Typed::value).collect::<Option<Vec<_>>>();
    let Some(constants) = constants.filter(|values| !values.iter().any(Datum::is_null)) else {
        let cache = Cache::default();
        return apply("like", arguments, Boolean, move |values| {
            Ok(cache.get(translate_like(&values[1..])?.0)?.regex.is_match(values[0].text()).into())
        });
    };

    let (source, prefix) = translate_like(&constants)?;
    let regex = compile(&source)?;
    let subject = arguments[0].expr.clone();
    let mut matches = apply("like", arguments, Boolean, move |values| {
        Ok(regex.is_match(values[0].text()).into())
    })?;
    // The range of a prefix can narrow a scan.
    let mut end = prefix.clone();
    if matches!(subject, Expr::Column(_))
        && let Some(next) = end.pop().and_then(|last| char::from_u32(u32::from(last) + 1))
    {
        end.push(next);
        matches.expr =
            subject.clone().gt_eq(lit(prefix)).and(subject.lt(lit(end))).and(matches.expr);
    }
    Ok(matches)
}

/// Returns the regular expression for a pattern and its escape, and the text before its wildcards.
fn translate_like(values: &[Datum]) -> Result<(String, String)> {
    let escape = values.get(1).map_or("\\", Datum::text);
    if escape.chars().count() > 1 {
        return Err(invalid("the escape of LIKE must be one character"));
    }
    let mut source = String::from("(?s)^");
    let mut prefix = String::new();
    let mut has_wildcard = false;
    let mut letters = values[0].text().chars();
    while let Some(mut letter) = letters.next() {
        if escape.contains(letter) {
            letter =
                letters.next().ok_or_else(|| invalid("a LIKE pattern ends with its escape"))?;
        } else if letter == '%' || letter == '_' {
            source += if letter == '%' { ".*" } else { "." };
            has_wildcard = true;
            continue;
        }
        source += &regex::escape(letter.encode_utf8(&mut [0; 4]));
        if !has_wildcard {
            prefix.push(letter);
        }
    }
    Ok((source + "$", prefix))
}

#[derive(PartialEq)]
enum Purpose {
    Test,
    /// The position of the match matters. PostgreSQL prefers the longest match, and the `regex`
    /// crate the first alternative.
    Extract,
}

/// Translates one of PostgreSQL's regular expressions.
fn posix(pattern: &str, flags: &str, purpose: Purpose) -> Result<String> {
    let refuse = |part: &str| Err(unsupported(format!("{part} in this regular expression")));
    let mut source = String::from(match flags {
        "" | "c" => "(?s)",
        "i" => "(?si)",
        _ => return refuse(&format!("the flag {flags}")),
    });
    let mut rest = pattern;
    let mut is_in_brackets = false;
    while let Some(letter) = rest.chars().next() {
        let after = &rest[letter.len_utf8()..];
        let mut length = letter.len_utf8();
        match letter {
            '\\' => {
                let Some(escaped) = after.chars().next() else { return refuse("a final \\") };
                length += escaped.len_utf8();
                match escaped {
                    'd' => source += "[0-9]",
                    'D' => source += "[^0-9]",
                    's' | 'S' | 'w' | 'W' | 'n' | 'r' | 't' => source += &rest[..length],
                    'y' if !is_in_brackets => source += r"\b",
                    'm' if !is_in_brackets => source += r"\b{start}",
                    'M' if !is_in_brackets => source += r"\b{end}",
                    _ if escaped.is_alphanumeric() => return refuse(&rest[..length]),
                    _ => source += &regex::escape(&after[..escaped.len_utf8()]),
                }
            }
            '[' if is_in_brackets && after.starts_with([':', '.', '=']) => {
                length = rest.find(']').map_or(rest.len(), |end| end + 1);
                source += match &rest[..length] {
                    "[:digit:]" => "0-9",
                    "[:alpha:]" => r"\p{Alphabetic}",
                    "[:alnum:]" => r"\p{Alphabetic}0-9",
                    "[:upper:]" => r"\p{Uppercase}",
                    "[:lower:]" => r"\p{Lowercase}",
                    "[:space:]" => r"\s",
                    class => return refuse(class),
                };
            }
            // The crate has nested classes and set operations.
            '[' | '&' | '~' if is_in_brackets => source.extend(['\\', letter]),
            '-' if is_in_brackets && after.starts_with('-') => return refuse("--"),
            '[' => {
                // A bracket at the start of a class does not end it.
                let first = after.strip_prefix('^').unwrap_or(after);
                length = rest.len() - first.strip_prefix(']').unwrap_or(first).len();
                source += &rest[..length];
                is_in_brackets = true;
            }
            ']' => {
                source.push(letter);
                is_in_brackets = false;
            }
            _ if is_in_brackets => source.push(letter),
            '(' if after.starts_with('?') && !after.starts_with("?:") => return refuse("(?"),
            '{' if !after.split('}').next().is_some_and(is_bound) => return refuse("{"),
            ')' if purpose == Purpose::Extract && after.starts_with(['*', '+', '?', '{']) => {
                return refuse("a group with a quantifier");
            }
            '|' if purpose == Purpose::Extract => return refuse("an alternative"),
            '*' | '+' | '?' | '}' if purpose == Purpose::Extract && after.starts_with('?') => {
                return refuse("a non-greedy quantifier");
            }
            _ => source.push(letter),
        }
        rest = &rest[length..];
    }
    Ok(source)
}

/// Returns true for the inside of a quantifier such as `{2,5}`.
fn is_bound(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_digit())
        && text.chars().all(|letter| letter.is_ascii_digit() || letter == ',')
}

/// Returns the groups of a match, or else the whole match.
fn groups(found: &Captures<'_>) -> Vec<Datum> {
    let first = usize::from(found.len() > 1);
    found.iter().skip(first).map(|group| group.map(|text| text.as_str()).into()).collect()
}

/// Translates the references `\1` and `\&` in a replacement.
fn replacement(text: &str) -> String {
    let mut translated = String::new();
    let mut letters = text.chars().peekable();
    while let Some(letter) = letters.next() {
        let is_escape = |next: &char| letter == '\\' && matches!(next, '1'..='9' | '&' | '\\');
        match letters.next_if(is_escape) {
            Some('&') => translated += "${0}",
            Some('\\') => translated.push('\\'),
            Some(digit) => translated += &format!("${{{digit}}}"),
            None if letter == '$' => translated += "$$",
            None => translated.push(letter),
        }
    }
    translated
}

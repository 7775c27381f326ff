//! Finds the places where a statement may have computed an inexact result.
//!
//! SQLite computes with decimals in floating point, and silently continues in floating point when
//! integer arithmetic overflows. It reports neither, so this estimates the operands of each
//! arithmetic expression from the statement's tokens and from the values that were read. An unknown
//! name may stand for any other expression. Out of scope: values that only a recursion produces.

use std::collections::{BTreeMap, BTreeSet};

use super::context::EXACT_ALTERNATIVE;
use super::convert::{FLOAT_DIGITS, FLOAT_INTEGER_MAX};
use super::tokens::Token;

/// The keywords that may be next to a sign or an asterisk.
const KEYWORDS: &str = "select distinct all from where and or not between when then else by on \
    having in is limit offset like as values";

/// Functions whose results are small integers, or text.
const COUNTING: &str = "count length instr rank dense_rank row_number ntile typeof sign";

/// Functions that compute in floating point.
const ROUNDING: &str = "avg total round mod pow power";

const DATE_FUNCTIONS: &str = "date datetime time julianday unixepoch strftime timediff";

/// Functions that can return a date without a time.
const DAY_FUNCTIONS: &str = "date strftime substr substring";

/// Functions whose results are text, and those whose results are numbers. Unlike a column, such a
/// result does not convert the value that it is compared with.
const TEXT_FUNCTIONS: &str = "date datetime time strftime substr substring lower upper trim";
const NUMBER_FUNCTIONS: &str = "count sum avg total length round abs floor ceil unixepoch";

/// Types of other databases, to which SQLite gives numeric affinity.
const TIME_TYPES: &str = "date datetime time timestamp timestamptz";

/// The keywords that begin a part of a subquery or a CASE that is not its result, and those that
/// end one.
const CONDITIONS: &str = "from where having group order limit when";
const RESULTS: &str = "select then else";

/// The largest Unix time that a date function is assumed to return: the year 2096.
const SECONDS_MAX: f64 = 4e9;

/// Maximum nesting of parentheses that is analyzed, which bounds the recursion.
const DEPTH_MAX: usize = 100;

/// What is known about the values of an expression.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Estimate {
    /// The largest magnitude of an integer.
    pub largest: f64,
    pub is_decimal: bool,
    pub is_float: bool,
    pub is_date: bool,
    pub is_timestamp: bool,
    /// True for a literal such as 0.1, which is inexact.
    pub is_fraction: bool,
}

/// Returns the warnings for a statement that has read `rows` rows. `columns` has the columns that
/// it names, in lower case.
pub fn warnings(
    tokens: &[Token<'_>],
    columns: &BTreeMap<String, Estimate>,
    rows: u64,
) -> BTreeSet<String> {
    let any = columns.values().copied().fold(Estimate::default(), Estimate::or);
    let aliases = tokens.windows(2).filter(|it| it[0].is("as")).filter_map(|it| it[1].name());
    let mut analysis = Analysis {
        columns,
        aliases: aliases.map(str::to_ascii_lowercase).collect(),
        rows: rows.max(1) as f64,
        has_decimals: any.is_decimal,
        unknown: Estimate { is_decimal: any.is_decimal, ..Estimate::default() },
        peak: any.largest,
        warnings: BTreeSet::new(),
    };
    analysis.group(&mut &*tokens, 0);
    analysis.unknown.largest = analysis.peak;
    analysis.group(&mut &*tokens, 0);
    if any.is_timestamp && (0..tokens.len()).any(|at| is_compared_as_text(tokens, at)) {
        analysis.warnings.insert(
            "computed times are text such as '2030-01-31 08:00:00'; pass a time in another format \
             to datetime() before comparing"
                .into(),
        );
    }
    if any.is_decimal && tokens.iter().any(is_long_constant) {
        analysis.warnings.insert(format!(
            "a constant with more than {FLOAT_DIGITS} digits was rounded; {EXACT_ALTERNATIVE}"
        ));
    }
    let casts_to_time = |it: &[Token<'_>]| {
        it[0].is("as")
            && it[1].is(TIME_TYPES)
            && (it[2] == Token::Symbol(")") || it[2].is("with without"))
    };
    if tokens.windows(3).any(casts_to_time) {
        let warning = "a cast to a date or time keeps only the year; use date() or datetime()";
        analysis.warnings.insert(warning.into());
    }
    let casts_to_numeric = |it: &[Token<'_>]| {
        it[0].is("as") && it[1].is("numeric decimal") && matches!(it[2], Token::Symbol("(" | ")"))
    };
    if tokens.windows(3).any(casts_to_numeric) {
        let warning = "a cast as numeric neither rounds nor prevents integer division; use \
                       round(), or cast as real";
        analysis.warnings.insert(warning.into());
    }
    if (0..tokens.len()).any(|at| has_wrong_kind(tokens, at)) {
        let warning = "the result of a function is compared with a value of the wrong kind; any \
                       text, such as a result of strftime(), is greater than any number";
        analysis.warnings.insert(warning.into());
    }
    analysis.warnings
}

impl Estimate {
    /// Returns the estimate for a value of either expression.
    #[must_use]
    pub fn or(self, other: Estimate) -> Estimate {
        Estimate {
            largest: self.largest.max(other.largest),
            is_decimal: self.is_decimal || other.is_decimal,
            is_float: self.is_float || other.is_float,
            is_date: self.is_date || other.is_date,
            is_timestamp: self.is_timestamp || other.is_timestamp,
            is_fraction: self.is_fraction || other.is_fraction,
        }
    }
}

struct Analysis<'a> {
    columns: &'a BTreeMap<String, Estimate>,
    aliases: BTreeSet<String>,
    rows: f64,
    has_decimals: bool,
    unknown: Estimate,
    /// The largest magnitude of any expression so far.
    peak: f64,
    warnings: BTreeSet<String>,
}

impl Analysis<'_> {
    /// Takes the tokens up to a closing parenthesis or END.
    fn group(&mut self, tokens: &mut &[Token<'_>], depth: usize) -> Estimate {
        let mut all = Estimate::default();
        let mut is_result = true;
        while let Some(token) = tokens.first() {
            is_result = (is_result || token.is(RESULTS)) && !token.is(CONDITIONS);
            if depth > 0 && (*token == Token::Symbol(")") || token.is("end")) {
                tokens.split_off_first();
                break;
            }
            if token.is("as from join") && tokens.get(1).is_some_and(|it| it.name().is_some()) {
                *tokens = &tokens[2..];
            } else if let Some(estimate) = self.sum(tokens, depth) {
                self.peak = self.peak.max(estimate.largest);
                all = if is_result { all.or(estimate) } else { all };
            } else {
                tokens.split_off_first();
            }
        }
        all
    }

    /// Takes operands that arithmetic operators connect.
    fn sum(&mut self, tokens: &mut &[Token<'_>], depth: usize) -> Option<Estimate> {
        let mut all = self.operand(tokens, depth)?;
        let mut operands = all;
        let mut earlier_terms = 0.0;
        let mut term = all.largest;
        while let [Token::Symbol(operator @ ("+" | "-" | "*" | "/" | "%")), rest @ ..] = *tokens {
            *tokens = rest;
            while let [Token::Symbol("+" | "-"), rest @ ..] = *tokens {
                *tokens = rest;
            }
            let Some(next) = self.operand(tokens, depth) else { break };
            match *operator {
                "*" => term *= next.largest,
                "+" | "-" => earlier_terms += std::mem::replace(&mut term, next.largest),
                _ => {}
            }
            operands = operands.or(next);
            all = Estimate { largest: earlier_terms + term, ..all.or(next) };
            let is_decimal_constant = self.has_decimals && all.is_fraction;
            let is_rounded = if all.is_float {
                operands.largest > FLOAT_INTEGER_MAX
            } else {
                all.largest >= i64::MAX as f64
            };
            self.check(all.is_decimal || is_decimal_constant, is_rounded);
            if all.is_date {
                let warning = "arithmetic on dates uses only their years; use julianday()";
                self.warnings.insert(warning.into());
            }
            if all.is_timestamp {
                let warning = "arithmetic on timestamps uses only their years; use unixepoch()";
                self.warnings.insert(warning.into());
            }
        }
        Some(all)
    }

    fn operand(&mut self, tokens: &mut &[Token<'_>], depth: usize) -> Option<Estimate> {
        while let [Token::Word(_) | Token::Quoted(_), Token::Symbol("."), rest @ ..] = *tokens {
            *tokens = rest;
        }
        let (&token, rest) = tokens.split_first().filter(|_| depth < DEPTH_MAX)?;
        let estimate = match (token, rest) {
            _ if token.is(KEYWORDS) || token.is("end") => return None,
            _ if token == Token::Symbol("(") || token.is("case") => {
                *tokens = rest;
                return Some(self.group(tokens, depth + 1));
            }
            (Token::Word(_), [Token::Symbol("("), rest @ ..]) => {
                *tokens = rest;
                return Some(self.call(token, tokens, depth + 1));
            }
            (Token::Number(text), _) => match text.replace('_', "").parse::<u128>() {
                Ok(number) => Estimate { largest: number as f64, ..Estimate::default() },
                Err(_) => {
                    let is_fraction = text.parse().is_ok_and(|it: f64| it.fract() != 0.0);
                    Estimate { is_float: true, is_fraction, ..Estimate::default() }
                }
            },
            (Token::Text(_), _) => Estimate::default(),
            _ => {
                let name = token.name()?.to_ascii_lowercase();
                match self.columns.get(&name) {
                    Some(column) if self.aliases.contains(&name) => column.or(self.unknown),
                    column => column.copied().unwrap_or(self.unknown),
                }
            }
        };
        *tokens = rest;
        Some(estimate)
    }

    /// Takes the arguments of a function, and its window.
    fn call(&mut self, function: Token<'_>, tokens: &mut &[Token<'_>], depth: usize) -> Estimate {
        let arguments = self.group(tokens, depth);
        while let [clause, next, rest @ ..] = *tokens
            && clause.is("filter over")
        {
            *tokens = rest;
            if *next == Token::Symbol("(") {
                self.group(tokens, depth);
            }
        }
        if function.is(COUNTING) {
            Estimate { largest: self.rows, ..Estimate::default() }
        } else if function.is(DATE_FUNCTIONS) {
            Estimate { largest: SECONDS_MAX, ..Estimate::default() }
        } else if function.is(ROUNDING) {
            let largest = arguments.largest * if function.is("total") { self.rows } else { 1.0 };
            self.check(arguments.is_decimal, largest > FLOAT_INTEGER_MAX);
            Estimate { is_float: true, ..arguments }
        } else if function.is("sum") {
            Estimate { largest: arguments.largest * self.rows, ..arguments }
        } else {
            arguments
        }
    }

    fn check(&mut self, has_decimal: bool, has_large_integer: bool) {
        let problem = if has_decimal {
            "arithmetic on decimals other than sum() uses floating point, and may be inexact"
        } else if has_large_integer {
            "arithmetic on these large integers may have used floating point"
        } else {
            return;
        };
        self.warnings.insert(format!("{problem}; {EXACT_ALTERNATIVE}"));
    }
}

/// Returns true for a number that SQLite reads as a float, which cannot keep all of its digits.
fn is_long_constant(token: &Token<'_>) -> bool {
    let Token::Number(text) = *token else { return false };
    let digits = text.split(['e', 'E', 'x', 'X']).next().unwrap_or(text).replace(['.', '_'], "");
    text.parse::<i64>().is_err() && digits.trim_matches('0').len() > FLOAT_DIGITS as usize
}

/// Returns true if a token is a time that is compared with a computed one, which lacks the
/// collation of a column, and if their different formats can change the result.
fn is_compared_as_text(tokens: &[Token<'_>], at: usize) -> bool {
    let time = match tokens[at..] {
        [Token::Text(text), ..] => {
            let Some((date, time)) = text.split_at_checked(10) else { return false };
            if !date.split('-').map(str::len).eq([4, 2, 2]) || date.contains(char::is_alphabetic) {
                return false;
            }
            time
        }
        [function, Token::Symbol("("), ..] if function.is("date") => "",
        _ => return false,
    };
    let Some((left, is_prefix_safe)) = compared(&tokens[..at]) else { return false };
    let Some(expression) = computation(tokens, left) else { return false };
    let is_day = expression.iter().any(|it| it.is(DAY_FUNCTIONS));
    time.contains(['T', 'Z', '+', '-'])
        || (expression[0].is("date") && !time.is_empty())
        || (time.len() < " 00:00:00".len() && !is_prefix_safe && !is_day)
}

/// Returns true if a token is a number that is compared with computed text, or the reverse.
fn has_wrong_kind(tokens: &[Token<'_>], at: usize) -> bool {
    let functions = match tokens[at] {
        Token::Number(_) => TEXT_FUNCTIONS,
        Token::Text(_) => NUMBER_FUNCTIONS,
        _ => return false,
    };
    let is_operator = |token: Option<&Token<'_>>| {
        matches!(token, Some(Token::Symbol("+" | "-" | "*" | "/" | "%" | "|")))
    };
    let Some((left, _)) = compared(&tokens[..at]) else { return false };
    let Some(call) = computation(tokens, left) else { return false };
    // An operator next to either side converts it.
    let mut preceding = tokens.windows(call.len() + 1).filter(|it| it[1..] == *call);
    call[0].is(functions)
        && !is_operator(tokens.get(at + 1))
        && !preceding.any(|it| is_operator(it.first()))
}

/// Returns what precedes the comparison operator at the end of `before`, and true for `<` and `>=`.
/// For those, it is harmless that a date sorts before the same instant with a time.
fn compared<'t, 'a>(before: &'t [Token<'a>]) -> Option<(&'t [Token<'a>], bool)> {
    Some(match before {
        [left @ .., between, _, and] if between.is("between") && and.is("and") => (left, false),
        [left @ .., between] if between.is("between") => (left, true),
        [left @ .., word, Token::Symbol("(")] if word.is("in") => (left, false),
        [left @ .., Token::Symbol(">"), Token::Symbol("=")] | [left @ .., Token::Symbol("<")] => {
            (left, true)
        }
        [left @ .., Token::Symbol("<" | "!" | "="), Token::Symbol("=" | ">")]
        | [left @ .., Token::Symbol("=" | ">")] => (left, false),
        _ => return None,
    })
}

/// Returns the call or subquery at the end of `left`, or the one that an alias there names.
fn computation<'t, 'a>(all: &'t [Token<'a>], mut left: &'t [Token<'a>]) -> Option<&'t [Token<'a>]> {
    if let Some(alias) = left.last()?.name() {
        let defines = |end: &usize| {
            let name = all[*end..].iter().find(|it| !it.is("as")).and_then(|it| it.name());
            all[end - 1] == Token::Symbol(")")
                && name.is_some_and(|it| it.eq_ignore_ascii_case(alias))
        };
        left = &all[..(1..all.len()).find(defines)?];
    }
    let mut depth = 0;
    let open = left.iter().rposition(|token| {
        depth += i32::from(*token == Token::Symbol(")")) - i32::from(*token == Token::Symbol("("));
        depth == 0
    })?;
    (open + 1 < left.len()).then(|| &left[open.saturating_sub(1)..])
}

#[cfg(test)]
mod tests {
    use super::super::tokens::tokens;
    use super::*;

    fn first_words(sql: &str) -> String {
        let column = Estimate::default();
        let columns = [
            ("price", Estimate { is_decimal: true, ..column }),
            ("units", Estimate { largest: 1e3, ..column }),
            ("ms", Estimate { largest: 2e12, ..column }),
            ("due", Estimate { is_date: true, ..column }),
            ("at", Estimate { is_timestamp: true, ..column }),
        ];
        let named =
            columns.into_iter().filter(|(name, _)| tokens(sql).iter().any(|it| it.is(name)));
        let columns = named.map(|(name, estimate)| (name.into(), estimate)).collect();
        let found = warnings(&tokens(sql), &columns, 1_000).into_iter();
        found.flat_map(|it| Some(it.split(' ').nth(2)?.to_string())).collect()
    }

    #[test]
    fn exact_statements_have_no_warning() {
        for sql in [
            "select *, t.*, -price, count(*) from t where price between -1.5 and 2 order by 1",
            "select sum(price), sum(units * 2), 100.0 * count(*) / 3 from t where units % 2 = 0",
            "select 100 * sum(case when price > 1 then 1 else 0 end) / count(*) from t",
            "select (select count(*) from t where price > 1 and at > '2030-01-31T08:00:00Z') + 1",
            "select max(due) <= '2030-01-31' from t where price < 1e20",
            "select sum(units * units), max(ms) - min(ms) from t where ms > 1700000000000",
            "select date(at) d from t group by d having d = '2030-01-31' or max(at) < '2030-01-31'",
            "select at from t where at > datetime('2030-01-31T08:00:00Z') and at < '2031-01-01'",
            "select 1 from t where strftime('%Y', at) = '2030' and at <= date('2030-01-31')",
            "select strftime('%s', at) - strftime('%s', 'now') > 60, count(*) in (1, 2) from t",
            "select cast(strftime('%Y', at) as int) = 2030, date(at) = date('now') from t",
        ] {
            assert_eq!(first_words(sql), "", "{sql}");
        }
    }

    #[test]
    fn inexact_statements_have_a_warning() {
        for (sql, expected) in [
            ("select sum(t.price * units) from t", "decimals"),
            ("select 1 from t where price <= 0.06 + 0.01", "decimals"),
            ("select avg(price) from t", "decimals"),
            ("select units * 2 from (select price as units, units as u from t)", "decimals"),
            ("select sum(price) over (order by units) - 1 from t", "decimals"),
            ("select case when units > 1 then price end / 2 from t", "decimals"),
            ("select ms * ms / ms from t", "these"),
            ("select x * 10000 from (select ms * units x from t)", "these"),
            ("select 9223372036854775807 + 1", "these"),
            ("select max(at) > '2030-01-31T08:00:00Z' from t", "are"),
            ("select max(at) <= '2030-01-31' from t", "are"),
            ("select max(at) m from t having m between '2030-01-01' and '2030-01-31'", "are"),
            ("select min(at) <= date('2030-01-31') from t", "are"),
            ("select date(at) >= '2030-01-31 00:00:00' from t", "are"),
            ("select 1 from t where strftime('%Y', at) = 2030", "of"),
            ("select strftime('%m', at) as m from t where m in (1, 2)", "of"),
            ("select 1 from t having sum(price) > '40'", "of"),
            ("select cast(count(at) as decimal(10, 2)) / count(*) from t", "as"),
            ("select mod(price, 2) from t", "decimals"),
            ("select cast(at as date) from t", "to"),
            ("select max(at) - min(at) from t", "timestamps"),
            ("select due + 1 from t", "dates"),
            ("select 1 from t where price = 0.10000000000000000001", "with"),
            ("select 1 from t where price = units * 0.1", "decimals"),
        ] {
            assert_eq!(first_words(sql), expected, "{sql}");
        }
    }
}

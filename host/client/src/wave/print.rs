//! Printing a value as WAVE.

use aspen_core::val::Val;

/// Formats a value as WAVE. Bytes that form text without control characters are quoted.
pub fn print(val: &Val) -> String {
    match val {
        Val::Bool(truth) => truth.to_string(),
        Val::S8(number) => number.to_string(),
        Val::U8(number) => number.to_string(),
        Val::S16(number) => number.to_string(),
        Val::U16(number) => number.to_string(),
        Val::S32(number) => number.to_string(),
        Val::U32(number) => number.to_string(),
        Val::S64(number) => number.to_string(),
        Val::U64(number) => number.to_string(),
        Val::F32(bits) => f32::from_bits(*bits).to_string().to_lowercase(),
        Val::F64(bits) => f64::from_bits(*bits).to_string().to_lowercase(),
        Val::Char(letter) => quoted('\'', &letter.to_string()),
        Val::String(text) => quoted('"', text),
        Val::Bytes(bytes) => match std::str::from_utf8(bytes) {
            Ok(text) if !text.contains(is_no_text) => quoted('"', text),
            _ => in_marks("[", bytes.iter().map(u8::to_string), "]"),
        },
        Val::List(vals) => in_marks("[", vals.iter().map(print), "]"),
        Val::Tuple(vals) => in_marks("(", vals.iter().map(print), ")"),
        Val::Record(fields) if fields.is_empty() => "{:}".into(),
        Val::Record(fields) => {
            let fields = fields.iter().map(|(name, val)| format!("{name}: {}", print(val)));
            in_marks("{", fields, "}")
        }
        Val::Variant(case, val) => case_of(&label(case), val),
        Val::Enum(case) => label(case),
        Val::Option(None) => "none".into(),
        Val::Option(val) => case_of("some", val),
        Val::Result(Ok(val)) => case_of("ok", val),
        Val::Result(Err(val)) => case_of("err", val),
        Val::Flags(flags) => in_marks("{", flags.iter().cloned(), "}"),
    }
}

fn in_marks(open: &str, parts: impl Iterator<Item = String>, close: &str) -> String {
    format!("{open}{}{close}", parts.collect::<Vec<_>>().join(", "))
}

fn case_of(case: &str, val: &Option<Box<Val>>) -> String {
    val.as_ref().map_or(case.into(), |val| format!("{case}({})", print(val)))
}

/// Returns a case name, prefixed with `%` if it is a WAVE keyword.
fn label(case: &str) -> String {
    match case {
        "true" | "false" | "some" | "none" | "ok" | "err" | "inf" | "nan" => format!("%{case}"),
        case => case.into(),
    }
}

fn is_no_text(letter: char) -> bool {
    letter.is_control() && !matches!(letter, '\n' | '\r' | '\t')
}

fn quoted(quote: char, text: &str) -> String {
    let mut out = String::from(quote);
    for letter in text.chars() {
        match letter {
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            letter if letter == quote || letter == '\\' => out.extend(['\\', letter]),
            letter if letter.is_control() => out += &letter.escape_unicode().to_string(),
            letter => out.push(letter),
        }
    }
    out.push(quote);
    out
}

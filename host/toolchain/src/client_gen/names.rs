//! Converts WIT names to Rust: `from-balance` to `from_balance`, `order-state` to `OrderState`.
//!
//! Guarantees valid Rust names that do not collide in a generated module. Reserved names get a
//! trailing `_`, as in `wit-bindgen`.

/// Reserved field names: Rust's keywords, including those of later editions.
pub(crate) const KEYWORDS: &[&str] = &[
    "abstract", "as", "async", "await", "become", "box", "break", "const", "continue", "crate",
    "do", "dyn", "else", "enum", "extern", "false", "final", "fn", "for", "gen", "if", "impl",
    "in", "let", "loop", "macro", "match", "mod", "move", "mut", "override", "priv", "pub", "ref",
    "return", "self", "static", "struct", "super", "trait", "true", "try", "type", "typeof",
    "unsafe", "unsized", "use", "virtual", "where", "while", "yield",
];

/// Additional reserved parameter names: the local variable that every generated method declares.
pub(super) const PARAMS: &[&str] = &["call"];

/// Additional reserved method names: the methods that every client has.
pub(super) const METHODS: &[&str] = &["new", "named", "check"];

/// Reserved type names: the types that a generated module uses unqualified.
const TYPES: &[&str] = &["Option", "Result", "Self", "String", "Vec"];

/// Converts a WIT name to a field, parameter or method name, avoiding the names in `reserved`.
pub(super) fn snake(wit: &str, reserved: &[&str]) -> String {
    let mut name = words(wit).map(|word| word.to_ascii_lowercase()).collect::<Vec<_>>().join("_");
    if KEYWORDS.contains(&name.as_str()) || reserved.contains(&name.as_str()) {
        name.push('_');
    }
    name
}

/// Converts a WIT name to the Rust name of a type or enum variant.
pub(crate) fn camel(wit: &str) -> String {
    let capital = |word: &str| {
        let (first, rest) = word.split_at(1);
        first.to_ascii_uppercase() + &rest.to_ascii_lowercase()
    };
    let mut name: String = words(wit).map(capital).collect();
    if TYPES.contains(&name.as_str()) {
        name.push('_');
    }
    name
}

/// Converts a name from a table schema, which may be any string, to a WIT name: `unitPrice` becomes
/// `unit-price`, and `3d` becomes `x3d`.
pub(crate) fn identifier(name: &str) -> String {
    let mut separated = String::new();
    let mut previous = ' ';
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !previous.is_ascii_uppercase() {
            separated.push('-');
        }
        separated.push(letter.to_ascii_lowercase());
        previous = letter;
    }
    let name = words(&separated).collect::<Vec<_>>().join("-");
    if name.starts_with(|first: char| first.is_ascii_alphabetic()) {
        name
    } else {
        format!("x{name}")
    }
}

/// Returns a string literal for Python or TypeScript.
pub(crate) fn quoted(text: &str, quote: char) -> String {
    let escape = |it: char| match it {
        _ if it == quote || it == '\\' => format!("\\{it}"),
        _ if it.is_control() => format!("\\u{:04x}", u32::from(it)),
        _ => it.into(),
    };
    format!("{quote}{}{quote}", text.chars().map(escape).collect::<String>())
}

/// Splits a name into words. Also handles aliases, which may contain '.', '_' and '/'.
fn words(wit: &str) -> impl Iterator<Item = &str> {
    wit.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wit_names_convert_to_rust_names() {
        let check = |wit: &str, as_snake: &str, as_camel: &str| {
            assert_eq!((&*snake(wit, METHODS), &*camel(wit)), (as_snake, as_camel));
        };
        check("balance", "balance", "Balance");
        check("from-balance", "from_balance", "FromBalance");
        check("get-URL", "get_url", "GetUrl");
        check("type", "type_", "Type");
        check("self", "self_", "Self_");
        check("new", "new_", "New");
        check("result", "result", "Result_");
        check("a-1", "a_1", "A1");
        check("team/bank_v1.2", "team_bank_v1_2", "TeamBankV12");
    }
}

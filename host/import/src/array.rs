//! PostgreSQL's array literals (section 8.15.6 of its manual), for SQL and the gateway.
//!
//! Unlike `cell.rs`, this accepts no other tool's spelling.

/// Splits an array of one dimension, such as `{a,"b c",NULL}`, into its elements. A null
/// element is `None`. Returns `None` if the text is malformed. Stops after `limit` elements.
pub fn split_array(text: &str, limit: usize) -> Option<Vec<Option<String>>> {
    let mut rest = text.strip_prefix('{')?.strip_suffix('}')?.trim_ascii();
    let mut items = vec![];
    while !rest.is_empty() || !items.is_empty() {
        if let Some(quoted) = rest.strip_prefix('"') {
            let mut item = String::new();
            let mut letters = quoted.chars();
            loop {
                match letters.next()? {
                    '"' => break,
                    '\\' => item.push(letters.next()?),
                    letter => item.push(letter),
                }
            }
            items.push(Some(item));
            rest = letters.as_str().trim_ascii_start();
        } else {
            let (item, after) = rest.split_at(rest.find(',').unwrap_or(rest.len()));
            let item = item.trim_ascii_end();
            if item.is_empty() || item.contains(['{', '}', '"', '\\']) {
                return None;
            }
            items.push((!item.eq_ignore_ascii_case("null")).then(|| item.into()));
            rest = after;
        }
        if rest.is_empty() || items.len() == limit {
            break;
        }
        rest = rest.strip_prefix(',')?.trim_ascii_start();
    }
    Some(items)
}

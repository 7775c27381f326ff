//! Parsing helpers for script lines.

/// Splits a line into its first word and the remainder.
pub fn first_word(line: &str) -> (&str, &str) {
    let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
    (word, rest.trim())
}

/// Expands `N STATEMENT` into N copies of the statement.
pub fn repeated(text: &str) -> String {
    let (count, statement) = first_word(text);
    let count: u64 = number(count, "times N STATEMENT");
    let one = |n: u64| format!("{}\n", filled(statement).replace("%n", &n.to_string()));
    (0..count).map(one).collect()
}

/// Expands every `%bytes:N` in a statement.
pub fn filled(statement: &str) -> String {
    let word = |word: &str| match word.strip_prefix("%bytes:").and_then(|n| n.parse().ok()) {
        Some(count) => "x".repeat(count),
        None => word.to_string(),
    };
    statement.split(' ').map(word).collect::<Vec<_>>().join(" ")
}

/// Parses a number, showing `usage` on failure.
pub fn number<N: std::str::FromStr>(word: &str, usage: &str) -> N {
    word.parse().unwrap_or_else(|_| panic!("{word:?} is no number: {usage}"))
}

/// Parses a number with a letter prefix, such as the 3 in `s3`.
pub fn numbered<N: std::str::FromStr>(word: &str, letter: char, usage: &str) -> N {
    let digits = word.strip_prefix(letter);
    number(digits.unwrap_or_else(|| panic!("{word:?} has no {letter}: {usage}")), usage)
}

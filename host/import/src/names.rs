//! Derives the names of tables and fields from PostgreSQL's, which may be any text.
//!
//! Guarantees that the result depends only on the names, so that an import finds the tables and
//! fields that `aspen new --from-dump` has declared.

use std::collections::BTreeSet;

use aspen_tables::limits::IDENTIFIER_BYTES_MAX;
use data_encoding::HEXLOWER;
use heck::ToSnakeCase;
use sha2::{Digest, Sha256};

/// The words that cannot name a field in Rust, even as raw identifiers, or in a Python dataclass.
const RESERVED: [&str; 4] = ["self", "super", "crate", "mro"];

/// Returns a name in snake case, without the characters that identifiers cannot have.
pub fn identifier(name: &str) -> String {
    let mut name = name.replace(|letter: char| !letter.is_ascii(), " ").to_snake_case();
    if !name.starts_with(|first: char| first.is_ascii_alphabetic()) {
        name.insert(0, 'x');
    }
    if RESERVED.contains(&&*name) {
        name.push('_');
    }
    name.truncate(IDENTIFIER_BYTES_MAX);
    name
}

/// Returns a different identifier for each name. A name that needs no change keeps it, if it is the
/// first of its kind.
pub fn identifiers(names: &[String]) -> Vec<String> {
    let mut taken = BTreeSet::new();
    let mut result = vec![String::new(); names.len()];
    for (name, slot) in names.iter().zip(&mut result) {
        if identifier(name) == *name && taken.insert(name.clone()) {
            slot.clone_from(name);
        }
    }
    for (name, slot) in names.iter().zip(&mut result) {
        if slot.is_empty() {
            *slot = unused(&identifier(name), |candidate| taken.contains(candidate));
            taken.insert(slot.clone());
        }
    }
    result
}

/// Appends a hash of `source` to an identifier that several tables would have.
pub fn with_hash(identifier: &str, source: &str) -> String {
    let hash = HEXLOWER.encode(&Sha256::digest(source)[..3]);
    let kept = identifier.len().min(IDENTIFIER_BYTES_MAX - hash.len() - 1);
    format!("{}_{hash}", &identifier[..kept])
}

/// Returns `name`, or else the first of `name_2`, `name_3` and so on that is not taken.
pub fn unused(name: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let mut candidate = name.to_string();
    let mut number = 1;
    while is_taken(&candidate) {
        number += 1;
        let suffix = format!("_{number}");
        let kept = name.len().min(IDENTIFIER_BYTES_MAX - suffix.len());
        candidate = format!("{}{suffix}", &name[..kept]);
    }
    candidate
}

/// Returns the name of the field that numbers the rows of a table without a usable primary key.
pub fn generated_key(fields: &[String]) -> String {
    unused("row_id", |candidate| fields.iter().any(|field| field == candidate))
}

#[cfg(test)]
mod tests {
    use aspen_tables::schema::check_name;

    use super::*;

    #[test]
    fn any_names_become_distinct_identifiers() {
        let long = "a".repeat(63);
        let names = ["Unit Price", "unit_price", "CustomerID", "3d", "名前", "住所", "self"];
        let names = Vec::from_iter(names.into_iter().chain([&*long, &*long]).map(String::from));
        let found = identifiers(&names);
        let expected = ["unit_price_2", "unit_price", "customer_id", "x3d", "x", "x_2", "self_"];
        assert_eq!(found[..7], expected);
        assert_eq!(BTreeSet::from_iter(&found).len(), names.len());
        assert!(found.iter().all(|name| check_name(name).is_ok()), "{found:?}");
    }
}

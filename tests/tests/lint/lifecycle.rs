//! Enforces that the lifecycle test accounts for every command and every kind of state.

use std::collections::BTreeSet;
use std::fs;

use aspen_tests::lifecycle::{Covered, INVENTORY, Listed};
use syn::Item;

use crate::lint::sources::{assert_none, root};
use crate::lint::syntax::parsed;

/// Returns the variants of the enum, or the fields of the struct, that `listed` names.
fn members(listed: &Listed, text: &str) -> BTreeSet<String> {
    for item in parsed(listed.file, text).items {
        match item {
            Item::Enum(item) if item.ident == listed.name => {
                return item.variants.iter().map(|variant| variant.ident.to_string()).collect();
            }
            Item::Struct(item) if item.ident == listed.name => {
                let names = item.fields.iter().filter_map(|field| field.ident.as_ref());
                return names.map(ToString::to_string).collect();
            }
            _ => {}
        }
    }
    panic!("{} does not define {}", listed.file, listed.name)
}

fn check_listed(listed: &Listed, text: &str) -> Vec<String> {
    let Listed { file, name, .. } = listed;
    let actual = members(listed, text);
    let known = listed.members.iter().flat_map(|(names, _)| names.split(' '));
    let known: BTreeSet<String> = known.map(String::from).collect();

    let mut problems = vec![];
    for member in actual.difference(&known) {
        problems.push(format!(
            "{file}: add {name}::{member} to the lifecycle test (docs/internals/lifecycle.md)"
        ));
    }
    for member in known.difference(&actual) {
        problems.push(format!("{file}: remove {name}::{member} from the lifecycle inventory"));
    }
    problems
}

#[test]
fn lifecycle_test_lists_every_command_and_kind_of_state() {
    let mut problems = vec![];
    for listed in INVENTORY {
        let text = fs::read_to_string(root().join(listed.file)).unwrap();
        problems.extend(check_listed(listed, &text));
    }
    assert_none(problems);
}

#[test]
fn new_and_removed_members_are_reported() {
    let listed = Listed { file: "a.rs", name: "A", members: &[("b c", Covered::Exempt(""))] };
    assert!(check_listed(&listed, "enum A { b, c(u8) }").is_empty());
    assert_eq!(
        check_listed(&listed, "struct A { c: u8, d: u8 }"),
        [
            "a.rs: add A::d to the lifecycle test (docs/internals/lifecycle.md)",
            "a.rs: remove A::b from the lifecycle inventory"
        ]
    );
}

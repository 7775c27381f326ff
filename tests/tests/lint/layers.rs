//! Layering: a crate's top-level modules are ordered, and each may import only lower ones.
//!
//! The header of `lib.rs` states the order, lowest layer first:
//!
//! ```text
//! //! Modules in dependency order; each may import only earlier ones:
//! //! - `limits`, `error`: one line that says what they are
//! //! - `log`: the Raft log in redb
//! ```
//!
//! The list is required in the SDK and every `host` crate, and is checked in any other crate that
//! has one. `lib.rs` itself is above every layer. Test-only code is exempt.

use std::collections::BTreeMap;

use crate::lint::modules::{Import, ModuleTree};
use crate::lint::sources::{CrateSources, assert_none, crates};

/// The header line that precedes the list of layers.
const TITLE: &str = "//! Modules in dependency order; each may import only earlier ones:";

/// Returns the layers listed in a `lib.rs` header, lowest first, or `None` if there is no list.
fn listed(lib: &str) -> Option<Vec<String>> {
    let mut lines = lib.lines().skip_while(|line| *line != TITLE);
    lines.next()?;
    let mut layers = vec![];
    for line in lines {
        match line.strip_prefix("//! - ") {
            Some(entry) => {
                let names = entry.split(':').next().unwrap_or_default();
                // Splitting "`a`, `b`" on backticks yields a name at every other position.
                layers.extend(names.split('`').skip(1).step_by(2).map(str::to_string));
            }
            // A continuation of the previous entry.
            None if line.starts_with("//!   ") => {}
            None => break,
        }
    }
    Some(layers)
}

fn must_have_layers(directory: &str) -> bool {
    matches!(directory, "guest-sdk" | "guest-sdk/tables")
        || directory.strip_prefix("host/").is_some_and(|name| !name.contains('/'))
}

fn check(sources: &CrateSources) -> Vec<String> {
    let lib = sources.path("lib.rs");
    let Some(text) = sources.files.get("lib.rs") else {
        let is_wrong = must_have_layers(&sources.directory);
        return is_wrong.then(|| format!("{lib}: the crate has no library")).into_iter().collect();
    };
    let Some(layers) = listed(text) else {
        let is_wrong = must_have_layers(&sources.directory);
        return is_wrong.then(|| format!("{lib}: no line {TITLE:?}")).into_iter().collect();
    };
    let tree = ModuleTree::read(sources, "lib.rs");
    let mut findings = check_list(&lib, &layers, &tree);
    let upward = tree.imports().into_iter().filter_map(|it| check_import(sources, &layers, &it));
    findings.extend(upward);
    findings
}

/// The list must name every top-level module once, in the order of the `mod` lines.
fn check_list(lib: &str, layers: &[String], tree: &ModuleTree) -> Vec<String> {
    let mut findings = vec![];
    let mut places = BTreeMap::new();
    for (place, layer) in layers.iter().enumerate() {
        if places.insert(layer, place).is_some() {
            findings.push(format!("{lib}: layer {layer} is listed twice"));
        }
    }
    let modules = &tree.modules[&vec![]].children;
    for layer in layers {
        if !modules.iter().any(|(name, _)| name == layer) {
            findings.push(format!("{lib}: layer {layer} is listed and is no module"));
        }
    }
    let mut highest = None;
    for (name, line) in modules {
        let place = places.get(name);
        match place {
            None => {
                findings.push(format!("{lib}:{line}: module {name} is in no layer of the list"))
            }
            Some(_) if place < highest => {
                findings.push(format!(
                    "{lib}:{line}: mod {name} stands in another order than the list"
                ));
            }
            Some(_) => highest = place,
        }
    }
    findings
}

/// Reports an import from a higher layer.
fn check_import(sources: &CrateSources, layers: &[String], import: &Import) -> Option<String> {
    let place = |layer: &String| layers.iter().position(|it| it == layer);
    let (from, to) = &import.layers;
    let from = from.as_ref()?;
    let at = format!("{}:{}: {}", sources.path(&import.from), import.line, import.text);
    match to {
        None => Some(format!("{at} goes up from layer {from} to lib.rs")),
        Some(to) if place(from)? < place(to)? => {
            Some(format!("{at} goes up from layer {from} to layer {to}"))
        }
        Some(_) => None,
    }
}

#[test]
fn imports_point_to_lower_layers() {
    assert_none(crates().iter().flat_map(check).collect());
}

/// Returns the findings for a three-file crate whose `lib.rs` has the given layer list and module
/// declarations.
#[cfg(test)]
fn found(list: &str, modules: &str, log: &str, apply: &str) -> Vec<String> {
    let lib = format!("//! An example.\n//!\n{TITLE}\n{list}\n//! The end.\n\n{modules}\n");
    check(&CrateSources::of(&[("lib.rs", &lib), ("log.rs", log), ("apply.rs", apply)]))
}

#[cfg(test)]
const LIST: &str = "//! - `log`: the log,\n//!   in redb: one file\n//! - `apply`: uses `log`";

#[cfg(test)]
const MODULES: &str = "mod log;\nmod apply;\npub use apply::X;";

#[test]
fn upward_import_is_found() {
    let none: [&str; 0] = [];
    assert_eq!(found(LIST, MODULES, "pub struct Y;", "use crate::log::Y;\npub struct X;"), none);
    for import in ["crate::apply::X", "crate::X", "super::apply::X", "crate::apply"] {
        let expected =
            format!("host/example/src/log.rs:2: {import} goes up from layer log to layer apply");
        let log = format!("pub struct Y;\nuse {import};");
        assert_eq!(found(LIST, MODULES, &log, "pub struct X;"), [expected]);
    }
    let log = "fn a() { b!(crate::apply::X) }";
    assert_eq!(found(LIST, MODULES, log, "pub struct X;").len(), 1);
    let log = "#[cfg(madsim)]\nfn a() { crate::apply::X::b() }";
    assert_eq!(found(LIST, MODULES, log, "pub struct X;").len(), 1);
    let log = "#[cfg(test)]\nmod tests { use crate::apply::X; }";
    assert_eq!(found(LIST, MODULES, log, "pub struct X;"), none);
    let modules = format!("{MODULES}\npub struct Z;");
    let expected = "host/example/src/log.rs:1: crate::Z goes up from layer log to lib.rs";
    assert_eq!(found(LIST, &modules, "use crate::Z;", "pub struct X;"), [expected]);
}

#[test]
fn layer_list_that_does_not_match_the_modules_is_found() {
    let found = |list: &str, modules: &str| {
        let found = found(list, modules, "", "pub struct X;");
        found.into_iter().map(|it| it.replace("host/example/src/lib.rs:", "")).collect::<Vec<_>>()
    };
    assert_eq!(
        found("//! - `log`: the log", MODULES),
        ["8: module apply is in no layer of the list"]
    );
    assert_eq!(
        found("//! - `log`, `apply`, `read`: all", MODULES),
        [" layer read is listed and is no module"]
    );
    assert_eq!(found("//! - `log`, `apply`, `log`: all", MODULES)[0], " layer log is listed twice");
    assert_eq!(
        found("//! - `log`, `apply`: all", "mod apply;\nmod log;"),
        ["8: mod log stands in another order than the list"]
    );
}

#[test]
fn production_crates_must_list_their_layers() {
    let check = |directory: &str| {
        let mut sources = CrateSources::of(&[("lib.rs", "//! A crate.\n")]);
        sources.directory = directory.to_string();
        check(&sources).len()
    };
    assert_eq!([check("host/core"), check("host/new"), check("guest-sdk")], [1, 1, 1]);
    assert_eq!([check("tests"), check("examples/bank")], [0, 0]);
}

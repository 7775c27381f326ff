//! Checks that no test is skipped because of the way test binaries are declared.
//!
//! Crates have one integration test binary, and turn off the targets that would be empty. Cargo
//! then silently ignores a file that no module declares, and a test in a target that is off.

use std::collections::BTreeMap;

use crate::lint::sources::{CrateSources, assert_none, crates, files, sources};

/// Returns the modules of a `tests` directory that its `main.rs` does not declare. `paths` are
/// relative to that directory.
fn undeclared<'a>(main: &str, manifest: &str, paths: &[&'a str]) -> Vec<&'a str> {
    let mut found = vec![];
    for path in paths {
        let name = path.strip_suffix("/mod.rs").or(path.strip_suffix(".rs")).unwrap_or(path);
        let is_module = name != "main" && !name.contains('/');
        let is_declared = main.lines().any(|line| line == format!("mod {name};"));
        let is_own_binary = manifest.contains(&format!("[[test]]\nname = \"{name}\"\n"));
        if is_module && !is_declared && !is_own_binary {
            found.push(name);
        }
    }
    found
}

/// Returns true if a doc comment has a code block that rustdoc would compile.
fn has_doctest(text: &str) -> bool {
    let fences = text.lines().filter_map(|line| {
        let line = line.trim_start();
        let comment = line.strip_prefix("///").or(line.strip_prefix("//!"))?;
        comment.trim_start().strip_prefix("```")
    });
    // Every other fence closes a block.
    let mut languages = fences.step_by(2);
    languages.any(|name| matches!(name, "" | "rust" | "no_run" | "compile_fail" | "should_panic"))
}

/// Returns the files whose tests are turned off in the `[lib]` table of the manifest.
fn turned_off(manifest: &str, sources: &CrateSources) -> Vec<String> {
    let table = manifest.lines().skip_while(|line| *line != "[lib]").skip(1);
    let settings = Vec::from_iter(table.take_while(|line| !line.starts_with('[')));
    let skips_tests = settings.iter().any(|line| line.starts_with("test = false"));
    let skips_doctests = settings.iter().any(|line| line.starts_with("doctest = false"));

    let mut findings = vec![];
    for (file, text) in &sources.files {
        if skips_tests && text.lines().any(|line| line.trim() == "#[cfg(test)]") {
            findings.push(format!("{}: remove `test = false`", sources.path(file)));
        }
        if skips_doctests && has_doctest(text) {
            findings.push(format!("{}: remove `doctest = false`", sources.path(file)));
        }
    }
    findings
}

/// Returns the text of each manifest by its crate's directory.
fn manifests() -> BTreeMap<String, String> {
    let found = files("/Cargo.toml").into_iter();
    found.map(|file| (file.path.replace("/Cargo.toml", ""), file.text)).collect()
}

#[test]
fn every_test_file_is_part_of_a_binary() {
    let sources = sources();
    let mut findings = vec![];
    for (directory, manifest) in manifests() {
        if !manifest.contains("autotests = false") {
            continue;
        }
        let tests = format!("{directory}/tests/");
        let main = sources.iter().find(|file| file.path == format!("{tests}main.rs")).unwrap();
        let paths =
            Vec::from_iter(sources.iter().filter_map(|file| file.path.strip_prefix(&tests)));
        for name in undeclared(&main.text, &manifest, &paths) {
            findings.push(format!("{}: add `mod {name};`", main.path));
        }
    }
    assert_none(findings);
}

#[test]
fn targets_that_are_turned_off_have_no_tests() {
    let manifests = manifests();
    let mut findings = vec![];
    for sources in crates() {
        findings.extend(turned_off(&manifests[&sources.directory], &sources));
    }
    assert_none(findings);
}

#[test]
fn undeclared_test_file_is_found() {
    let paths = ["main.rs", "a.rs", "b.rs", "c/mod.rs", "a/inner.rs", "own.rs"];
    assert_eq!(undeclared("mod a;\n", "[[test]]\nname = \"own\"\n", &paths), ["b", "c"]);
}

#[test]
fn test_in_a_target_that_is_turned_off_is_found() {
    let sources = CrateSources::of(&[
        ("diagram.rs", "//! ```text\n//! a -> b\n//! ```\n"),
        ("example.rs", "/// ```\n/// run();\n/// ```\n"),
        ("unit.rs", "#[cfg(test)]\nmod tests {}\n"),
    ]);
    assert_eq!(turned_off("[lib]\n\n[[bin]]\ntest = false\n", &sources), [""; 0]);
    assert_eq!(
        turned_off("[lib]\ntest = false\ndoctest = false\n", &sources),
        [
            "host/example/src/example.rs: remove `doctest = false`",
            "host/example/src/unit.rs: remove `test = false`",
        ]
    );
}

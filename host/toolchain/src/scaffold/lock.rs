//! The `Cargo.lock` of a new function crate.
//!
//! Guarantees that a new crate uses the dependency versions that Aspen's own functions are built
//! and tested with. Otherwise the bindings would use whichever version was newest at the first
//! build.

use std::collections::BTreeMap;

/// This binary's own lock file.
const OWN: &str = include_str!("../../../../Cargo.lock");

/// The separator between packages in a lock file.
const PACKAGE: &str = "\n[[package]]\n";

/// Returns the lock file for the crate `name`, which depends on the SDK and serde. `sdk` is the
/// SDK's manifest.
pub(super) fn lock(name: &str, sdk: &str) -> String {
    let own: Vec<Package> = OWN.split(PACKAGE).skip(1).map(Package::read).collect();
    let find = |wanted: &str| {
        let mut words = wanted.split(' ');
        let name = words.next();
        let version = words.next();
        let is_it = |it: &&Package| {
            Some(it.name) == name && version.is_none_or(|version| version == it.version)
        };
        own.iter().find(is_it)
    };
    let of_sdk = find("aspen-guest").map_or(vec![], |sdk| sdk.dependencies.clone());
    // The remaining dependencies are used only by the SDK's own tests.
    let is_needed =
        |it: &&str| sdk.contains(&format!("\n{} = ", it.split(' ').next().unwrap_or_default()));
    let of_sdk: Vec<&str> = of_sdk.into_iter().filter(is_needed).collect();
    let mut packages = BTreeMap::new();
    let mut wanted = of_sdk.clone();
    while let Some(package) = wanted.pop().and_then(find) {
        if packages.insert((package.name, package.version), package.clone()).is_none() {
            wanted.extend(&package.dependencies);
        }
    }
    let new = |name, dependencies| Package { name, version: "0.1.0", source: "", dependencies };
    packages.insert(("aspen-guest", "0.1.0"), new("aspen-guest", of_sdk));
    packages.insert((name, "0.1.0"), new(name, vec!["aspen-guest", "serde"]));
    let head = OWN.split(PACKAGE).next().unwrap_or_default();
    let texts = packages.values().map(|package| package.text(&packages));
    head.to_string() + &texts.collect::<String>()
}

/// A package in a lock file.
#[derive(Clone)]
struct Package<'a> {
    name: &'a str,
    version: &'a str,
    /// The lock file lines that describe the package's source. Empty for a local package.
    source: &'a str,
    /// Dependency names. A name includes its version if the lock file has several versions of that
    /// package.
    dependencies: Vec<&'a str>,
}

impl<'a> Package<'a> {
    fn read(text: &'a str) -> Self {
        let (fields, dependencies) = text.split_once("dependencies = [").unwrap_or((text, ""));
        let value = |key: &str| {
            let line = fields.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(" = "));
            line.unwrap_or_default().trim_matches('"')
        };
        let source = fields.find("source = ").map_or("", |at| fields[at..].trim_end());
        let dependencies = dependencies.split('"').skip(1).step_by(2).collect();
        Self { name: value("name"), version: value("version"), source, dependencies }
    }

    fn text(&self, all: &BTreeMap<(&str, &str), Package<'_>>) -> String {
        let Package { name, version, source, dependencies } = self;
        let mut text = format!("{PACKAGE}name = \"{name}\"\nversion = \"{version}\"\n");
        if !source.is_empty() {
            text += &format!("{source}\n");
        }
        if !dependencies.is_empty() {
            let names = dependencies.iter().map(|it| {
                let name = it.split(' ').next().unwrap_or_default();
                let is_one = all.keys().filter(|(other, _)| *other == name).count() == 1;
                format!(" \"{}\",\n", if is_one { name } else { it })
            });
            text += &format!("dependencies = [\n{}]\n", names.collect::<String>());
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_crate_locks_the_same_versions_as_this_binary() {
        let new = lock("counter", "\nserde = \nwit-bindgen = ");
        let version = |lock: &str, name: &str| {
            let mut packages = lock.split(PACKAGE).skip(1).map(Package::read);
            packages.find(|package| package.name == name).map(|package| package.version.to_string())
        };
        for name in ["serde", "serde_derive", "wit-bindgen-rust", "wit-bindgen-rust-macro"] {
            assert!(version(&new, name).is_some(), "{name}");
            assert_eq!(version(&new, name), version(OWN, name));
        }
        assert_eq!(version(&new, "counter").as_deref(), Some("0.1.0"));
        for name in ["wasmtime", "proptest", "postcard"] {
            assert_eq!(version(&new, name), None);
        }
    }
}

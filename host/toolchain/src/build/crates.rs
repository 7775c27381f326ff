//! The crates that a function links.
//!
//! Some crates need special handling. `getrandom`, which `rand` and `uuid` use, has no built-in
//! source of randomness in WebAssembly, so the SDK provides one. `wasm-bindgen` calls JavaScript,
//! which nodes do not support.

use snafu::ensure;

use super::error::{BuildError, RandomnessSnafu};

/// A crate in the output of `cargo tree`, which lists each crate below the crate that depends on
/// it, indented by one more level.
#[derive(Debug, PartialEq, Eq)]
struct ListedCrate {
    depth: usize,
    name: String,
    version: String,
    features: String,
    /// True if the crate comes from a local directory rather than a registry.
    is_own: bool,
}

/// The remedy for `getrandom` 0.2, which uses a custom source of randomness only if it is
/// configured to do so.
const GETRANDOM_REMEDY: &str =
    "add `getrandom = { version = \"0.2\", features = [\"custom\"] }` to the dependencies";

/// The remedy for `uuid`, which has no default source of randomness in WebAssembly.
const UUID_REMEDY: &str = "enable the `rng-getrandom` feature of `uuid`";

/// The `uuid` features that select a source of randomness.
const UUID_RNG_FEATURES: [&str; 3] = ["js", "rng-getrandom", "rng-rand"];

/// The crates that a function links.
#[derive(Debug)]
pub(super) struct Crates(Vec<ListedCrate>);

impl Crates {
    /// The `cargo tree` arguments that produce the format parsed by [`Crates::read`].
    pub(super) const LIST: [&str; 7] =
        ["tree", "--edges", "normal,no-proc-macro", "--prefix", "depth", "--format", " {p} |{f}"];

    /// Reads lines such as `3 getrandom v0.2.17 |custom,std (*)`.
    pub(super) fn read(list: &str) -> Crates {
        let listed = list.lines().filter_map(|line| {
            let (package, features) = line.split_once('|')?;
            let mut words = package.split(' ');
            let depth = words.next()?.parse().ok()?;
            let name = words.next()?.into();
            let version = words.next()?.trim_start_matches('v');
            let features = features.trim_end_matches(" (*)").into();
            let is_own = words.next().is_some_and(|path| path.starts_with("(/"));
            Some(ListedCrate { depth, name, version: version.into(), features, is_own })
        });
        Crates(listed.collect())
    }

    /// Returns the names of the local crates.
    pub(super) fn own(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|it| it.is_own).map(|it| &*it.name)
    }

    /// Returns the `getrandom` versions that need a custom backend. Each is either `0.2` or `0.3`,
    /// which also stands for all later versions.
    pub(super) fn randomness(&self) -> Result<Vec<&'static str>, BuildError> {
        let mut formats = vec![];
        for (at, it) in self.0.iter().enumerate() {
            let has = |feature: &&str| it.features.split(',').any(|has| has == *feature);
            if it.name == "uuid" {
                let has_source = !has(&"rng") || UUID_RNG_FEATURES.iter().any(has);
                ensure!(has_source, RandomnessSnafu { chain: self.chain(at), remedy: UUID_REMEDY });
            }
            if it.name != "getrandom" || it.version.starts_with("0.1.") {
                continue;
            }
            let is_stale = it.version.starts_with("0.2.");
            let has_source = !is_stale || has(&"custom") || has(&"js");
            let chain = || self.chain(at) + " 0.2";
            ensure!(has_source, RandomnessSnafu { chain: chain(), remedy: GETRANDOM_REMEDY });
            let format = if is_stale { "0.2" } else { "0.3" };
            if !formats.contains(&format) {
                formats.push(format);
            }
        }
        Ok(formats)
    }

    /// Returns the dependency path to the crate that calls JavaScript:
    /// `chrono > js-sys > wasm-bindgen`.
    pub(super) fn javascript(&self) -> Option<String> {
        self.0.iter().position(|it| it.name == "wasm-bindgen").map(|at| self.chain(at))
    }

    /// Returns the path from a direct dependency to the crate at index `at`.
    fn chain(&self, at: usize) -> String {
        let mut chain: Vec<&str> = vec![];
        let mut above = usize::MAX;
        for it in self.0[..=at].iter().rev().filter(|it| it.depth > 0) {
            if it.depth < above {
                chain.push(&it.name);
                above = it.depth;
            }
        }
        chain.reverse();
        chain.join(" > ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIST: &str = "0 shop v0.1.0 (/w/shop) |
1 aspen-guest v0.1.0 (/w/sdk) |
1 chrono v0.4.42 |clock,default,wasmbind
2 js-sys v0.3.82 |default,std
3 wasm-bindgen v0.2.105 |default,std
1 rand v0.8.8 |std
2 rand_core v0.6.4 |getrandom,std
3 getrandom v0.2.17 |custom,std
1 uuid v1.18.1 |rng,rng-getrandom,std,v4
2 getrandom v0.4.3 |
2 getrandom v0.4.3 | (*)";

    #[test]
    fn problematic_crates_are_reported_with_their_dependency_path() {
        let crates = Crates::read(LIST);
        assert_eq!(crates.0.len(), 11);
        assert_eq!(crates.own().collect::<Vec<_>>(), ["shop", "aspen-guest"]);
        assert_eq!(crates.randomness().unwrap(), ["0.2", "0.3"]);
        assert_eq!(crates.javascript().unwrap(), "chrono > js-sys > wasm-bindgen");
        let refuses = |without: &str, words: &str| {
            let refused = Crates::read(&LIST.replace(without, "")).randomness().unwrap_err();
            assert!(refused.to_string().starts_with(words), "{refused}");
        };
        refuses("custom,", "rand > rand_core > getrandom 0.2 needs system randomness");
        refuses("rng-getrandom,", "uuid needs system randomness");
        let crates = Crates::read("0 shop v0.1.0 (/w/shop) |");
        assert_eq!((crates.randomness().unwrap().len(), crates.javascript()), (0, None));
    }
}

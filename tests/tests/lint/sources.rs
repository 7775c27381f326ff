//! The files of the project, found by walking its directories.
//!
//! Paths are repository-relative and sorted, so messages are the same on every machine. Out of
//! scope: interpreting the files (`modules.rs`).

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// A file of the project.
#[derive(Clone, Debug)]
pub struct Source {
    /// The path relative to the repository root, with `/` as the separator.
    pub path: String,
    pub text: String,
}

/// The `src` directory of a crate.
pub struct CrateSources {
    /// The crate's directory, such as `host/core`.
    pub directory: String,
    /// File contents by path relative to `src`, such as `log/writer.rs`.
    pub files: BTreeMap<String, String>,
}

impl CrateSources {
    /// A file's path from the root of the repository.
    pub fn path(&self, file: &str) -> String {
        format!("{}/src/{file}", self.directory)
    }

    /// Builds a crate from test fixtures.
    pub fn of(files: &[(&str, &str)]) -> CrateSources {
        let owned = |(file, text): &(&str, &str)| (file.to_string(), text.to_string());
        CrateSources { directory: "host/example".into(), files: files.iter().map(owned).collect() }
    }
}

/// The root of the repository.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Every Rust file of the project.
pub fn sources() -> Vec<Source> {
    let found = files(".rs");
    assert!(found.len() > 50, "the files are found");
    found
}

/// Returns every project file whose path ends with `ending`.
pub fn files(ending: &str) -> Vec<Source> {
    let mut found = vec![];
    walk(&root(), "", &mut |path| {
        if path.ends_with(ending) {
            let text = fs::read_to_string(root().join(path)).unwrap();
            found.push(Source { path: path.to_string(), text });
        }
    });
    found
}

/// Every crate of the project: the directories with a `Cargo.toml` and a `src`.
pub fn crates() -> Vec<CrateSources> {
    let sources = sources();
    let manifests = files("/Cargo.toml");
    let directories = manifests.iter().filter_map(|it| it.path.strip_suffix("/Cargo.toml"));
    let mut found: Vec<_> = directories.map(|directory| crate_in(directory, &sources)).collect();
    found.retain(|it| !it.files.is_empty());
    assert!(found.len() > 8, "the crates are found");
    found
}

fn crate_in(directory: &str, sources: &[Source]) -> CrateSources {
    let src = format!("{directory}/src/");
    let inside = |source: &Source| {
        let file = source.path.strip_prefix(&src)?;
        Some((file.to_string(), source.text.clone()))
    };
    CrateSources {
        directory: directory.to_string(),
        files: sources.iter().filter_map(inside).collect(),
    }
}

/// Calls `see` for each file under `directory` in sorted order, skipping hidden directories and
/// build outputs. `directory` must be empty or end with `/`.
fn walk(root: &Path, directory: &str, see: &mut impl FnMut(&str)) {
    let entries = fs::read_dir(root.join(directory)).unwrap();
    let name = |entry: fs::DirEntry| entry.file_name().into_string().unwrap();
    let mut names: Vec<String> = entries.map(|entry| name(entry.unwrap())).collect();
    names.sort();
    for name in names {
        let path = format!("{directory}{name}");
        let full = root.join(&path);
        let is_made = name.starts_with('.') || name == "target" || name == "node_modules";
        if full.is_dir() && !full.is_symlink() && !is_made {
            walk(root, &format!("{path}/"), see);
        } else if full.is_file() {
            see(&path);
        }
    }
}

/// Fails with the findings, one on each line, if there are any.
#[track_caller]
pub fn assert_none(findings: Vec<String>) {
    assert!(findings.is_empty(), "{} findings:\n{}", findings.len(), findings.join("\n"));
}

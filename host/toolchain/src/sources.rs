//! Detects changes to a project's source files by comparing directory listings.
//!
//! Guarantees that a save is detected whether the editor overwrites the file or renames another one
//! over it, and that build outputs, installed packages, logs and editors' temporary files are
//! ignored. Out of scope: dependencies outside the directory, unless a symbolic link leads to them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Metadata};
use std::hash::{DefaultHasher, Hasher};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Maximum number of files and directories in a project, which is listed several times a second.
const ENTRIES_MAX: usize = 20_000;

const EXTENSIONS: [&str; 13] =
    ["rs", "py", "ts", "mts", "cts", "tsx", "js", "mjs", "cjs", "jsx", "wit", "toml", "json"];

/// Directories at the top of a project that builds write to.
const OUTPUTS: [&str; 2] = ["build", "target"];

/// Files and directories that tools write at any depth.
const GENERATED: [&str; 3] = ["node_modules", "__pycache__", "package-lock.json"];

/// Files that identify a Cargo target directory or a Python virtual environment of any name.
const MARKERS: [&str; 3] = ["CACHEDIR.TAG", "aspen-lock", "pyvenv.cfg"];

/// The difference between two listings of the sources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    None,
    /// A file was written, but its contents are the same.
    Touched,
    /// A file was created, modified or deleted.
    Edited,
}

/// The source files of a project, as last listed.
#[derive(Debug)]
pub struct Sources {
    root: PathBuf,
    excluded: Vec<PathBuf>,
    files: BTreeMap<PathBuf, Source>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Source {
    /// The inode, size and change time. Unlike the modification time, tools cannot preserve these.
    stamp: (u64, u64, i64, i64),
    hash: u64,
}

impl Sources {
    /// Starts with an empty listing of `root`. The `excluded` paths need not exist yet.
    pub fn new(root: &Path, mut excluded: Vec<PathBuf>) -> Sources {
        excluded.extend(OUTPUTS.map(|name| root.join(name)));
        Sources { root: root.into(), excluded, files: BTreeMap::new() }
    }

    /// Lists the sources again. A file that cannot be read counts as deleted.
    ///
    /// # Errors
    /// Fails if the project has too many files.
    pub fn poll(&mut self) -> io::Result<Change> {
        let files = self.list()?;
        let is_same = |(path, new): (&PathBuf, &Source)| {
            self.files.get(path).is_some_and(|old| old.hash == new.hash)
        };
        let change = if files == self.files {
            Change::None
        } else if files.len() == self.files.len() && files.iter().all(is_same) {
            Change::Touched
        } else {
            Change::Edited
        };
        self.files = files;
        Ok(change)
    }

    fn list(&self) -> io::Result<BTreeMap<PathBuf, Source>> {
        // Inodes identify a path however it is spelled, and stop cycles of symbolic links.
        let id = |metadata: &Metadata| (metadata.dev(), metadata.ino());
        let skipped = self.excluded.iter().chain([&self.root]).flat_map(fs::metadata);
        let mut skipped: BTreeSet<_> = skipped.map(|metadata| id(&metadata)).collect();
        let mut files = BTreeMap::new();
        let mut pending = vec![self.root.clone()];
        let mut entries = 0;
        while let Some(dir) = pending.pop() {
            for entry in fs::read_dir(dir).into_iter().flatten().map_while(Result::ok) {
                entries += 1;
                if entries > ENTRIES_MAX {
                    return Err(io::Error::other(format!(
                        "more than {ENTRIES_MAX} files; move the function to its own directory"
                    )));
                }
                let path = entry.path();
                let name = entry.file_name().to_string_lossy().into_owned();
                let Ok(metadata) = fs::metadata(&path) else { continue };
                let is_ignored = name.starts_with('.') || GENERATED.contains(&&*name);
                if is_ignored || skipped.contains(&id(&metadata)) {
                    continue;
                }
                if metadata.is_dir() && !MARKERS.iter().any(|it| path.join(it).exists()) {
                    skipped.insert(id(&metadata));
                    pending.push(path);
                } else if metadata.is_file() && is_source(&name) {
                    files.extend(self.read(&path, &metadata).map(|source| (path, source)));
                }
            }
        }
        Ok(files)
    }

    fn read(&self, path: &Path, metadata: &Metadata) -> Option<Source> {
        let stamp = (metadata.ino(), metadata.len(), metadata.ctime(), metadata.ctime_nsec());
        self.files.get(path).copied().filter(|old| old.stamp == stamp).or_else(|| {
            let mut hasher = DefaultHasher::new();
            hasher.write(&fs::read(path).ok()?);
            Some(Source { stamp, hash: hasher.finish() })
        })
    }
}

fn is_source(name: &str) -> bool {
    name.rsplit_once('.').is_some_and(|(stem, extension)| {
        EXTENSIONS.contains(&extension) || (stem.starts_with("requirements") && extension == "txt")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(path: &Path, text: &str) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    #[test]
    fn every_kind_of_save_is_detected_once() {
        let root = tempfile::tempdir().unwrap();
        let mut sources = Sources::new(root.path(), vec![]);
        let mut expect = |change| {
            assert_eq!([(); 2].map(|()| sources.poll().unwrap()), [change, Change::None]);
        };
        std::os::unix::fs::symlink(".", root.path().join("cycle")).unwrap();
        for name in ["src/build/mod.rs", "app.py", "app.ts", "wit/a.wit", "requirements.txt"] {
            let path = root.path().join(name);
            let temporary = root.path().join("4913");
            for text in ["created", "old"] {
                write(&path, text);
                expect(Change::Edited);
            }
            for (text, change) in [("old", Change::Touched), ("new", Change::Edited)] {
                write(&temporary, text);
                fs::rename(&temporary, &path).unwrap();
                expect(change);
            }
            fs::remove_file(path).unwrap();
            expect(Change::Edited);
        }
    }

    #[test]
    fn outputs_and_temporary_files_are_ignored() {
        let root = tempfile::tempdir().unwrap();
        let excluded = ["web/../web/client.ts", "cluster"].map(|name| root.path().join(name));
        let mut sources = Sources::new(root.path(), excluded.into());
        let names = "web/client.ts cluster/node.json target/a.rs build/bundle.js .venv/a.py a.wasm \
            web/node_modules/a.js Cargo.lock package-lock.json env/pyvenv.cfg env/a.py dev.log \
            .#app.py #app.py# app.py~ .app.py.swp app.py___jb_tmp___";
        for name in names.split(' ') {
            write(&root.path().join(name), "text");
            assert_eq!(sources.poll().unwrap(), Change::None, "{name}");
        }
    }
}

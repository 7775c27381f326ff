//! A TypeScript or Python project in a temporary directory, and the commands that run beside it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use crate::process::server::{ASPEN, Server, path};

/// A project that `aspen new` has created, beside the directory of a cluster.
pub struct Project {
    directory: TempDir,
}

/// The result of a command.
#[derive(Debug)]
pub struct Output {
    pub is_success: bool,
    pub text: String,
    pub errors: String,
}

impl Project {
    /// Creates the project `app`. `tools` is an installed `node_modules` or `.venv`.
    pub fn new(language: &str, tools: &Path) -> Project {
        let project = Project { directory: tempfile::tempdir().unwrap() };
        project.succeed(&["new", "app", "--lang", language]);
        let link = project.file("").join(tools.file_name().unwrap());
        std::os::unix::fs::symlink(tools.canonicalize().unwrap(), link).unwrap();
        project
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join("app").join(name)
    }

    pub fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.file(name).parent().unwrap()).unwrap();
        fs::write(self.file(name), text).unwrap();
    }

    /// Copies the files of a directory of `languages`.
    pub fn add_sources(&self, directory: &str) {
        let sources = repository("tests/system/tests/languages").join(directory);
        for file in fs::read_dir(sources).unwrap().map(Result::unwrap) {
            if file.path().is_file() {
                fs::copy(file.path(), self.file("").join(file.file_name())).unwrap();
            }
        }
    }

    /// Writes a guide's code blocks in one language to a file.
    pub fn add_guide(&self, guide: &str, language: &str, file: &str) {
        let guide = fs::read_to_string(repository("docs/guides").join(guide)).unwrap();
        let fence = format!("```{language}\n");
        let blocks = guide.split(&fence).skip(1).map(|rest| rest.split("```").next().unwrap());
        self.write(file, &blocks.collect::<String>());
    }

    pub fn start_cluster(&self) -> Server {
        let cluster = self.directory.path().join("cluster");
        Server::start(&["dev", path(&cluster), "--nodes", "1", "--shards", "1"])
    }

    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(ASPEN);
        command.env("ASPEN_CONNECT", "cluster").current_dir(&self.directory).args(args);
        command
    }

    pub fn aspen(&self, args: &[&str]) -> Output {
        let output = self.command(args).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap().trim_end().to_string();
        let is_success = output.status.success();
        Output { is_success, text: text(output.stdout), errors: text(output.stderr) }
    }

    pub fn succeed(&self, args: &[&str]) -> String {
        let output = self.aspen(args);
        assert!(output.is_success, "{args:?}: {}\n{}", output.text, output.errors);
        output.text
    }

    /// Checks that calls of the template's function reuse an instance.
    pub fn check_reuse(&self, alias: &str) {
        for _ in 0..10 {
            self.succeed(&["call", alias, "add", "hits", "1"]);
        }
        let lines = self.succeed(&["function", "stats", alias, "--json"]);
        let mut rows = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        let row = rows.find(|row| row["function"] == "add").unwrap();
        // The memory of an interpreter is reset with a system call that Linux 6.7 introduced.
        let expected = if kernel_version() >= (6, 7) { 0..=2 } else { 10..=10 };
        assert_eq!(row["calls"], 10);
        assert!(expected.contains(&row["new_instances"].as_u64().unwrap()), "{row}");
    }
}

pub fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

fn kernel_version() -> (u32, u32) {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(|it| it.parse().unwrap());
    (numbers.next().unwrap(), numbers.next().unwrap())
}

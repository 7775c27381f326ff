//! The scripts of the examples, as a reader runs them: built, uploaded, called, compared.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::unreachable,
    reason = "a test fails by a panic, also in its helper functions"
)]

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

const ASPEN: &str = env!("CARGO_BIN_EXE_aspen");

/// A cluster of three nodes, killed when it goes out of scope.
struct Cluster(Child);

impl Cluster {
    fn start(dir: &Path, nodes: &str, shards: &str) -> Cluster {
        let mut command = Command::new(ASPEN);
        command.arg("dev").arg(dir).args(["--nodes", nodes, "--shards", shards]);
        command.stdout(Stdio::piped());
        let mut cluster = Cluster(command.spawn().unwrap());
        let mut line = String::new();
        BufReader::new(cluster.0.stdout.take().unwrap()).read_line(&mut line).unwrap();
        assert!(line.starts_with("ready"), "{line}");
        cluster
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // Ended already, as a rule.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn process_scripts_of_the_examples_come_to_what_they_say() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("cluster");
    let _cluster = Cluster::start(&dir, "3", "8");
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples");
    let entries = std::fs::read_dir(&examples).unwrap().map(|entry| entry.unwrap().path());
    // Others are in other languages: see below, and the packages of `process`.
    let is_rust = |path: &PathBuf| path.join("run.sh").exists() && path.join("Cargo.toml").exists();
    let mut folders: Vec<_> = entries.filter(is_rust).collect();
    folders.sort();
    assert_eq!(folders.len(), 9);
    folders.iter().for_each(|folder| run(folder, &dir));
}

/// Runs the script of an example against a cluster.
fn run(folder: &Path, cluster: &Path) {
    let mut command = Command::new("sh");
    command.arg(folder.join("run.sh")).env("ASPEN", ASPEN).env("ASPEN_CONNECT", cluster);
    // Built with the tests of its package.
    command.env("OUTBOX_WORKER", Path::new(ASPEN).with_file_name("outbox-worker"));
    let output = command.output().unwrap();
    let printed = [output.stdout, output.stderr].concat();
    let printed = String::from_utf8_lossy(&printed);
    assert!(output.status.success(), "{}: {printed}", folder.display());
}

/// Needs what `make language-toolchains` installs, which not every machine can reach: what is not there is
/// left out, and this says so; where `CI` is set it fails. One after the other, because compiling them takes a while.
#[test]
fn process_functions_in_other_languages_do_what_the_one_in_rust_does() {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples");
    let toolchains = [
        ("bank-c", ".clang"),
        ("bank-js", "node_modules/@bytecodealliance/componentize-js"),
        ("bank-py", ".venv/bin/componentize-py"),
    ];
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().join("cluster");
    let _cluster = Cluster::start(&dir, "1", "2");
    for (example, toolchain) in toolchains {
        let folder = examples.join(example);
        if folder.join(toolchain).exists() {
            run(&folder, &dir);
        } else {
            let told = format!("{example} is left out, see `make language-toolchains`");
            assert!(std::env::var_os("CI").is_none(), "{told}");
            eprintln!("{told}");
        }
    }
}

/// The rows of the table in docs/functions.md: a call, and its results in JavaScript and in Python. `None` is a
/// fault.
const ROWS: [(&[&str], Option<&str>, Option<&str>); 12] = [
    (&["same-u32", "2147483648"], Some("0"), Some("2147483648")),
    (&["same-in-result", "2147483648"], Some("2147483648"), Some("2147483648")),
    (&["show-s64", "--", "-5"], Some("18446744073709551611"), Some("-5")),
    (&["show-first", "[-5]"], Some("-5"), Some("-5")),
    (&["show-mended", "--", "-5"], Some("-5"), Some("-5")),
    (&["minus-five"], None, Some("-5")),
    (&["three-hundred"], Some("44"), None),
    (&["half-a-pair"], Some("\u{fffd}"), None),
    (&["time-now"], Some(SAME), None),
    (&["chance"], Some(SAME), Some(SAME)),
    (&["prints"], Some("printed"), None),
    (&["imports-late"], Some("all is bundled"), None),
];

/// Any result that is the same in the next call.
const SAME: &str = "same";

/// Tells when a new version of a toolchain gets right what the page, and the warnings of an upload, say is wrong.
fn check_values(
    lang: &str,
    warnings: &str,
    call: impl Fn(&[&str]) -> (Option<i32>, String, String),
) {
    let is_javascript = lang == "typescript";
    let is_warned = warnings.contains("same-u32: ") && warnings.contains("show-s64: ");
    assert_eq!(is_warned, is_javascript, "{warnings}");
    for (args, javascript, python) in ROWS {
        let args = [&["--key", "k"], args].concat();
        let (code, result, errors) = call(&args);
        let seen = (code == Some(0)).then_some(&*result);
        let wanted = if is_javascript { javascript } else { python };
        let wanted =
            if wanted == Some(SAME) { Some(call(&args).1) } else { wanted.map(Into::into) };
        assert_eq!(seen, wanted.as_deref(), "{lang} {args:?}: {errors}");
    }
}

/// The results of a tour of the SDK. The tour and the functions of [`ROWS`] are added to what `aspen new` writes: one
/// component for each language, because each takes forty seconds to build and to compile.
const TOUR: &str = include_str!("languages/tour/tour.json");

/// A language in which functions start with `aspen new`.
struct Start {
    lang: &'static str,
    /// The folder of the tools, and the example that has them installed.
    tools: (&'static str, &'static str),
    code: &'static str,
    /// Texts of the code, and the texts that take their places.
    changes: &'static [[&'static str; 2]],
    test: &'static str,
}

const STARTS: [Start; 2] = [
    Start {
        lang: "typescript",
        tools: ("node_modules", "bank-js"),
        code: "app.ts",
        changes: &[
            ["import { logged,", "import { Key, context, logged, parts,"],
            [
                "export const add",
                "// @ts-expect-error\nexport * from './values.js';\n\nexport const add",
            ],
        ],
        test: "cd typescript && npm test --silent",
    },
    Start {
        lang: "python",
        tools: (".venv", "bank-py"),
        code: "app.py",
        changes: &[
            [
                "import aspen_guest",
                "from collections.abc import Iterable\n\nimport aspen_guest\nimport values",
            ],
            ["class WitWorld(", "class WitWorld(values.Values, "],
        ],
        test: "cd python && python3 -m unittest",
    },
];

/// Runs a program: exit code, output, errors.
fn run_in(folder: &Path, program: &str, args: &[&str]) -> (Option<i32>, String, String) {
    let output = Command::new(program).args(args).current_dir(folder).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap().trim_end().to_string();
    (output.status.code(), text(output.stdout), text(output.stderr))
}

/// Starts a function in `folder`, adds the tour, builds the function and runs its tests.
fn start_with_tour(folder: &Path, start: &Start, tools: &Path) {
    let Start { lang, code, changes, .. } = start;
    let run = |program: &str, args: &[&str]| {
        let done = run_in(folder, program, args);
        assert_eq!(done.0, Some(0), "{args:?}: {done:?}");
    };
    let read = |path: &Path| std::fs::read_to_string(path).unwrap();
    run(ASPEN, &["new", lang, "--lang", lang]);
    let new = folder.join(lang);
    // Installed already: a user waits for that once.
    std::os::unix::fs::symlink(tools, new.join(start.tools.0)).unwrap();
    let tour = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/languages/tour");
    let mut own = read(&new.join(code));
    for [text, changed] in *changes {
        assert!(own.contains(text), "{own}");
        own = own.replacen(text, changed, 1);
    }
    let added = read(&tour.join(code.replace("app", "tour")));
    std::fs::write(new.join(code), own + &added).unwrap();
    let wit = new.join(format!("wit/{lang}.wit"));
    let world = read(&wit).trim_end().strip_suffix('}').unwrap().to_string();
    let exports = ["values.wit", "tour.wit"].map(|file| read(&tour.join(file))).concat();
    std::fs::write(&wit, format!("{world}\n{exports}")).unwrap();
    for file in ["tour.json", "tour.test.ts", "test_tour.py", "values.js", "values.py"] {
        std::fs::copy(tour.join(file), new.join(file)).unwrap();
    }
    run(ASPEN, &["build", lang]);
    run("sh", &["-c", start.test]);
}

/// The tour comes to the same in the shard in memory and on a node, in both languages.
#[test]
fn process_functions_start_in_typescript_and_python() {
    let temporary = tempfile::tempdir().unwrap();
    let (folder, dir) = (temporary.path(), temporary.path().join("cluster"));
    let _cluster = Cluster::start(&dir, "1", "1");
    let aspen = |args: &[&str]| {
        run_in(folder, ASPEN, &[&["--connect", dir.to_str().unwrap()], args].concat())
    };
    for start in STARTS {
        let Start { lang, tools: (tools, example), .. } = start;
        let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples");
        let tools = examples.join(example).join(tools);
        if !tools.exists() {
            assert!(std::env::var_os("CI").is_none(), "no toolchain for {lang}");
            eprintln!("{lang} is left out, see `make language-toolchains`");
            continue;
        }
        start_with_tour(folder, &start, &tools.canonicalize().unwrap());
        let uploaded = aspen(&["upload", &format!("{lang}/{lang}.wasm"), "--name", lang]);
        assert_eq!(uploaded.0, Some(0), "{uploaded:?}");
        let call = |args: &[&str]| aspen(&[&["call", lang], args].concat());
        assert_eq!(call(&["add", "--key", lang, lang, "5"]).1, "5");
        check_values(lang, &uploaded.2, call);
        let tag = format!("{{{lang}}}");
        let results: Vec<String> = serde_json::from_str(TOUR).unwrap();
        for (step, result) in (1..).zip(results) {
            let (_, told, refused) = call(&["tour", "--key", &tag, lang, &step.to_string()]);
            assert!(told == result || refused.contains(&result), "{lang} {step}: {told} {refused}");
        }
        assert_eq!(aspen(&["access", "role", "reader", "read"]).0, Some(0));
        assert_eq!(call(&["tour", "--key", &tag, lang, "0"]).1, "founder admin");
        assert_eq!(aspen(&["put", lang, "x"]).0, Some(0));
        let (_, _, fault) = call(&["add", "--key", lang, lang, "5"]);
        assert!(fault.contains("no number of 8 bytes"), "the text of the exception: {fault}");
    }
}

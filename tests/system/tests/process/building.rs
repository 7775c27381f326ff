//! Building function crates: problematic names and dependencies, and errors that suggest a fix.

use std::path::{Path, PathBuf};
use std::process::Command;

use aspen_tests::guests::copy_macros;

use crate::process::server::{ASPEN, Server, guests, path, reported, require, run};
use crate::process::testing::aspen_test;

/// Runs `aspen` in a directory and returns its exit code, stdout and stderr.
fn aspen_in(dir: &Path, args: &[&str]) -> (i32, String, String) {
    let mut aspen = Command::new(ASPEN);
    reported(aspen.args(args).current_dir(dir).env("ASPEN_TARGET_DIR", guests()).output().unwrap())
}

/// Functions named after the compiler's routines for `%`, rounding and copying, plus one that gets
/// randomness from other crates.
const WIT: &str = "package example:numbers;
world numbers {
    export fmod: func(x: f64, y: f64) -> f64;
    export rem: func(x: f64, y: f64) -> f64;
    export round: func(x: f64) -> f64;
    export memcpy: func(text: string) -> string;
    export log: func(line: string) -> u32;
    export memory: func() -> u32;
    export draw: func() -> list<u64>;
    export id: func() -> string;
    export day: func() -> string;
}
";

const CODE: &str = r#"
aspen_guest::function!({ world: "numbers", path: "wit" });

struct Numbers;

impl Guest for Numbers {
    fn fmod(x: f64, y: f64) -> f64 {
        (x / y).trunc()
    }

    fn rem(x: f64, y: f64) -> f64 {
        x % y
    }

    fn round(x: f64) -> f64 {
        x.round()
    }

    fn memcpy(text: String) -> String {
        text.repeat(100)
    }

    fn log(line: String) -> u32 {
        (line.len() as f64).ln() as u32
    }

    fn memory() -> u32 {
        7
    }

    fn draw() -> Vec<u64> {
        let mut old = [0; 8];
        getrandom::getrandom(&mut old).unwrap();
        vec![rand::random(), rand::random(), u64::from_le_bytes(old), FLAG]
    }

    fn id() -> String {
        uuid::Uuid::new_v4().to_string()
    }

    fn day() -> String {
        let time = aspen_guest::context::time_ms() as i64;
        chrono::DateTime::from_timestamp_millis(time).unwrap().date_naive().to_string()
    }
}

#[cfg(flag_of_the_crate)]
const FLAG: u64 = 1;
#[cfg(not(flag_of_the_crate))]
const FLAG: u64 = 0;

aspen_guest::export!(Numbers);
"#;

/// The functions' dependencies, with the required features.
const CRATES: &str = r#"rand = "=0.10.5"
getrandom = { version = "=0.2.17", features = ["custom"] }
uuid = { version = "=1.29.3", features = ["v4", "rng-getrandom"] }
chrono = { version = "=0.4.46", default-features = false }

[workspace]"#;

/// Builds the functions, after checking that the crates' default features are rejected.
fn build_numbers(directory: &Path) -> PathBuf {
    assert_eq!(aspen_in(directory, &["new", "numbers"]).0, 0);
    let source = directory.join("numbers");
    let write = |file: &str, text: &str| {
        std::fs::create_dir_all(source.join(file).parent().unwrap()).unwrap();
        std::fs::write(source.join(file), text).unwrap();
    };
    write("wit/numbers.wit", WIT);
    write("src/lib.rs", CODE);
    write(".cargo/config.toml", "[build]\nrustflags = [\"--cfg\", \"flag_of_the_crate\"]\n");
    let manifest = std::fs::read_to_string(source.join("Cargo.toml")).unwrap();
    let build_without = |feature: &str| {
        let crates = CRATES.replace(feature, "");
        write("Cargo.toml", &manifest.replace("[workspace]", &crates));
        aspen_in(&source, &["build"])
    };
    for (feature, refusal) in [
        (
            r#", "rng-getrandom""#,
            "uuid needs system randomness, which is not available in a function; to use the log",
        ),
        (
            r#", features = ["custom"]"#,
            "getrandom 0.2 needs system randomness, which is not available in a function",
        ),
    ] {
        let (code, _, errors) = build_without(feature);
        assert!(code == 1 && errors.contains(refusal), "{feature}: {errors}");
    }
    let (code, _, errors) = build_without("nothing");
    assert_eq!(code, 0, "{errors}");
    source
}

#[test]
fn process_function_may_have_any_name_and_is_seeded_from_the_entry() {
    let directory = tempfile::tempdir().unwrap();
    let source = build_numbers(directory.path());
    let dir = directory.path().join("node");
    let server = Server::start(&["node", "--data", path(&dir), "--init"]);
    let component = source.join("numbers.wasm");
    assert_eq!(run(&dir, &["upload", path(&component), "--name", "numbers"]).0, 0);
    let refused = run(&dir, &["upload", path(&source.join("src/lib.rs")), "--name", "numbers"]);
    assert_eq!(refused.0, 2);
    assert!(refused.2.contains("lib.rs: file is not a WebAssembly component"), "{refused:?}");
    let call = |function: &str, args: &[&str]| {
        run(&dir, &[&["call", "numbers", function, "--key", "k"], args].concat()).1
    };
    assert_eq!(call("fmod", &["7.5", "2"]), "3");
    assert_eq!(call("rem", &["7.5", "2"]), "1.5", "as in `cargo test`");
    assert_eq!(call("round", &["2.5"]), "3");
    assert_eq!(call("memcpy", &["ab"]).trim_matches('"'), "ab".repeat(100));
    assert_eq!(call("log", &["12345678"]), "2");
    assert_eq!(call("memory", &[]), "7");
    let (first, second) = (call("draw", &[]), call("draw", &[]));
    let mut drawn: Vec<&str> =
        [&first, &second].iter().flat_map(|it| it.split([',', '['])).collect();
    drawn.retain(|number| !number.trim().is_empty());
    assert_eq!((drawn.len(), drawn[3].trim()), (8, "1]"), "{drawn:?}");
    drawn.sort();
    drawn.dedup();
    assert_eq!(drawn.len(), 7, "no two calls draw alike: {drawn:?}");
    let (first, second) = (call("id", &[]), call("id", &[]));
    assert!(first.len() == 36 && first != second, "{first} {second}");
    assert!(call("day", &[]).starts_with("20"));
    server.interrupt();
}

/// The crate omits the SDK, because wasm-bindgen enables features that would force the SDK's macros
/// to be rebuilt.
#[test]
fn process_build_names_the_crate_that_calls_javascript() {
    let directory = tempfile::tempdir().unwrap();
    let manifest = r#"[package]
name = "clock"
edition = "2024"
[dependencies]
chrono = "=0.4.46"
[workspace]"#;
    let code = "#[unsafe(no_mangle)] fn now() -> i64 { chrono::Utc::now().timestamp() }";
    std::fs::create_dir(directory.path().join("src")).unwrap();
    std::fs::write(directory.path().join("Cargo.toml"), manifest).unwrap();
    std::fs::write(directory.path().join("src/lib.rs"), code).unwrap();
    let (code, _, errors) = aspen_in(directory.path(), &["build"]);
    let refusal = "wasm-bindgen calls JavaScript, which is not available";
    assert!(code == 1 && errors.contains(refusal) && errors.contains("chrono > "), "{errors}");
}

#[test]
fn process_build_says_why_there_is_nothing_to_build() {
    let directory = tempfile::tempdir().unwrap();
    let check = |path: &str, words: &str| {
        let (code, _, errors) = aspen_in(directory.path(), &["build", path]);
        assert!(code == 1 && errors.contains(words), "{code} {errors}");
    };
    std::fs::create_dir(directory.path().join("empty")).unwrap();
    std::fs::write(directory.path().join("core.wasm"), "\0asm\x01\0\0\0").unwrap();
    std::fs::write(directory.path().join("text.rs"), "fn main() {}").unwrap();
    check("nonexist", "nonexist does not exist");
    check("empty", "empty is not a function project; specify a Cargo package");
    check("core.wasm", "has no WIT world");
    check("text.rs", "file is not a WebAssembly module");
}

/// The function's script refers to an existing component, so nothing is compiled.
#[test]
fn process_build_warns_of_names_that_differ_by_hyphens() {
    require(Command::new("python3").arg("-V").output().is_ok(), "python3");
    let text = r#"(component
        (core module $m (func (export "run")))
        (core instance $i (instantiate $m))
        (func (export "foo-bar") (canon lift (core func $i "run")))
        (func (export "foobar") (canon lift (core func $i "run"))))"#;
    let directory = tempfile::tempdir().unwrap();
    let sdk = directory.path().join("twins/aspen_guest");
    std::fs::create_dir_all(&sdk).unwrap();
    std::fs::write(sdk.join("build.py"), "print('twins.wasm')").unwrap();
    std::fs::write(directory.path().join("twins.wasm"), wat::parse_str(text).unwrap()).unwrap();
    let (code, _, errors) = aspen_in(directory.path(), &["build", "twins"]);
    let want = "aspen: warning: functions foo-bar and foobar differ only in hyphens";
    assert!(code == 0 && errors.contains(want), "{code} {errors}");
}

/// A generic SDK function can panic, and its panic location ends up in the calling crate.
#[test]
fn process_build_is_reproducible_in_any_directory() {
    let built = ["one", "another/directory"].map(|name| {
        let directory = tempfile::tempdir().unwrap();
        let dir = directory.path().join(name);
        std::fs::create_dir_all(&dir).unwrap();
        assert_eq!(aspen_in(&dir, &["new", "counter"]).0, 0);
        let file = dir.join("counter/src/lib.rs");
        let code = std::fs::read_to_string(&file).unwrap();
        let typed = "store::get_as::<u64>(&name).unwrap_or(0)";
        std::fs::write(&file, code.replace("store::get_u64(&name).unwrap_or(0)", typed)).unwrap();
        let own = dir.join("target");
        let target = if name == "one" { guests() } else { path(&own) };
        copy_macros(Path::new(target));
        let (code, _, errors) = aspen_in(&dir, &["build", "counter", "--target-dir", target]);
        assert_eq!(code, 0, "{errors}");
        std::fs::read(dir.join("counter/counter.wasm")).unwrap()
    });
    let text = String::from_utf8_lossy(&built[0]);
    assert!(text.contains("guest-sdk/src/"), "no place of the SDK is in the component");
    assert!(!text.contains("/tmp"), "a directory of this machine is in the component");
    assert!(built[0] == built[1], "{} bytes, {} bytes", built[0].len(), built[1].len());
}

/// `wit-bindgen` generates code for types that Aspen does not support.
#[test]
fn process_build_reports_the_function_with_an_unsupported_type() {
    let directory = tempfile::tempdir().unwrap();
    assert_eq!(aspen_in(directory.path(), &["new", "newer"]).0, 0);
    let check = |wit: &str, rust: &str, words: &str| {
        let source = directory.path().join("newer");
        let wit = format!("package example:newer;\nworld newer {{ export pick: {wit}; }}\n");
        std::fs::create_dir_all(source.join("wit")).unwrap();
        std::fs::write(source.join("wit/newer.wit"), wit).unwrap();
        let code = format!(
            "aspen_guest::function!({{ world: \"newer\", path: \"wit\" }});\nstruct Newer;\n\
             impl Guest for Newer {{ {rust} }}\naspen_guest::export!(Newer);\n"
        );
        std::fs::write(source.join("src/lib.rs"), code).unwrap();
        let (code, _, errors) = aspen_in(directory.path(), &["build", "newer"]);
        let last = errors.lines().last().unwrap_or_default();
        let refusal = format!("function \"pick\" cannot be called: {words}");
        assert!(code == 1 && last.contains(&refusal), "{errors}");
    };
    let fixed = "fn pick(x: [u8; 4]) -> u32 { x[0].into() }";
    check(
        "func(x: list<u8, 4>) -> u32",
        fixed,
        "it uses a fixed-length list, which is not supported: use a tuple",
    );
    let later = "async fn pick(x: u32) -> u32 { x }";
    check(
        "async func(x: u32) -> u32",
        later,
        "it is asynchronous, which is not supported: remove `async`",
    );
}

#[test]
fn process_derived_wit_describes_the_rust_functions() {
    let directory = tempfile::tempdir().unwrap();
    assert_eq!(aspen_in(directory.path(), &["new", "derived"]).0, 0);
    let source = directory.path().join("derived");
    std::fs::write(source.join("src/lib.rs"), include_str!("../languages/rust/derived.rs"))
        .unwrap();
    let (code, _, errors) = aspen_in(&source, &["build", "--emit-wit", "derived.wit"]);
    assert!(code == 0 && !errors.contains("--> src/lib.rs"), "{errors}");
    let wit = std::fs::read_to_string(source.join("derived.wit")).unwrap();
    assert_eq!(wit, include_str!("../languages/rust/derived.wit"));
    let (_, client, _) =
        aspen_in(&source, &["function", "client-gen", "derived.wasm", "--lang=python"]);
    let method = "def order(self, order: Order) -> Order:\n        \"\"\"Returns the order.\"\"\"";
    assert!(client.contains(method), "{client}");
    let (code, output, errors) =
        reported(aspen_test(&source).args(["--", "--lib"]).output().unwrap());
    assert!(code == 0 && output.contains("2 passed"), "{output}{errors}");

    let mistakes = [
        ("#[export(tag = b)] fn f(a: u8) {}", "there is no such parameter"),
        ("#[export(tag = a.b)] fn f(a: u8) {}", "there is no such field"),
        ("#[export(tag = a)] fn f(a: f32) {}", "a tag must be a string, an integer or a UUID"),
        ("#[export(readonly)] fn f() {}", "expected tag = PARAMETER, read_only or cross_shard"),
        ("#[export] fn f(a: usize) {}", "use a fixed-width number"),
        ("struct A(Vec<A>); #[export] fn f(a: A) {}", "cannot be recursive"),
        ("#[export] async fn f() {}", "cannot be async or generic"),
        ("fn f() {}", "mark at least one function"),
    ];
    let module = |(at, (items, _))| format!("#[aspen_guest::component] mod m{at} {{ {items} }}\n");
    std::fs::write(source.join("src/lib.rs"), String::from_iter((1..).zip(mistakes).map(module)))
        .unwrap();
    let (_, _, errors) = aspen_in(&source, &["build"]);
    for (line, (_, message)) in (1..).zip(mistakes) {
        let place = errors.lines().skip_while(|it| !it.contains(message)).nth(1);
        assert!(place.is_some_and(|it| it.contains(&format!("lib.rs:{line}:"))), "{errors}");
    }
}

//! The output of `aspen function client-gen`: generated modules and errors.

use std::path::{Path, PathBuf};

use aspen_core::function::{Field, FunctionSignature, Manifest, Type};
use aspen_core::ids::ComponentHash;
use aspen_tests::guests::component;
use aspen_tests::typed::table_fixture;
use aspen_toolchain::client_gen::interface::Interface;
use aspen_toolchain::client_gen::{Language, Options, from_manifest, from_path};

fn wit(example: &str) -> PathBuf {
    aspen_tests::guests::source(example).join("wit")
}

fn named(name: &str) -> Options {
    Options { name: Some(name.into()), ..Options::default() }
}

/// Returns a module's code without comments or component-specific parts.
fn code(module: &str) -> Vec<&str> {
    let lines = module.lines().map(str::trim_start);
    let lines = lines.filter(|line| !line.starts_with("//") && !line.is_empty());
    lines.filter(|line| !line.contains("COMPONENT") && !line.starts_with("\"sha256:")).collect()
}

/// Returns a module's lines, except for the component's hash, which depends on the Rust toolchain.
fn without_hash(module: &str) -> Vec<&str> {
    module.lines().filter(|line| !line.contains("`sha256:")).collect()
}

/// Compares a generated module with a file of the repository, which `make golden` rewrites.
fn check_file(file: &str, generated: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file);
    let checked_in = std::fs::read_to_string(&path).unwrap_or_default();
    if without_hash(generated) != without_hash(&checked_in) {
        assert!(std::env::var_os("UPDATE_GOLDEN").is_some(), "{file} differs; run `make golden`");
        std::fs::write(path, generated).unwrap();
    }
}

#[test]
fn client_gen_output_matches_the_checked_in_files() {
    for example in ["bank", "echo"] {
        let written = from_path(&wit(example), &Options::default()).unwrap();
        check_file(&format!("tests/src/typed/{example}.rs"), &written);
    }
    let uploaded = from_manifest(&manifest(), "shop", Language::Rust).unwrap();
    check_file("tests/src/typed/uploaded.rs", &uploaded);
}

/// The package tests and an example run these modules against a cluster and type-check them.
#[test]
fn client_gen_generates_clients_for_other_languages() {
    let check = |language, source: &Path, file: &str| {
        let options = Options { language, ..Options::default() };
        let written = from_path(source, &options).unwrap();
        check_file(file, &written);
        written
    };
    check(Language::Typescript, &wit("echo"), "host/bindings/nodejs/tests/echo.ts");
    check(Language::Python, &wit("echo"), "host/bindings/python/tests/echo.py");
    let dir = tempfile::tempdir().unwrap();
    let shop = dir.path().join("shop.wasm");
    std::fs::write(&shop, component("shop")).unwrap();
    let hash = format!("`sha256:{}`", ComponentHash::of(&component("shop")));
    assert!(check(Language::Typescript, &shop, "examples/shop/shop.ts").contains(&hash));
    assert!(check(Language::Python, &shop, "examples/shop/shop.py").contains(&hash));
}

#[test]
fn client_gen_includes_tables_but_not_migration_functions() {
    let (dir, bytes) = (tempfile::tempdir().unwrap(), table_fixture::source());
    let source = dir.path().join("tables.wasm");
    std::fs::write(&source, &bytes).unwrap();
    let manifest = aspen_functions::check(&bytes).unwrap();
    for (language, file) in [
        (Language::Rust, "tests/src/typed/tables.rs"),
        (Language::Python, "host/bindings/python/tests/tables.py"),
        (Language::Typescript, "host/bindings/nodejs/tests/tables.ts"),
    ] {
        let written = from_path(&source, &Options { language, ..Options::default() }).unwrap();
        check_file(file, &written);
        let uploaded = from_manifest(&manifest, "tables", language).unwrap();
        assert!(uploaded.ends_with(written.split_once("MovingRow").unwrap().1), "{uploaded}");
        assert!(!(written + &uploaded).to_lowercase().contains("migrate"));
    }
    let described = Interface::new(&manifest, Some(&bytes)).unwrap().lines();
    assert_eq!(described, ["enum class-row { first, second }", "run: func(row: class-row)"]);
}

#[test]
fn client_gen_output_is_the_same_for_wit_and_component() {
    for example in ["bank", "echo"] {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join(format!("{example}.wasm"));
        let bytes = component(example);
        std::fs::write(&file, &bytes).unwrap();
        let of_component = from_path(&file, &Options::default()).unwrap();
        let of_wit = from_path(&wit(example), &Options::default()).unwrap();
        assert_eq!(code(&of_component), code(&of_wit));
        let of_crate = from_path(wit(example).parent().unwrap(), &Options::default()).unwrap();
        assert_eq!(of_crate, of_wit);
        let hash = format!("sha256:{}", ComponentHash::of(&bytes));
        assert_eq!(of_component.matches(&hash).count(), 2, "in the header and as a constant");
        let directory = dir.path().display().to_string();
        assert!(!of_component.contains(&directory), "no path of this machine");
        // The manifest that the cluster would return, which the client validates against.
        let manifest = aspen_functions::check(&bytes).unwrap();
        let unwrapped: String = of_wit.split("\\\n").map(str::trim_start).collect();
        for function in manifest.functions {
            assert!(unwrapped.contains(&format!("\"{function}\",")), "{function}");
        }
    }
}

/// Returns a component manifest like the one that a cluster would report.
fn manifest() -> Manifest {
    let field = |name: &str, ty| Field { name: name.into(), ty };
    let item = Type::Record(vec![field("name", Type::String), field("weight", Type::F32)]);
    let payment = Type::Variant(vec![
        ("cash".into(), None),
        ("card".into(), Some(Type::Record(vec![field("number", Type::String)]))),
    ]);
    let order = FunctionSignature {
        name: "place-order".into(),
        routing: Default::default(),
        digits: Default::default(),
        params: vec![
            field("items", Type::List(Box::new(item.clone()))),
            field("payment", payment.clone()),
            field("flags", Type::Flags(vec!["express".into(), "gift".into()])),
        ],
        result: Some(Type::Result(
            Some(Box::new(Type::U64)),
            Some(Box::new(Type::Enum(vec!["sold-out".into(), "closed".into()]))),
        )),
    };
    let first = FunctionSignature {
        name: "first".into(),
        routing: Default::default(),
        digits: Default::default(),
        params: vec![],
        result: Some(Type::Option(Box::new(Type::Tuple(vec![item, payment])))),
    };
    // Names that already have a meaning in Rust.
    let own = Type::Variant(vec![("self".into(), None), ("string".into(), Some(Type::String))]);
    let taken = FunctionSignature {
        name: "result".into(),
        params: vec![],
        result: Some(own),
        routing: Default::default(),
        digits: Default::default(),
    };
    // Names that WIT does not allow.
    let names = ["in_progress", "2xl", "A+", "A-", "", "\"it's\"  \\"];
    let payload = Some(Type::Enum(names.map(String::from).into()));
    let unusual = FunctionSignature {
        name: "unusual".into(),
        params: vec![],
        result: Some(Type::Variant(vec![("giftCard".into(), payload)])),
        routing: Default::default(),
        digits: Default::default(),
    };
    let component = ComponentHash::of(b"a component");
    Manifest { component, bytes: 11, functions: vec![order, first, taken, unusual], tables: vec![] }
}

#[test]
fn client_gen_quotes_the_names_of_cases() {
    let typescript = from_manifest(&manifest(), "shop", Language::Typescript).unwrap();
    assert!(typescript.contains(r#"| '"it\'s"  \\';"#), "{typescript}");
    assert!(typescript.contains("{ tag: 'giftCard'; val:"), "{typescript}");
    let python = from_manifest(&manifest(), "shop", Language::Python).unwrap();
    assert!(python.contains(r#""A-", "", "\"it's\"  \\"]"#), "{python}");
}

#[test]
fn client_gen_accepts_the_component_name_to_call() {
    let module = from_path(&wit("bank"), &named("team/bank-v2")).unwrap();
    for text in ["pub struct TeamBankV2 {", "Self::named(client, \"team/bank-v2\")"] {
        assert!(module.contains(text), "{text}");
    }
}

#[test]
fn client_gen_includes_types_from_used_interfaces() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("w.wit");
    let text = "package a:b;
        interface shapes { record point { x: u32, y: u32 } type line = list<point>; }
        world w { use shapes.{point, line as way}; export run: func(at: point, along: way) -> \
        point; }";
    std::fs::write(&path, text).unwrap();
    let module = from_path(&path, &Options::default()).unwrap();
    let once = |text: &str| assert_eq!(module.matches(text).count(), 1, "{text}: {module}");
    once("pub struct Point {");
    once("pub type Way = ");
    once("pub fn run(&self, ");
}

#[test]
fn client_gen_reports_errors() {
    let check = |file: &str, text: &str, options: Options, message: &str| {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(file);
        std::fs::write(&path, text).unwrap();
        let error = from_path(&path, &options).unwrap_err().to_string();
        assert!(error.contains(message), "{error:?} does not say {message:?}");
    };
    let world = |body: &str, message: &str| {
        let text = format!("package a:b; interface i {{ f: func(); }} world w {{ {body} }}");
        check("w.wit", &text, Options::default(), message);
    };
    world("export f: func() -> nothing-known;", "w.wit:1:");
    world("import i;", "world w exports no function");
    world("export i;", "exports interface a:b/i; export functions directly from the world");
    world("export f: async func();", "function \"f\" cannot be called: it is asynchronous");
    world(
        "resource r; export f: func(r: borrow<r>);",
        "\"f\" cannot be called: it uses a resource",
    );
    world("export f: func() -> stream<u8>;", "it uses a future or a stream");
    world(
        "export f: func(m: map<string, u32>);",
        "it uses a map, which is not supported: use list<tuple<K, V>>",
    );
    world("export f: func(l: list<u8, 4>);", "it uses a fixed-length list");
    // Each record contains the previous one twice, so 40 lines of WIT expand to a type with 2^40
    // parts.
    let twice = |level| format!("record r{} {{ a: r{level}, b: r{level} }}", level + 1);
    let doubled = |levels| (0..levels).map(twice).collect::<Vec<_>>().join(" ");
    let doubled =
        |levels| format!("record r0 {{ a: u8 }} {} export f: func(r: r{levels});", doubled(levels));
    world(&doubled(40), "\"f\" cannot be called: its types have more than 1000 elements");
    let long = ["u8"; 13].join(", ");
    world(&format!("export f: func(t: tuple<{long}>);"), "a tuple with more than 12 elements");
    world(
        "record w { x: u8 } export f: func(w: w);",
        "the client of w and type w would both be named W in Rust; choose a different client name",
    );
    let two = "package a:b; world x { export f: func(); } world y { export f: func(); }";
    check("two.wit", two, Options::default(), "select a world with --world");
    let world = Options { world: Some("z".into()), ..Options::default() };
    check("two.wit", two, world.clone(), "World `z` not found in package `a:b`");
    check("two.wit", two, Options { world: Some("y".into()), ..named("no name") }, "\"no name\"");
    check("two.wit", "package a:b;", Options::default(), "contains no worlds");
    check("a.wasm", "text", Options::default(), "file is not a WebAssembly component");
    check("a.wasm", "\0asm\x01\0\0\0", Options::default(), "a core WebAssembly module");
    let missing = from_path(Path::new("nowhere.wasm"), &world).unwrap_err().to_string();
    assert!(missing.starts_with("cannot read nowhere.wasm: "), "{missing}");
    let missing = from_path(Path::new("nowhere.wit"), &world).unwrap_err().to_string();
    assert!(missing.starts_with("cannot read nowhere.wit: "), "{missing}");
}

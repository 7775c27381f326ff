//! The TypeScript SDK, tested by `aspen test` and on a node.
//!
//! `languages/typescript` has functions with hand-written WIT, and `languages/declared` has those
//! that are declared in TypeScript. Both include the code of a guide.

use std::fs;

use crate::process::project::{Project, repository};
use crate::process::server::require;

/// The expected output of the SDK tour, which is identical for TypeScript and Python.
const TOUR: &str = include_str!("../languages/tour/tour.json");

fn project() -> Project {
    let tools = repository("examples/bank-js/node_modules");
    require(tools.exists(), "rolldown");
    Project::new("typescript", &tools)
}

/// Checks that the build fails with this `app.ts`, and explains why.
fn refuse(project: &Project, source: &str, message: &str) {
    let imports = "import { mutation, store, t } from './aspen-guest/index.ts';";
    project.write("app.ts", &format!("{imports}\n{source}\n"));
    let output = project.aspen(&["build", "app"]);
    assert!(!output.is_success && output.errors.contains(message), "{source}: {output:?}");
}

/// Returns a project with the functions of `languages/typescript`, and their WIT.
fn project_with_wit() -> Project {
    let project = project();
    project.add_sources("typescript");
    project.add_guide("tables-typescript.md", "ts", "guide.ts");
    project.write("tour.json", TOUR);
    for vectors in ["vectors.json", "table-vectors.json"] {
        fs::copy(repository("guest-sdk").join(vectors), project.file(vectors)).unwrap();
    }
    fs::remove_file(project.file("app.test.ts")).unwrap();
    project.write("app.ts", "export * from './probes.ts';\nexport * from './tour.ts';\n");
    let probes = include_str!("../languages/typescript/probes.wit");
    let tour = include_str!("../languages/tour/tour.wit");
    project.write("wit/app.wit", &format!("package example:app;\nworld app {{\n{probes}{tour}"));
    project.write("wit/deps/aspen-function/aspen.wit", include_str!("../../../../wit/aspen.wit"));
    project
}

/// Creates version 1 of the guide's `passenger` table.
fn add_old_passengers(project: &Project) {
    let text = r#"(component
        (core module $m (func (export "f") (param i32) (result i32) local.get 0))
        (core instance $i (instantiate $m))
        (func (export "same-u32") (param "n" u32) (result u32) (canon lift (core func $i "f"))))"#;
    let schema = serde_json::json!({
        "name": "passenger", "version": 1, "key": ["id"],
        "fields": [{"name": "id", "type": "string"}, {"name": "name", "type": "string"}],
    });
    let mut component = wat::parse_str(text).unwrap();
    aspen_tables::component::append_schemas(&mut component, &schema.to_string());
    fs::write(project.file("old.wasm"), component).unwrap();
    let rows: String = (0..150).map(|id| format!("p{id},Ann Lee\n")).collect();
    project.write("old.csv", &format!("id,name\n{rows}"));
    project.succeed(&["upload", "app/old.wasm", "--name", "ts"]);
    project.succeed(&["table", "import", "passenger", "app/old.csv"]);
}

/// Runs the SDK's tests with `aspen test`, then shows that a node gives the same results.
#[test]
fn process_typescript_function_behaves_the_same_in_tests_and_on_a_node() {
    let project = project_with_wit();
    project.succeed(&["test", "app"]);

    let _cluster = project.start_cluster();
    add_old_passengers(&project);
    project.succeed(&["upload", "app/app.wasm", "--name", "ts", "--allow-data-loss"]);
    let rows = project.succeed(&["table", "export", "passenger"]);
    assert_eq!(rows.matches(r#""names":["Ann","Lee"],"miles":0"#).count(), 150, "{rows}");

    let call = |args: &[&str]| project.aspen(&[&["call", "ts", "--key", "{t}"], args].concat());
    assert_eq!(call(&["same-u32", "2147483648"]).text, "2147483648");
    assert_eq!(call(&["same-s64", "--", "-5"]).text, "-5");
    assert_eq!(call(&["evaluate", "tables.book('t', 'p1', '7A', 90)"]).text, "1");
    let ids = [(); 2].map(|()| call(&["evaluate", "crypto.randomUUID()"]).text);
    assert_ne!(ids[0], ids[1]);
    call(&["as-u8", "throw new Error('no')"]);
    let statistics = project.succeed(&["function", "stats", "ts"]);
    assert!(statistics.contains("as-u8: 1 faults: threw an uncaught exception"), "{statistics}");

    let results: Vec<String> = serde_json::from_str(TOUR).unwrap();
    for (step, result) in (1..).zip(results) {
        let output = call(&["tour", "t", &step.to_string()]);
        assert!(output.text == result || output.errors.contains(&result), "{step}: {output:?}");
    }
    project.succeed(&["auth", "role", "reader", "read"]);
    assert_eq!(call(&["tour", "t", "0"]).text, "root admin");
}

#[test]
fn process_typescript_declarations_define_the_interface() {
    let project = project();
    project.add_sources("declared");
    project.add_guide("functions-typescript.md", "ts", "guide.ts");
    let template = fs::read_to_string(project.file("app.ts")).unwrap();
    let exports = "export * from './guide.ts';\nexport * from './more.ts';\n";
    project.write("app.ts", &format!("{template}{exports}"));
    project.succeed(&["test", "app"]);
    project.succeed(&["build", "app", "-o", "app/again.wasm"]);
    let [first, again] = ["app.wasm", "again.wasm"].map(|it| fs::read(project.file(it)).unwrap());
    assert!(first == again, "equal sources give another component");

    let _cluster = project.start_cluster();
    project.succeed(&["upload", "app/app.wasm", "--name", "ts"]);
    assert_eq!(project.succeed(&["call", "ts", "publish", "ada", "Notes", "text"]), "1");
    project.succeed(&["call", "ts", "edit", "ada", "1", r#"{summary: some("short")}"#]);
    let latest = project.succeed(&["query", "ts", "latest", "ada"]);
    assert!(latest.contains(r#"title: "Notes", body: "text", summary: some("short")"#), "{latest}");
    let client = project.succeed(&["function", "client-gen", "app/app.wasm", "--lang", "python"]);
    assert!(client.contains("class Post") && client.contains("Adds a post"), "{client}");
    assert!(client.contains(r#"Literal["in_progress", "Done", "done", "2 €""#), "{client}");
    let payment = r#"("giftCard", {type: 0.5})"#;
    assert_eq!(project.succeed(&["query", "ts", "same-payment", payment]), payment);
    project.check_reuse("ts");

    project.succeed(&["put", "t", "x"]);
    let fault = project.aspen(&["call", "ts", "add", "t", "5"]).errors;
    assert!(fault.contains("app.ts:10: RangeError: value is not 8 bytes long"), "{fault}");
}

#[test]
fn process_typescript_build_explains_mistakes() {
    let project = project();
    for (source, message) in [
        ("Buffer.from('a');", "Cannot find name 'Buffer'"),
        ("(async () => store.put('k', ''))();", "no-floating-promises"),
        ("['k'].forEach(async (key) => store.put(key, ''));", "no-misused-promises"),
        ("export function add() {}", "declare one with mutation or query"),
        (
            "store.get('k');",
            "not available at the top level of a module\n    at <anonymous> (app.ts:2)",
        ),
        ("export const f = mutation({ args: { '2xl': t.bool }, handler() {} });", "f.2xl cannot"),
        (
            "export const f = mutation({ args: { n: t.f64 }, tag: 'n', handler() {} });",
            "its @tag must be",
        ),
    ] {
        refuse(&project, source, message);
    }

    let wit = "package example:app;
        world app {
            record order { gift-wrap: bool }
            export quote: func(shop: string, item: string, cents: u64, order: order) -> string;
        }";
    project.write("wit/app.wit", wit);
    let quote = |params: &str, body: &str| format!("export const quote = ({params}) => {body};");
    for (source, message) in [
        (
            quote("item: string, shop: string", "item + shop"),
            "but in WIT (shop, item, cents, order)",
        ),
        (quote("a: string, b: string, cents: number", "a"), "'bigint' is not assignable"),
        (quote("a: string, b: string, c: bigint, d: { giftwrap: boolean }", "a"), "giftwrap"),
        (quote("", "5"), "'number' is not assignable"),
        ("export const other = 1;".into(), "Property 'quote' does not exist"),
    ] {
        refuse(&project, &source, message);
    }
}

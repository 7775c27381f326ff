//! The Python SDK, tested by `aspen test` and on a node.
//!
//! `languages/python` has functions with hand-written WIT, and `languages/decorated` has those that
//! are declared in Python. The tests of each share one component, because building and compiling it
//! takes a minute.

use std::fs;
use std::process::Command;

use crate::process::project::{Project, repository};
use crate::process::server::require;

fn project() -> Project {
    let compiler = repository("examples/bank-py/.venv");
    require(compiler.exists(), "componentize-py");
    Project::new("python", &compiler)
}

/// Runs the project's tests, which must include those of these modules.
fn run_tests(project: &Project, modules: &[&str]) {
    let output = project.aspen(&["test", "app", "--", "--verbose"]);
    let printed = format!("{}{}", output.text, output.errors);
    assert!(output.is_success, "{printed}");
    for module in modules {
        assert!(printed.contains(&format!("(test_{module}.")), "{module} did not run: {printed}");
    }
}

#[test]
fn process_python_sdk_passes_its_tests_in_the_component() {
    let project = project();
    project.add_sources("python");
    for vectors in ["vectors.json", "table-vectors.json"] {
        fs::copy(repository("guest-sdk").join(vectors), project.file(vectors)).unwrap();
    }
    project.write("tour.json", include_str!("../languages/tour/tour.json"));
    fs::remove_file(project.file("test_app.py")).unwrap();
    let probes = include_str!("../languages/python/probes.wit");
    project.write("wit/app.wit", &format!("package example:app;\nworld app {{\n{probes}"));
    project.write("wit/deps/aspen-function/aspen.wit", include_str!("../../../../wit/aspen.wit"));
    let world = "class WitWorld(probes.Probes, wit_world.WitWorld): pass";
    project.write("app.py", &format!("import probes\nimport wit_world\n{world}\n"));

    let mut wheels = Command::new("python3");
    assert!(wheels.arg("wheels.py").current_dir(project.file("")).status().unwrap().success());
    let requirements = "--no-index\n--find-links wheels\npinned==1.0\ntzdata==1.0\n";
    project.write("requirements.txt", requirements);
    run_tests(&project, &["build", "differences", "harness", "selections", "tables", "vectors"]);
}

#[test]
fn process_python_sdk_derives_the_interface_from_decorators() {
    let project = project();
    project.add_sources("decorated");
    project.add_guide("functions-python.md", "python", "guide.py");
    let template = fs::read_to_string(project.file("app.py")).unwrap();
    project.write("app.py", &format!("{template}import guide, more\n"));
    run_tests(&project, &["app", "decorated", "mistakes"]);

    let _cluster = project.start_cluster();
    project.succeed(&["upload", "app/app.wasm", "--name", "py", "--timeout", "5m"]);
    assert_eq!(project.succeed(&["call", "py", "publish", "ada", "Notes", "text"]), "1");
    project.succeed(&["call", "py", "edit", "ada", "1", r#"{summary: some("short")}"#]);
    let latest = project.succeed(&["query", "py", "latest", "ada", "none"]);
    assert!(latest.contains(r#"summary: some("short"), likes: 0"#), "{latest}");
    project.check_reuse("py");
    let client = project.succeed(&["function", "client-gen", "app/app.wasm", "--lang", "python"]);
    assert!(client.contains("class Post") && client.contains("Adds a post"), "{client}");
    assert!(client.contains("author: str, limit: typing.Optional[int] = None"), "{client}");
    assert!(client.contains(r#"Literal["2 €", "USD", "in_kind", "usd"]"#), "{client}");
}

//! The Python SDK, tested by `aspen test` and on a node.
//!
//! `languages/python` has functions with hand-written WIT, and `languages/decorated` has those that
//! are declared in Python. The tests of each share one component, because building and compiling it
//! takes a minute.

use std::fs;
use std::process::Command;

use aspen_testbed::{Process, output};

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

/// Calls a function with `psql`, and passes more digits than its parameters declare.
fn check_gateway(project: &Project) {
    let mut gateway = project.command(&["gateway", "--listen", "127.0.0.1:0"]);
    let gateway = Process::start(&mut gateway).unwrap();
    let announced = gateway.output();
    let port = announced.trim().rsplit(':').next().unwrap();
    let ticket = fs::read_to_string(project.file("../cluster/ticket")).unwrap();
    let total = |arguments: &str| {
        let mut psql = Command::new("psql");
        psql.env("PGPASSWORD", ticket.trim()).args(["-h", "127.0.0.1", "-p", port, "-U", "app"]);
        let call = format!("CALL py.total({arguments})");
        output(psql.args(["-v", "VERBOSITY=verbose", "-XAtc", &call]))
    };

    assert_eq!(total(r#"1.25, '[["tax", 0.5]]'"#).unwrap(), "1.75");
    let error = total(r#"1.25, '[["tax", 0.505]]'"#).unwrap_err().to_string();
    assert!(error.contains("22023") && error.contains("argument rest.1: 0.505"), "{error}");
    let refused = project.aspen(&["query", "py", "total", "1.255"]).errors;
    assert!(refused.contains("argument first: 1.255 has more than 2 decimal places"), "{refused}");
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
    check_gateway(&project);
    let client = project.succeed(&["function", "client-gen", "app/app.wasm", "--lang", "python"]);
    assert!(client.contains("class Post") && client.contains("Adds a post"), "{client}");
    assert!(client.contains("author: str, limit: typing.Optional[int] = None"), "{client}");
    assert!(client.contains(r#"Literal["2 €", "USD", "in_kind", "usd"]"#), "{client}");
}

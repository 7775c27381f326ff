//! `aspen dev --watch`, with a build script that the test controls, and the shared code cache.
//!
//! `docs/guides/edit-loop.md` runs the same command on a real project.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use crate::process::server::{ASPEN, Server, path, require, run};

const PATIENCE: Duration = Duration::from_secs(60);

/// Rewrites a generated source, then receives the component from the test, or fails without one.
const SCRIPT: &str = r#"import pathlib, socket, sys
pathlib.Path("shop/generated.py").write_text("")
test = socket.socket(socket.AF_UNIX)
test.connect("builds")
component = test.makefile("rb").read() or sys.exit("syntax error")
pathlib.Path("shop/shop.wasm").write_bytes(component)
print("shop/shop.wasm")
"#;

/// Returns a component whose only function traps, with a table whose key has the given type.
fn component(function: &str, key: &str) -> Vec<u8> {
    let text = format!(
        r#"(component (core module $m (func (export "f") unreachable))
            (core instance $i (instantiate $m))
            (func (export "{function}") (canon lift (core func $i "f"))))"#
    );
    let schema = serde_json::json!({
        "name": "item", "version": 1, "key": ["id"], "fields": [{"name": "id", "type": key}],
    });
    let mut component = wat::parse_str(text).unwrap();
    aspen_tables::component::append_schemas(&mut component, &schema.to_string());
    component
}

/// `aspen dev --watch`, whose cluster and clients are inside the watched project.
struct Watcher {
    child: Child,
    project: PathBuf,
    lines: Receiver<String>,
    builds: Receiver<UnixStream>,
}

impl Watcher {
    fn start(root: &Path) -> Watcher {
        let project = root.join("shop");
        fs::create_dir_all(project.join("aspen_guest")).unwrap();
        fs::write(project.join("aspen_guest/build.py"), SCRIPT).unwrap();
        fs::write(project.join("generated.py"), "").unwrap();
        let (listener, (started, builds)) = (UnixListener::bind(root.join("builds")), channel());
        let listener = listener.unwrap();
        std::thread::spawn(move || {
            listener.incoming().try_for_each(|it| started.send(it.unwrap()))
        });
        let (output, writer) = std::io::pipe().unwrap();
        let mut command = Command::new(ASPEN);
        command.args(["dev", "shop/cluster", "--shards", "1", "--watch", "shop"]).current_dir(root);
        command.args(["--client", "shop/client.py", "--client", "shop/client.ts"]);
        let child = command.stdout(writer.try_clone().unwrap()).stderr(writer).spawn().unwrap();
        let (mut output, (printed, lines)) = (BufReader::new(output).lines(), channel());
        std::thread::spawn(move || output.try_for_each(|line| printed.send(line.unwrap())));
        Watcher { child, project, lines, builds }
    }

    fn next_build(&self) -> UnixStream {
        self.builds.recv_timeout(PATIENCE).expect("a build starts")
    }

    fn save(&self, text: &str) {
        fs::write(self.project.join("app.py~"), text).unwrap();
        fs::rename(self.project.join("app.py~"), self.project.join("app.py")).unwrap();
    }

    /// Returns the output up to and including the line that contains `text`.
    fn until(&self, text: &str) -> String {
        let mut output = String::new();
        while !output.contains(text) {
            output += &self.lines.recv_timeout(PATIENCE).expect(&output);
            output.push('\n');
        }
        output
    }

    /// Checks that the cluster and the clients have the function, and that its calls are logged.
    fn runs(&self, function: &str) {
        let called = run(&self.project.join("cluster"), &["call", "shop", function, "--key", "k"]);
        assert_eq!(called.0, 7, "{called:?}");
        let output = self.until(&format!("shop {function} faulted"));
        assert!(!output.contains("building"), "nothing was saved: {output}");
        for (client, prefix) in [("client.py", "def "), ("client.ts", " ")] {
            let text = fs::read_to_string(self.project.join(client)).unwrap();
            assert!(text.contains(&format!("{prefix}{function}(")), "{text}");
        }
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        // The process has usually exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn process_dev_deploys_the_last_good_save() {
    require(Command::new("python3").arg("-V").output().is_ok(), "python3");
    let root = tempfile::tempdir().unwrap();
    let mut dev = Watcher::start(root.path());
    dev.next_build().write_all(&component("first", "string")).unwrap();
    assert!(dev.until("uploaded").contains("table item: "));
    dev.runs("first");
    let mode = |file| dev.project.join(file).metadata().unwrap().mode();
    assert_eq!(["client.py", "shop.wasm"].map(mode), [mode("generated.py"); 2]);

    dev.save("a compile error");
    drop(dev.next_build());
    assert!(dev.until("build failed; shop runs sha256:").contains("syntax error"));
    dev.runs("first");

    dev.save("another primary key");
    dev.next_build().write_all(&component("refused", "u64")).unwrap();
    assert!(dev.until("upload failed; shop runs sha256:").contains("item"));
    dev.runs("first");

    // Saving the same text retries.
    dev.save("another primary key");
    let mut stale = dev.next_build();
    dev.save("saved during a build");
    stale.write_all(&component("stale", "string")).unwrap();
    drop(stale);
    dev.next_build().write_all(&component("second", "string")).unwrap();
    dev.until("uploaded");
    dev.runs("second");
    let history = run(&dev.project.join("cluster"), &["function", "history", "shop"]).1;
    assert_eq!(history.lines().count(), 2, "{history}");

    dev.save("interrupted");
    let mut build = dev.next_build();
    build.set_read_timeout(Some(PATIENCE)).unwrap();
    Command::new("kill").args(["-INT", &dev.child.id().to_string()]).status().unwrap();
    assert_eq!(build.read(&mut [0]).unwrap(), 0, "the script is killed");
    assert!(dev.child.wait().unwrap().success());
    assert_eq!(Vec::from_iter(&dev.lines), ["building shop"]);
}

#[test]
fn process_dev_checks_the_project_before_it_creates_a_cluster() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("cluster");
    for (args, remedy) in [
        (&["missing"][..], "aspen new"),
        (&[".", "--name", "no spaces"], "--name"),
        (&[".", "--client", "client.go"], ".rs, .ts or .py"),
        (&[".", "--client", "missing/client.rs"], "directory does not exist"),
    ] {
        let refused = Server::try_start(&[&["dev", path(&dir), "--watch"], args].concat());
        let refused = refused.err().unwrap();
        assert!(refused.contains(remedy) && !dir.exists(), "{refused}");
    }
}

#[test]
fn process_clusters_on_one_machine_share_compiled_code() {
    let root = tempfile::tempdir().unwrap();
    let (root, file) = (root.path(), root.path().join("shop.wasm"));
    fs::write(&file, component("first", "string")).unwrap();
    let upload = |cluster: &str, home: &Path| {
        let (dir, mut command) = (root.join(cluster), Command::new(ASPEN));
        command.args(["dev", path(&dir), "--shards", "1"]).env_clear().env("HOME", home);
        let _server = Server::start_by(command).unwrap();
        assert_eq!(run(&dir, &["upload", path(&file), "--name", "shop"]).0, 0);
    };
    let inodes = |dir: &str| {
        let files = fs::read_dir(root.join(dir)).into_iter().flatten();
        Vec::from_iter(files.map(|file| file.unwrap().metadata().unwrap().ino()))
    };
    upload("first", root);
    let compiled = inodes(".cache/aspen/code");
    assert_eq!(compiled.len(), 1);
    upload("second", root);
    assert_eq!((inodes(".cache/aspen/code"), inodes("second/node-1/modules")), (compiled, vec![]));
    upload("service", Path::new("/dev/null"));
    assert_eq!(inodes("service/node-1/modules").len(), 1, "it has no home directory");
}

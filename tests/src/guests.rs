//! Builds the examples and fixtures once per nextest run, or once per process without nextest.
//!
//! Uses the same code as `aspen build`. Cargo's lock makes building safe in concurrent test
//! processes. The target directory is `target/guests`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

use aspen_toolchain::build::{BuildOptions, build};
use bytes::Bytes;

static BUILT: Mutex<BTreeMap<String, Vec<u8>>> = Mutex::new(BTreeMap::new());

/// Returns the directory of a guest: the fixture `tests/guests/NAME`, or else `examples/NAME`.
pub fn source(name: &str) -> PathBuf {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    let fixture = tests.join("guests").join(name);
    if fixture.join("Cargo.toml").exists() { fixture } else { tests.join("../examples").join(name) }
}

/// Returns the component built from the guest in [`source`].
///
/// # Panics
/// Panics if the build fails. The message lists the tools to install.
pub fn component(name: &str) -> Vec<u8> {
    let mut built = BUILT.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
    if let Some(component) = built.get(name) {
        return component.clone();
    }
    let component = build_once(name);
    built.insert(name.to_string(), component.clone());
    component
}

/// Like [`component`], without its routing declarations.
pub fn undeclared(name: &str) -> Vec<u8> {
    let mut bytes = component(name);
    let section = aspen_core::function::ROUTING_SECTION.as_bytes();
    let at = bytes.windows(section.len()).rposition(|it| it == section);
    bytes[at.expect("the component declares its routing")] = b'-';
    bytes
}

/// Builds a component unless another process in this nextest run already has. Even a no-op Cargo
/// build takes half a second.
fn build_once(name: &str) -> Vec<u8> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    // The file holds the run id followed by the component.
    let kept = root.join(format!("target/guests/{name}.of-run"));
    let run = std::env::var("NEXTEST_RUN_ID").ok();
    if let (Some(run), Ok(bytes)) = (&run, fs::read(&kept))
        && let Some(component) = bytes.strip_prefix(run.as_bytes())
    {
        return component.to_vec();
    }
    let component = match build(&source(name), &BuildOptions::default()) {
        Ok(built) => built.component,
        Err(error) => panic!("cannot build {name}: {error}"),
    };
    if let Some(run) = run {
        let own = kept.with_extension(std::process::id().to_string());
        // If this fails, the next process simply builds again.
        let _ = fs::write(&own, [run.as_bytes(), &component].concat())
            .and_then(|()| fs::rename(own, kept));
    }
    component
}

/// Copies the examples' compiled macros to a new target directory, which saves half a minute.
/// WebAssembly crates are not copied.
pub fn copy_macros(target: &Path) {
    let (macros, half) = (target.join("release"), target.join("release.new"));
    if macros.exists() {
        return;
    }
    component("echo");
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/guests");
    // Take the same lock as `aspen build`.
    let lock = fs::File::create(examples.join("aspen-lock")).unwrap();
    lock.lock().unwrap();
    if !macros.exists() {
        fs::create_dir_all(&half).unwrap();
        // Preserve the timestamps, which Cargo uses to check freshness.
        let copied =
            Command::new("cp").arg("-pR").arg(examples.join("release/.")).arg(&half).status();
        assert!(copied.unwrap().success());
        // A concurrent build may have created the directory; it then compiles the macros itself.
        let renamed = fs::rename(half, &macros);
        assert!(macros.exists(), "{renamed:?}");
    }
}

/// Pads a component with a custom section of `size` zeros plus eight bytes of header.
pub fn padded(component: &[u8], size: usize) -> Bytes {
    let mut bytes = component.to_vec();
    // Encode a custom section (ID 0): size as a five-byte LEB128, name length, name and content.
    let content = (size + 2) as u32;
    let seven = |shift: u32| (content >> shift) as u8 & 0x7f;
    bytes.extend([0, seven(0) | 0x80, seven(7) | 0x80, seven(14) | 0x80, seven(21) | 0x80]);
    bytes.extend([seven(28), 1, b'p']);
    bytes.resize(bytes.len() + size, 0);
    bytes.into()
}

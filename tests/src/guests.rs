//! The example functions as components, built once per run of nextest, else once per test process.
//!
//! Keeps the promises of `aspen build`, because it is the same code. Cargo's own lock makes it safe
//! to use from several test processes at once; the target folder is `target/guests`.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;

use aspen::build::{BuildOptions, build};
use bytes::Bytes;

static BUILT: Mutex<BTreeMap<String, Vec<u8>>> = Mutex::new(BTreeMap::new());

/// The component of `examples/NAME`.
///
/// # Panics
/// If it cannot be built: the message names the programs to install.
pub fn component(name: &str) -> Vec<u8> {
    let mut built = BUILT.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
    if let Some(component) = built.get(name) {
        return component.clone();
    }
    let component = build_once(name);
    built.insert(name.to_string(), component.clone());
    component
}

/// Builds a component, unless another process of this run of nextest has. Cargo takes half a second to find nothing to do.
fn build_once(name: &str) -> Vec<u8> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    // The id of the run, then the component.
    let kept = root.join(format!("target/guests/{name}.of-run"));
    let run = std::env::var("NEXTEST_RUN_ID").ok();
    if let (Some(run), Ok(bytes)) = (&run, fs::read(&kept))
        && let Some(component) = bytes.strip_prefix(run.as_bytes())
    {
        return component.to_vec();
    }
    let component = match build(&root.join("examples").join(name), &BuildOptions::default()) {
        Ok(built) => built.component,
        Err(error) => panic!("cannot build {name}: {error}"),
    };
    if let Some(run) = run {
        let own = kept.with_extension(std::process::id().to_string());
        // Without the file the next process builds too.
        let _ = fs::write(&own, [run.as_bytes(), &component].concat())
            .and_then(|()| fs::rename(own, kept));
    }
    component
}

/// Gives a new target folder the macros that were compiled for the examples, which saves half a minute. No crate for
/// WebAssembly is copied.
pub fn copy_macros(target: &Path) {
    let (macros, half) = (target.join("release"), target.join("release.new"));
    if macros.exists() {
        return;
    }
    component("echo");
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/guests");
    // The lock of `aspen build`.
    let lock = fs::File::create(examples.join("aspen-lock")).unwrap();
    lock.lock().unwrap();
    if !macros.exists() {
        fs::create_dir_all(&half).unwrap();
        // With their times, by which cargo knows that they are fresh.
        let copied =
            Command::new("cp").arg("-pR").arg(examples.join("release/.")).arg(&half).status();
        assert!(copied.unwrap().success());
        fs::rename(half, macros).unwrap();
    }
}

/// The same component, larger by a custom section of `size` zeros and eight bytes at its end.
pub fn padded(component: &[u8], size: usize) -> Bytes {
    let mut bytes = component.to_vec();
    // Section 0: its size in five bytes (LEB128), then the length of its name, the name, and the content.
    let content = (size + 2) as u32;
    let seven = |shift: u32| (content >> shift) as u8 & 0x7f;
    bytes.extend([0, seven(0) | 0x80, seven(7) | 0x80, seven(14) | 0x80, seven(21) | 0x80]);
    bytes.extend([seven(28), 1, b'p']);
    bytes.resize(bytes.len() + size, 0);
    bytes.into()
}

//! Compile bombs are rejected while the node continues to serve requests.
//!
//! A component that exceeds the upload limits never reaches the compiler. A component that is
//! within those limits but is still too expensive to compile is stopped by the resource limits of
//! the compiler process.

use std::cell::Cell;
use std::fs;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use aspen_functions::{COMPILE_MEMORY_MIB, CompileCheck, CompileError, Level, check};
use rustix::process::{Pid, Signal, kill_process};

use crate::process::server::{ASPEN, Server};

/// Low limits keep the tests short.
const SECONDS: u64 = 2;

fn component(functions: &str) -> Vec<u8> {
    let text = format!(
        r#"(component (core module $m {functions} (func (export "run")))
            (core instance $i (instantiate $m))
            (func (export "run") (canon lift (core func $i "run"))))"#
    );
    wat::parse_str(text).unwrap()
}

fn locals(count: usize) -> String {
    format!("(local {})", "i32 ".repeat(count))
}

/// Returns nested loops with `inside` as the innermost body.
fn nested(depth: usize, inside: &str) -> String {
    format!("{}{inside}{}", "(loop ".repeat(depth), ")".repeat(depth))
}

/// Returns a component that is within all limits but expensive to compile. Its functions have the
/// maximum size, the maximum number of locals, and nested loops.
fn hard(functions: usize) -> Vec<u8> {
    let group = nested(240, "(local.set 1 (i32.add (local.get 2) (local.get 3)))");
    let body = format!("(func {} {})", locals(1000), group.repeat(84));
    component(&body.repeat(functions))
}

fn run(
    check: CompileCheck,
    level: Level,
    component: &[u8],
    is_canceled: &dyn Fn() -> bool,
) -> Result<(), CompileError> {
    let permit = check.permit(component, is_canceled)?;
    check.run(&permit, level, component, None, is_canceled)
}

fn apart() -> CompileCheck {
    CompileCheck::new(ASPEN, "compile-check").with_limits(SECONDS, COMPILE_MEMORY_MIB)
}

/// Returns the unreaped children of a process.
fn children(of: u32) -> Vec<u32> {
    let ids = fs::read_dir("/proc")
        .unwrap()
        .filter_map(|entry| entry.unwrap().file_name().to_str()?.parse::<u32>().ok());
    let is_child = |id: &u32| {
        // The fourth field is the parent's process ID. The second field may contain spaces.
        let stat = fs::read_to_string(format!("/proc/{id}/stat")).unwrap_or_default();
        let parent =
            stat.rsplit_once(')').and_then(|(_, rest)| rest.split(' ').nth(2)?.parse().ok());
        parent == Some(of)
    };
    ids.filter(is_child).collect()
}

#[test]
fn bombs_over_the_limits_are_rejected_before_compilation() {
    let refused = |bytes: Vec<u8>, what: &str| {
        let start = Instant::now();
        let error = check(&bytes).unwrap_err().to_string();
        assert!(error.contains(what), "{error}");
        assert!(start.elapsed() < Duration::from_secs(20), "{:?}", start.elapsed());
    };
    // Without the upload limits, compiling these components took 243 s, 43 s and 4.9 GB of memory.
    let loops = format!("(func {} {})", locals(1000), nested(0, "(loop) ").repeat(60_000));
    refused(component(&loops), "bytes in one function");
    refused(component(&format!("(func {})", nested(4681, ""))), "nested blocks");
    let ifs = "(if (local.get 0) (then (local.set 1 (i32.const 1))))".repeat(60_000);
    refused(component(&format!("(func {} {ifs})", locals(2000))), "bytes in one function");
    let ifs = "(if (local.get 0) (then (local.set 1 (i32.const 1))))".repeat(4_000);
    refused(component(&format!("(func {} {ifs})", locals(2000))), "locals");
}

#[test]
fn bomb_within_the_limits_hits_the_compile_timeout() {
    let bomb = hard(24);
    check(&bomb).unwrap();
    let start = Instant::now();
    let error = run(apart(), Level::None, &bomb, &|| false).unwrap_err();
    assert!(matches!(error, CompileError::TooSlow { .. }), "{error}");
    assert_eq!(error.to_string(), "component takes more than 2 s to compile");
    assert!(start.elapsed() < Duration::from_secs(60), "{:?}", start.elapsed());
}

#[test]
fn bomb_within_the_limits_hits_the_compiler_memory_cap() {
    // The limit includes the binary, so find the smallest one that a harmless component needs.
    let mut checks = (64..COMPILE_MEMORY_MIB).step_by(16).map(|mib| apart().with_limits(60, mib));
    let fits =
        |check: &CompileCheck| run(check.clone(), Level::Speed, &component(""), &|| false).is_ok();
    let apart = checks.find(fits).unwrap();
    let error = run(apart, Level::Speed, &hard(24), &|| false).unwrap_err();
    assert!(matches!(error, CompileError::TooLarge { .. }), "{error}");
}

#[test]
fn valid_component_passes_and_invalid_one_reports_the_cause() {
    run(apart(), Level::None, &component(""), &|| false).unwrap();
    run(apart(), Level::Speed, &component(""), &|| false).unwrap();
    let error = run(apart(), Level::None, b"\0asm\x0d\0\x01\0\xff", &|| false).unwrap_err();
    assert!(matches!(error, CompileError::Uncompilable { .. }), "{error}");
    let nowhere = CompileCheck::new("/does/not/exist", "compile-check");
    let error = run(nowhere, Level::None, &component(""), &|| false).unwrap_err();
    assert!(matches!(error, CompileError::Start { .. }), "{error}");
}

#[test]
fn abandoned_upload_leaves_no_process() {
    // Use a unique limit, by which this test can identify its own compiler process.
    let apart = apart().with_limits(37, COMPILE_MEMORY_MIB);
    let ours = || {
        let all = children(std::process::id()).into_iter();
        let line = |id: u32| fs::read_to_string(format!("/proc/{id}/cmdline")).unwrap_or_default();
        all.filter(|id| line(*id).contains("\x00none\x0037\x00")).count()
    };
    // Assembling the component takes seconds, which must not count as cancellation time.
    let bomb = hard(24);
    let (start, most) = (Instant::now(), Cell::new(0));
    let is_canceled = || {
        most.set(most.get().max(ours()));
        // Do not cancel until the compiler process has started.
        most.get() > 0 && start.elapsed() > Duration::from_millis(300)
    };
    let error = run(apart, Level::None, &bomb, &is_canceled).unwrap_err();
    assert!(matches!(error, CompileError::Canceled), "{error}");
    assert_eq!((most.get(), ours()), (1, 0));
    assert!(start.elapsed() < Duration::from_secs(20), "{:?}", start.elapsed());
}

/// A node process, killed on drop.
struct Node(Server);

impl Node {
    fn start(dir: &Path) -> Node {
        let mut command = Command::new(ASPEN);
        command.args(["dev", dir.to_str().unwrap()]);
        // With a shared cache, tests that upload the same bomb would wait for each other.
        command.env("ASPEN_CACHE_DIR", dir.join("cache"));
        Node(Server::start_by(command).unwrap())
    }

    /// Waits for the node's compiler process. Until that process calls `exec`, it is a copy of the
    /// node, including open files.
    fn compiling(&self) -> u32 {
        let until = Instant::now() + Duration::from_secs(20);
        let words = |id: u32| fs::read_to_string(format!("/proc/{id}/cmdline")).unwrap_or_default();
        let runs = |child: &u32| words(*child) != words(self.0.id());
        loop {
            if let Some(child) = children(self.0.id()).into_iter().find(runs) {
                return child;
            }
            assert!(Instant::now() < until, "no process compiles");
            thread::sleep(Duration::from_millis(5));
        }
    }
}

fn aspen(dir: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(ASPEN);
    command.arg("--connect").arg(dir).args(args).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

#[test]
fn node_serves_while_it_compiles_a_bomb_and_stops_without_waiting_for_it() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("cluster");
    let file = directory.path().join("bomb.wasm");
    fs::write(&file, hard(28)).unwrap();
    let node = Node::start(&dir);
    let upload = ["upload", file.to_str().unwrap(), "--name", "bomb"];

    let uploading = aspen(&dir, &upload).spawn().unwrap();
    let compiling = node.compiling();
    let files = fs::read_dir(format!("/proc/{compiling}/fd")).unwrap();
    let files = files.map(|file| fs::read_link(file.unwrap().path()).unwrap());
    let files: Vec<_> = files.map(|file| file.display().to_string()).collect();
    // Ignore pipes, which may be inherited from the test itself.
    let of_node =
        |file: &&String| file.starts_with("socket") || file.starts_with(dir.to_str().unwrap());
    assert_eq!(files.iter().find(of_node), None, "it has {files:?}");
    let mut served = 0;
    while children(node.0.id()).contains(&compiling) {
        let put = aspen(&dir, &["put", "key", "value"]).output().unwrap();
        assert!(put.status.success(), "{}", text(&put));
        served += 1;
    }
    let uploaded = uploading.wait_with_output().unwrap();
    assert_eq!(uploaded.status.code(), Some(2));
    assert!(text(&uploaded).contains("takes more than 10 s to compile"), "{}", text(&uploaded));
    assert!(served > 3, "{served} requests served meanwhile");

    let mut uploading = aspen(&dir, &upload).spawn().unwrap();
    let compiling = node.compiling();
    let start = Instant::now();
    node.0.interrupt();
    assert!(start.elapsed() < Duration::from_secs(20), "{:?}", start.elapsed());
    assert!(!Path::new(&format!("/proc/{compiling}")).exists(), "it is gone with the node");
    uploading.kill().unwrap();
    uploading.wait().unwrap();
}

/// A killed node cannot clean up, so its child process must detect that the node has died.
#[test]
fn process_exits_when_its_node_is_killed() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("cluster");
    let file = directory.path().join("bomb.wasm");
    fs::write(&file, hard(28)).unwrap();
    let node = Node::start(&dir);
    let upload = ["upload", file.to_str().unwrap(), "--name", "bomb"];
    let mut uploading = aspen(&dir, &upload).spawn().unwrap();
    let compiling = node.compiling();
    drop(node);
    let until = Instant::now() + Duration::from_secs(20);
    let is_running = || {
        let stat = fs::read_to_string(format!("/proc/{compiling}/stat")).unwrap_or_default();
        // The orphaned process may remain a zombie if its new parent does not reap it.
        stat.rsplit_once(") ").is_some_and(|(_, rest)| !rest.starts_with('Z'))
    };
    while is_running() {
        assert!(Instant::now() < until, "it compiles on");
        thread::sleep(Duration::from_millis(20));
    }
    uploading.kill().unwrap();
    uploading.wait().unwrap();
}

/// A stopped process stands for one that gets no CPU time.
#[test]
fn starved_compiler_does_not_reject_the_component() {
    // Use a unique limit, by which this test can identify its own compiler process.
    let apart = apart().with_limits(3, COMPILE_MEMORY_MIB);
    let starve = || {
        let line = |id: u32| fs::read_to_string(format!("/proc/{id}/cmdline")).unwrap_or_default();
        let mut all = children(std::process::id()).into_iter();
        if let Some(id) = all.find(|id| line(*id).contains("\x00none\x003\x00")) {
            signal(id, Signal::STOP);
        }
        false
    };
    let error = run(apart, Level::None, &hard(24), &starve).unwrap_err();
    assert!(matches!(error, CompileError::Starved { .. }) && !error.is_rejection(), "{error}");
}

/// The kernel kills processes when the machine runs out of memory.
#[test]
fn upload_succeeds_although_its_first_compiler_is_killed() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("cluster");
    let file = directory.path().join("probe.wasm");
    fs::write(&file, aspen_tests::guests::component("probe")).unwrap();
    let node = Node::start(&dir);
    let upload = ["upload", file.to_str().unwrap(), "--name", "probe"];
    let uploading = aspen(&dir, &upload).spawn().unwrap();
    signal(node.compiling(), Signal::KILL);
    let uploaded = uploading.wait_with_output().unwrap();
    assert!(uploaded.status.success(), "{}", text(&uploaded));
}

fn signal(id: u32, signal: Signal) {
    kill_process(Pid::from_raw(id as i32).unwrap(), signal).unwrap();
}

//! Locates and configures a Cargo installation that can build functions.
//!
//! Uses the default toolchain if it has the `wasm32-unknown-unknown` target; otherwise uses
//! Debian's toolchain and builds the standard library from source. Settings from a parent cargo
//! process are ignored. The crate's own `.cargo/config.toml` applies, including compiler flags.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use serde_json::Value as Json;
use snafu::{OptionExt, ResultExt, ensure};

use super::crates::Crates;
use super::error::{BuildError, CargoSnafu, FileSnafu, NoLibrarySnafu, NoToolchainSnafu, RunSnafu};
use super::target::TargetDirectory;

/// The compilation target for functions: WebAssembly without an operating system.
pub(super) const TARGET: &str = "wasm32-unknown-unknown";

/// Guest stack size. Rust's 1 MiB default would double the cost of a call. A larger stack is
/// unnecessary, because deep recursion reaches the call depth limit before it exhausts the stack.
pub const GUEST_STACK_BYTES: usize = 64 << 10;

/// Initial guest heap size, large enough that a typical call never grows its memory.
pub const GUEST_HEAP_BYTES: usize = 128 << 10;

/// A Rust toolchain that can build for the WebAssembly target.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Toolchain {
    /// The toolchain on the search path, which has the target's standard library.
    Usual,
    /// Debian's packages: the standard library source and an LLVM linker.
    Debian { linker: PathBuf },
}

impl Toolchain {
    pub(super) fn find(dir: &Path) -> Result<Self, BuildError> {
        let mut rustc = clean(Command::new("rustc"), dir);
        let libraries = rustc.args(["--print", "target-libdir", "--target", TARGET]);
        // A missing rustc is not an error; the machine may have only Debian's packages.
        if let Ok(Some(found)) = text_of(libraries)
            && Path::new(&found).is_dir()
        {
            return Ok(Self::Usual);
        }
        let mut rustc = clean(Command::new("/usr/bin/rustc"), dir);
        let sysroot = text_of(rustc.args(["--print", "sysroot"])).ok().flatten();
        let source = sysroot.map(|root| Path::new(&root).join("lib/rustlib/src/rust/library"));
        let has_source = source.is_some_and(|library| library.is_dir());
        let linker = linker().filter(|_| has_source && Path::new("/usr/bin/cargo").exists());
        linker.map(|linker| Self::Debian { linker }).context(NoToolchainSnafu)
    }

    fn cargo(&self, dir: &Path) -> Command {
        match self {
            Self::Usual => clean(Command::new("cargo"), dir),
            Self::Debian { linker } => {
                let mut cargo = clean(Command::new("/usr/bin/cargo"), dir);
                cargo.env("RUSTC", "/usr/bin/rustc").env("RUSTC_BOOTSTRAP", "1");
                cargo.env("CARGO_TARGET_WASM32_UNKNOWN_UNKNOWN_LINKER", linker);
                cargo
            }
        }
    }

    /// Returns the directory of the workspace that the crate belongs to, or of the crate itself.
    pub(super) fn workspace(&self, dir: &Path) -> Result<PathBuf, BuildError> {
        let mut cargo = self.cargo(dir);
        cargo.args(["locate-project", "--workspace", "--message-format", "plain"]);
        let manifest = text_of(&mut cargo)?.context(CargoSnafu { dir })?;
        let root = Path::new(&manifest).parent().map(Path::to_path_buf);
        root.context(CargoSnafu { dir })
    }

    /// Returns the crates that the crate in `dir` links.
    pub(super) fn crates(&self, dir: &Path) -> Result<Crates, BuildError> {
        let mut cargo = self.cargo(dir);
        cargo.args(Crates::LIST).args(["--target", TARGET]);
        Ok(Crates::read(&run(cargo, dir)?))
    }

    /// Compiles to a core module and returns its path.
    pub(super) fn compile(
        &self,
        dir: &Path,
        root: &Path,
        target: &TargetDirectory,
        crates: &Crates,
    ) -> Result<PathBuf, BuildError> {
        if !target.is_of(root) {
            // Remove the artifacts that another workspace left behind under our crates' names.
            let mut cargo = self.cargo(dir);
            cargo.args(["clean", "--quiet", "--release", "--target", TARGET]);
            cargo.arg("--target-dir").arg(&target.path);
            cargo.args(crates.own().flat_map(|name| ["--package", name]));
            run(cargo, dir)?;
            target.claim_for(root).context(FileSnafu { path: &target.path })?;
        }
        let mut cargo = self.cargo(dir);
        cargo.args(["rustc", "--lib", "--crate-type", "cdylib", "--release", "--target", TARGET]);
        cargo.arg("--message-format=json-render-diagnostics").arg("--target-dir").arg(&target.path);
        if matches!(self, Self::Debian { .. }) {
            cargo.args(["-Z", "build-std=std,panic_abort", "-Z", "build-std-features="]);
        }
        let own = self.own_flags(dir);
        let flags = Json::from([target.flags(), own.to_add].concat());
        cargo.args(["--config", &format!("target.{TARGET}.rustflags={flags}")]);
        cargo.args(["--", "-C", &format!("link-arg=-zstack-size={GUEST_STACK_BYTES}")]);
        cargo.args(["-C", &format!("link-arg=--initial-heap={GUEST_HEAP_BYTES}")]);
        for format in crates.randomness()? {
            if format == "0.2" || !own.has_randomness {
                cargo.args(["--cfg", &format!("aspen_getrandom=\"{format}\"")]);
            }
        }
        cargo.args(["--check-cfg", "cfg(aspen_getrandom, values(\"0.2\", \"0.3\"))"]);
        for (setting, value) in PROFILE {
            cargo.env(format!("CARGO_PROFILE_RELEASE_{setting}"), value);
        }
        let messages = run(cargo, dir)?;
        let mut modules = messages.lines().filter_map(|line| module_of(line, dir));
        modules.next_back().context(NoLibrarySnafu { dir })
    }

    /// Reads the compiler flags from the crate's `.cargo/config.toml`. Cargo merges target-specific
    /// flags, but ignores `[build]` flags whenever target-specific flags are set. The `--cfg` flags
    /// are added back because the source may need them; other `[build]` flags are meant for the
    /// host.
    fn own_flags(&self, dir: &Path) -> OwnFlags {
        let setting = |key: &str| {
            let mut cargo = self.cargo(dir);
            // `cargo config` is unstable and must be enabled explicitly on stable cargo.
            cargo.env("RUSTC_BOOTSTRAP", "1").args(["-Z", "unstable-options", "config", "get"]);
            let text = text_of(cargo.args(["--format", "json-value", key])).ok().flatten()?;
            serde_json::from_str::<Json>(&text).ok()
        };
        let targets = setting("target").unwrap_or_default();
        let of_build = setting("build.rustflags").unwrap_or_default();
        let of_target = targets.get(TARGET).and_then(|target| target.get("rustflags"));
        let mut to_add = if of_target.is_none() { conditions(&of_build) } else { vec![] };
        let uses_randomness = |flags: &Json| flags.to_string().contains("getrandom_backend");
        let has_randomness =
            uses_randomness(&targets) || uses_randomness(&Json::from(to_add.clone()));
        if !has_randomness {
            to_add.extend(["--cfg", "getrandom_backend=\"custom\""].map(String::from));
        }
        OwnFlags { to_add, has_randomness }
    }
}

/// The compiler flags of a crate.
struct OwnFlags {
    /// Flags that cargo would drop, and defaults that the crate has not overridden.
    to_add: Vec<String>,
    /// True if the crate selects its own `getrandom` backend.
    has_randomness: bool,
}

/// Extracts the `--cfg` flags from a configuration value, which is a list or a string.
fn conditions(flags: &Json) -> Vec<String> {
    let flags: Vec<&str> = match flags {
        Json::String(text) => text.split_whitespace().collect(),
        flags => flags.as_array().into_iter().flatten().filter_map(Json::as_str).collect(),
    };
    let after = flags.iter().zip(flags.iter().skip(1)).filter(|(flag, _)| **flag == "--cfg");
    let after = after.map(|(_, condition)| format!("--cfg={condition}"));
    let joined = flags.iter().filter(|flag| flag.starts_with("--cfg="));
    after.chain(joined.map(|flag| flag.to_string())).collect()
}

/// The Cargo profile for functions. It optimizes for speed, which also reduces fuel usage; size
/// matters less because a component can be as large as 2 MiB. A panic aborts the call, so there is
/// no unwinding. Integer overflow panics in every crate, as in `cargo test`, so that a wrapped
/// value is never committed.
const PROFILE: [(&str, &str); 6] = [
    ("OVERFLOW_CHECKS", "true"),
    ("OPT_LEVEL", "3"),
    ("LTO", "fat"),
    ("CODEGEN_UNITS", "1"),
    ("PANIC", "abort"),
    // Keep function names for error and fault messages.
    ("STRIP", "debuginfo"),
];

/// Returns the core module named in a cargo message, if it belongs to the crate in `dir`.
fn module_of(message: &str, dir: &Path) -> Option<PathBuf> {
    let message: serde_json::Value = serde_json::from_str(message).ok()?;
    let manifest = message.get("manifest_path")?.as_str()?;
    if message.get("reason")? != "compiler-artifact" || Path::new(manifest).parent()? != dir {
        return None;
    }
    let mut files = message.get("filenames")?.as_array()?.iter().filter_map(|file| file.as_str());
    files.find(|file| file.ends_with(".wasm")).map(PathBuf::from)
}

/// Configures the command to run in `dir`, and clears settings that a parent cargo process, rustup
/// or the user may have set for another target.
fn clean(mut command: Command, dir: &Path) -> Command {
    for (name, _) in env::vars_os() {
        let name = name.to_string_lossy().into_owned();
        let is_foreign = (name.starts_with("CARGO") && name != "CARGO_HOME")
            || name.starts_with("RUSTC")
            || name.starts_with("RUSTDOC")
            || ["RUSTFLAGS", "RUSTUP_TOOLCHAIN", "LD_LIBRARY_PATH"].contains(&&*name);
        if is_foreign {
            command.env_remove(name);
        }
    }
    command.current_dir(dir);
    command
}

/// Runs cargo and returns its output. Its diagnostics go to standard error.
fn run(mut cargo: Command, dir: &Path) -> Result<String, BuildError> {
    let output = cargo.stderr(Stdio::inherit()).output().context(RunSnafu { program: "cargo" })?;
    ensure!(output.status.success(), CargoSnafu { dir });
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Returns a command's output as a single line, or `None` if the command fails.
fn text_of(command: &mut Command) -> Result<Option<String>, BuildError> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.stderr(Stdio::null()).output().context(RunSnafu { program })?;
    let text = String::from_utf8_lossy(&output.stdout).trim().to_string();
    Ok(output.status.success().then_some(text))
}

/// Returns Debian's newest LLVM linker for WebAssembly.
fn linker() -> Option<PathBuf> {
    let version = |path: &PathBuf| {
        let name = path.file_name()?.to_str()?;
        name.strip_prefix("wasm-ld-")?.parse::<u32>().ok()
    };
    let files = fs::read_dir("/usr/bin").ok()?.filter_map(Result::ok).map(|file| file.path());
    files.filter(|path| version(path).is_some()).max_by_key(version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cfg_options_are_extracted_from_host_flags() {
        let check = |flags: Json| {
            assert_eq!(conditions(&flags), ["--cfg=one", "--cfg=two"]);
        };
        check(serde_json::json!(["-C", "target-cpu=native", "--cfg", "one", "--cfg=two"]));
        check(serde_json::json!("--cfg one -Ctarget-cpu=native --cfg=two"));
        assert_eq!(conditions(&Json::Null), [""; 0]);
    }

    #[test]
    fn module_path_is_parsed_from_cargo_messages() {
        let check = |message: &str, want: Option<&str>| {
            assert_eq!(module_of(message, Path::new("/w/bank")), want.map(PathBuf::from));
        };
        let artifact = |manifest: &str, file: &str| {
            let paths = format!(r#""manifest_path":"{manifest}","filenames":["{file}"]"#);
            format!(r#"{{"reason":"compiler-artifact",{paths}}}"#)
        };
        check(&artifact("/w/bank/Cargo.toml", "/t/bank.wasm"), Some("/t/bank.wasm"));
        check(&artifact("/w/sdk/Cargo.toml", "/t/sdk.wasm"), None);
        check(&artifact("/w/bank/Cargo.toml", "/t/libbank.rlib"), None);
        check(r#"{"reason":"build-finished","success":true}"#, None);
        check("not json", None);
    }
}

//! `aspen dev --watch`: builds and uploads a function on every save, and prints its call logs.
//!
//! Guarantees that the last save is always built, that a build whose sources changed while it ran
//! is discarded, and that a typed client describes the component that is running. Dropping
//! `Project::watch` kills the build with all of its subprocesses. Out of scope: which files are
//! sources (`aspen_toolchain::sources`).

#![allow(unsafe_code, reason = "restores the umask between fork and exec")]

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use aspen_client::tables::Allow;
use aspen_client::{Client, ComponentHash, ComponentRef, LogPosition, Name};
use aspen_toolchain::client_gen::{Language, Options, from_path};
use aspen_toolchain::sources::{Change, Sources};
use clap::Args;
use rustix::fs::Mode;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use crate::commands::common::connect::connect;
use crate::commands::common::schema_progress::{REPEAT, SchemaProgress};
use crate::commands::common::serving::own_binary;
use crate::commands::function::logs::{POLL_INTERVAL, call_text};
use crate::failure::Failure;
use crate::print::{print_bytes, print_line};

/// The interval between listings of the sources. A build starts after an interval without changes,
/// so that saving several files causes one build.
const LISTING_INTERVAL: Duration = Duration::from_millis(150);

/// The options of `aspen dev --watch`.
#[derive(Debug, Args)]
pub struct Reload {
    /// Build and upload the function in this directory on every save, and print call logs.
    #[arg(long, value_name = "PROJECT")]
    pub watch: Option<PathBuf>,
    /// The alias of the watched function [default: the name of its directory]
    #[arg(long, requires = "watch")]
    pub name: Option<String>,
    /// Write a typed client to this .rs, .ts or .py file after each upload; may be repeated.
    #[arg(long, requires = "watch", value_name = "FILE")]
    pub client: Vec<PathBuf>,
}

/// A watched function.
pub(super) struct Project {
    dir: PathBuf,
    alias: String,
    clients: Vec<(PathBuf, Language)>,
    cluster: PathBuf,
    /// The user's umask. The cluster's files are private, but the project's files need not be.
    umask: Mode,
}

/// A running `aspen build`, which leads its own process group.
struct Build(Child);

impl Project {
    /// Validates the options. Returns `None` without `--watch`.
    pub fn new(options: &Reload, cluster: &Path, umask: Mode) -> Result<Option<Self>, Failure> {
        let Some(dir) = &options.watch else { return Ok(None) };
        let Some(dir) = dir.canonicalize().ok().filter(|dir| dir.is_dir()) else {
            let remedy = "create a project with `aspen new NAME`";
            return Err(Failure::usage(format!("{} is not a directory; {remedy}", dir.display())));
        };
        let own_name = || dir.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let alias = options.name.clone().unwrap_or_else(own_name);
        Name::new(alias.as_str())
            .map_err(|error| Failure::usage(format!("{error}; choose an alias with --name")))?;
        let clients = options.client.iter().map(|file| Ok((file.clone(), language_of(file)?)));
        let clients = clients.collect::<Result<_, Failure>>()?;
        Ok(Some(Project { dir, alias, clients, cluster: cluster.into(), umask }))
    }

    /// Deploys the function now and after every save. Returns only if it cannot keep watching.
    /// The caller must close the client that this leaves in `client`, even after canceling.
    pub async fn watch(&self, ticket: &Path, client: &mut Option<Client>) -> Result<(), Failure> {
        let ticket = std::path::absolute(ticket).map_err(|error| Failure::at(ticket, error))?;
        let client = &*client.insert(connect(&ticket.to_string_lossy(), None).await?);
        let mut position = LogPosition::default();
        // A restart replays earlier calls. If skipping their logs fails, they are printed again.
        let _ = client.functions().logs(None, &mut position).await;
        tokio::select! {
            failed = self.follow_sources(client) => failed,
            failed = follow_logs(client, position) => failed,
        }
    }

    async fn follow_sources(&self, client: &Client) -> Result<(), Failure> {
        let outputs = self.clients.iter().map(|(file, _)| file).chain([&self.cluster]);
        let mut sources = Sources::new(&self.dir, outputs.cloned().collect());
        let mut poll = || sources.poll().map_err(|error| Failure::at(&self.dir, error));
        let cannot_build = |error| Failure::other(format!("cannot run `aspen build`: {error}"));
        loop {
            while poll()? != Change::None {
                sleep(LISTING_INTERVAL).await;
            }
            print_line(&format!("building {}", self.alias))?;
            let start = Instant::now();
            let mut is_stale = false;
            let mut build = self.build().map_err(cannot_build)?;
            // A stale build is not killed, because it may be installing packages. Only edits make
            // it stale, because a build script may rewrite a generated source every time.
            let status = loop {
                let exited = timeout(LISTING_INTERVAL, build.0.wait()).await;
                is_stale |= poll()? == Change::Edited;
                if let Ok(status) = exited {
                    break status.map_err(cannot_build)?;
                }
            };
            if is_stale {
                continue;
            }
            if status.success() {
                self.deploy(client, start).await?;
            } else {
                self.report("build failed", self.running(client).await)?;
            }
            while poll()? == Change::None {
                sleep(LISTING_INTERVAL).await;
            }
            sleep(LISTING_INTERVAL).await;
        }
    }

    fn component(&self) -> PathBuf {
        self.cluster.join("watched.wasm")
    }

    fn build(&self) -> io::Result<Build> {
        let mut command = Command::new(own_binary()?);
        command.arg("build").arg(&self.dir).arg("--output").arg(self.component());
        command.stdin(Stdio::null()).stdout(Stdio::null()).process_group(0);
        let umask = self.umask;
        let restore_umask = move || {
            rustix::process::umask(umask);
            Ok(())
        };
        // SAFETY: umask(2) is async-signal-safe.
        unsafe { command.pre_exec(restore_umask) }.spawn().map(Build)
    }

    /// Uploads the built component with its tables, and writes the clients.
    async fn deploy(&self, client: &Client, start: Instant) -> Result<(), Failure> {
        let alias = &self.alias;
        let file = self.component();
        let bytes = fs::read(&file).map_err(|error| Failure::at(&file, error))?;
        let hash = ComponentHash::of(&bytes);
        // Signatures change with almost every edit, and the clients are generated again.
        let functions = client.functions().allowing(Allow { signatures: true, ..Allow::default() });
        let uploaded = SchemaProgress::new(false)
            .run(REPEAT, async |show| functions.observed(show).upload(alias, bytes).await)
            .await;
        let running = if uploaded.is_ok() { Some(hash) } else { self.running(client).await };
        if running == Some(hash) {
            for (file, language) in &self.clients {
                if let Err(failure) = self.write_client(file, *language).await {
                    eprintln!("aspen: cannot update {}: {}", file.display(), failure.message);
                }
            }
        }
        if let Err(failure) = uploaded {
            eprintln!("aspen: {}", failure.message);
            if failure.message.contains("--allow-") {
                eprintln!(
                    "aspen: to confirm, add the option to `aspen --connect {} upload {} \
                     --name {alias}`",
                    self.cluster.display(),
                    file.display()
                );
            }
            return self.report("upload failed", running);
        }
        self.report(&format!("uploaded in {:.1} s", start.elapsed().as_secs_f64()), running)
    }

    async fn running(&self, client: &Client) -> Option<ComponentHash> {
        client.functions().history(&self.alias).await.ok().map(|alias| alias.current().component)
    }

    fn report(&self, event: &str, running: Option<ComponentHash>) -> Result<(), Failure> {
        let Some(hash) = running else { return print_line(event) };
        print_line(&format!("{event}; {} runs {}", self.alias, ComponentRef::Hash(hash)))
    }

    async fn write_client(&self, file: &Path, language: Language) -> Result<(), Failure> {
        let options = Options { language, name: Some(self.alias.clone()), ..Options::default() };
        let component = self.component();
        let generated = tokio::task::spawn_blocking(move || from_path(&component, &options));
        let text = generated.await.map_err(Failure::other)??;
        if fs::read(file).is_ok_and(|old| old == text.as_bytes()) {
            return Ok(());
        }
        self.replace(file, &text).map_err(Failure::other)?;
        print_line(&format!("wrote {}", file.display()))
    }

    /// Replaces a file atomically, because the application's own tools may be watching it.
    fn replace(&self, file: &Path, text: &str) -> io::Result<()> {
        let mut part = tempfile::NamedTempFile::new_in(directory_of(file))?;
        part.write_all(text.as_bytes())?;
        rustix::fs::fchmod(&part, Mode::from_raw_mode(0o666) - self.umask)?;
        part.persist(file)?;
        Ok(())
    }
}

impl Drop for Build {
    fn drop(&mut self) {
        // A process that has been reaped has no ID, so the ID cannot have been reused.
        if let Some(group) = self.0.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

async fn follow_logs(client: &Client, mut position: LogPosition) -> Result<(), Failure> {
    loop {
        sleep(POLL_INTERVAL).await;
        // After an error, such as during an election, the next poll resumes at the same position.
        let records = client.functions().logs(None, &mut position).await.unwrap_or_default();
        print_bytes(records.iter().map(call_text).collect::<String>().as_bytes())?;
    }
}

/// Validates the path of a client and returns its language.
fn language_of(file: &Path) -> Result<Language, Failure> {
    let invalid = |reason| Err(Failure::usage(format!("--client {}: {reason}", file.display())));
    if !directory_of(file).is_dir() {
        return invalid("its directory does not exist");
    }
    match file.extension().and_then(|extension| extension.to_str()) {
        Some("rs") => Ok(Language::Rust),
        Some("ts" | "mts") => Ok(Language::Typescript),
        Some("py") => Ok(Language::Python),
        _ => invalid("the name must end in .rs, .ts or .py"),
    }
}

fn directory_of(file: &Path) -> &Path {
    file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

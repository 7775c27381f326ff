//! The command line: the subcommands of the `aspen` binary, and the handler of each.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use aspen_client::Client;
use clap::{CommandFactory, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;

use crate::commands::access::Access;
use crate::commands::audit::Audit;
use crate::commands::backup::{Backup, BackupCommand};
use crate::commands::build::{Build, New};
use crate::commands::calls::{Call, Query};
use crate::commands::changes::{Retain, Versions, Watch};
use crate::commands::client_gen::ClientGen;
use crate::commands::cluster::Cluster;
use crate::commands::compile_check::CompileCheck;
use crate::commands::components::{
    Alias, Canary, Describe, Functions, History, Remove, Rollback, Upload,
};
use crate::commands::connect::{connect, within};
use crate::commands::dev::Dev;
use crate::commands::doctor::Doctor;
use crate::commands::import::Import;
use crate::commands::keys::{Delete, Export, Get, Put, Scan};
use crate::commands::leases::Lease;
use crate::commands::logs::{Logs, Stats};
use crate::commands::metrics::Metrics;
use crate::commands::node::Node;
use crate::commands::quota::Quota;
use crate::commands::replay::Replay;
use crate::commands::replay_call::DryRun;
use crate::commands::restore::{Restore, Unpause};
use crate::commands::route::Route;
use crate::commands::schedules::{Schedule, Schedules, Unschedule};
use crate::commands::sign::Sign;
use crate::commands::status::Status;
use crate::commands::test::Test;
use crate::commands::top::Top;
use crate::commands::txn::Txn;
use crate::commands::values::timeout;
use crate::commands::verify::Verify;
use crate::commands::{
    access, audit, backup, build, calls, changes, checkup, client_gen, cluster, compile_check,
    components, dev, doctor, from_node, import, keys, leases, logs, metrics, node, quota, replay,
    replay_call, restore, route, schedules, sign, status, test, top, txn, verify,
};
use crate::failure::{EXIT_CODES, Failure};

/// The help section on text syntax.
const TEXT: &str = r"Text:
  A key is written as `scan` prints it: \x00 is a byte, \\ a backslash, all else stands for itself.
  A value is the text itself; `put KEY -` reads any bytes, and `get` writes them, from and to files.
  A time is 500ms, 30s, 5m, 2h or 1d; a number alone is seconds.
  A text that begins with - stands behind --, as in `put key -- -text`; a negative number needs no --.";

/// Display order of the global options, which follow each command's own.
const GLOBAL: usize = 100;

/// How long a finished command waits for connections to close. A responsive node closes within
/// milliseconds; iroh would wait a second for an unreachable address.
const GOODBYE_WAIT: Duration = Duration::from_millis(200);

/// The log format.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum LogFormat {
    Text,
    Json,
}

/// A distributed, strictly serializable key-value store that you program with WebAssembly
/// functions.
#[derive(Debug, Parser)]
#[command(version, propagate_version = true, arg_required_else_help = true)]
#[command(after_help = format!("{TEXT}\n\n{EXIT_CODES}"))]
pub struct Cli {
    /// Cluster to connect to: a directory created by `aspen dev` or `aspen node`, a ticket file, or
    /// a ticket string.
    #[arg(long, global = true, display_order = GLOBAL, env = "ASPEN_CONNECT", default_value = ".aspen")]
    pub connect: String,

    /// Give up after this time: 500ms, 30s, 5m [default: 30s for each request of the command]
    #[arg(long, global = true, display_order = GLOBAL, value_name = "TIME", value_parser = timeout)]
    pub timeout: Option<Duration>,

    /// Events to log on standard error, such as `warn` or `aspen_node=debug` [default: errors].
    /// RUST_LOG does the same.
    #[arg(long, global = true, display_order = GLOBAL, env = "ASPEN_LOG", value_name = "FILTER")]
    pub log: Option<String>,

    /// Log format: human-readable text, or one JSON object per line.
    #[arg(long, global = true, display_order = GLOBAL, env = "ASPEN_LOG_FORMAT", value_name = "FORMAT", default_value = "text")]
    pub log_format: LogFormat,

    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a cluster on this machine, in the foreground; Ctrl-C stops it.
    Dev(Dev),
    /// Run one node of a cluster, in the foreground; Ctrl-C stops it.
    Node(Node),
    /// Write a key.
    Put(Put),
    /// Print the value of a key.
    Get(Get),
    /// Remove a key.
    Delete(Delete),
    /// List keys and values in key order.
    Scan(Scan),
    /// Check and write several keys atomically.
    Txn(Txn),
    /// Print changes as they are committed; Ctrl-C stops and prints a resume token.
    Watch(Watch),
    /// Print a key's retained changes, each with its time and cause.
    Versions(Versions),
    /// Show or set how long changes are retained for watch, versions and get --at.
    Retention(Retain),
    /// Take a consistent online backup of the cluster, or check a backup.
    Backup(Backup),
    /// Create a new cluster from a backup.
    Restore(Restore),
    /// Resume a restored cluster's schedules and consumers.
    Unpause(Unpause),
    /// Print a consistent snapshot of keys, values and versions as JSON lines or CSV.
    Export(Export),
    /// Write keys and values from JSON lines or CSV, as `export` prints them.
    Import(Import),
    /// Manage leases, which delete their keys unless a client keeps them alive.
    #[command(subcommand)]
    Lease(Lease),
    /// Show where a key is stored: its tag, tag hash, shard and shard leader.
    Route(Route),
    /// Show every node, and each shard's leader, replicas, applied entries, size and rate.
    Status(Status),
    /// Show a live dashboard of requests, nodes, shards, functions and clients.
    Top(Top),
    /// Print all nodes' metrics in Prometheus format; see also `aspen node --metrics-file`.
    Metrics(Metrics),
    /// Compare the full state of all replicas; exit with 1 if one differs or is corrupt, or 3 if
    /// one is unreachable.
    Verify(Verify),
    /// Diagnose the cluster or a stopped node's directory, and suggest fixes.
    Doctor(Doctor),
    /// Create a function project in Rust, TypeScript or Python, with WIT, code and tests.
    New(New),
    /// Build a function, or a core module, into a component.
    Build(Build),
    /// Build a function and run its tests against the component, with a node's fuel, memory and tag
    /// rules.
    Test(Test),
    /// Sign a component for an alias that requires signatures; works offline.
    Sign(Sign),
    /// Upload a component and point an alias to it.
    Upload(Upload),
    /// List components by alias.
    Functions(Functions),
    /// Show an alias's current and previous components, newest first.
    History(History),
    /// Point an alias to a previously uploaded component.
    Alias(Alias),
    /// Point an alias back to its previous component.
    Rollback(Rollback),
    /// Route a percentage of an alias's calls to a canary component, or show or stop the canary.
    Canary(Canary),
    /// Remove an alias, its history, and any components that are no longer referenced.
    Remove(Remove),
    /// Show the functions of a component with their types.
    Describe(Describe),
    /// Generate a typed Rust, TypeScript or Python client for a component.
    ClientGen(ClientGen),
    /// Call a function: it runs next to the data and is applied exactly once.
    Call(Call),
    /// Run a read-only function without a log entry; with --stale, any replica can serve it.
    Query(Query),
    /// Replay past calls against another component without side effects, and report differences.
    DryRun(DryRun),
    /// Schedule a one-time or recurring function call.
    Schedule(Schedule),
    /// List schedules with their call, next run and last result.
    Schedules(Schedules),
    /// Remove a schedule.
    Unschedule(Unschedule),
    /// Print the log lines of calls, and the calls that faulted.
    Logs(Logs),
    /// Replay an entry from a stopped node's log and show its reads, writes, log lines and result.
    Replay(Replay),
    /// Show call counts, results, fuel and time for each function.
    Stats(Stats),
    /// Manage nodes and replica placement.
    #[command(subcommand)]
    Cluster(Cluster),
    /// Manage access control: roles, principals and tickets.
    Access(Access),
    /// Limit the keys and bytes stored under a prefix, or show usage.
    Quota(Quota),
    /// Print the audit log of cluster changes and denied requests.
    Audit(Audit),
    /// Print the completions for a shell: `source <(aspen completions bash)`.
    Completions {
        /// The shell that will read the completions.
        shell: Shell,
    },
    /// Write the manual pages into a directory: `aspen.1`, and one for each command.
    Manual {
        /// Output directory; created if it does not exist.
        directory: PathBuf,
    },
    /// Compile a component from standard input within limits; a node starts this for each upload.
    #[command(hide = true)]
    CompileCheck(CompileCheck),
}

/// Returns the exit code of a command that only writes.
fn done(written: std::io::Result<()>) -> ExitCode {
    match written {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("aspen: cannot write: {error}");
            ExitCode::FAILURE
        }
    }
}

impl Cli {
    /// Runs a command that needs neither threads nor messages. Returns `None` for all others.
    pub fn run_alone(&self) -> Option<ExitCode> {
        match &self.command {
            Command::CompileCheck(options) => Some(compile_check::run(options)),
            Command::Completions { shell } => {
                let mut text = vec![];
                clap_complete::generate(*shell, &mut Cli::command(), "aspen", &mut text);
                Some(done(std::io::Write::write_all(&mut std::io::stdout(), &text)))
            }
            Command::Manual { directory } => {
                let made = std::fs::create_dir_all(directory);
                let made = made.and_then(|()| clap_mangen::generate_to(Cli::command(), directory));
                let at = |error| std::io::Error::other(format!("{}: {error}", directory.display()));
                Some(done(made.map_err(at)))
            }
            _ => None,
        }
    }

    /// Runs the command.
    pub async fn run(&self) -> Result<(), Failure> {
        match &self.command {
            Command::Dev(options) => dev::run(options).await,
            Command::Node(options) => node::run(options, self.timeout).await,
            Command::New(options) => build::new(options),
            Command::Build(options) => build::run(options),
            Command::Test(options) => test::run(options).await,
            Command::Sign(options) => sign::run(options),
            Command::Replay(options) => replay::run(options),
            Command::Doctor(Doctor { data: Some(data), json, .. }) => {
                doctor::run(data, *json).await
            }
            Command::ClientGen(options) if options.uploaded.is_none() => client_gen::run(options),
            Command::Backup(Backup { command: Some(BackupCommand::Check(options)), .. }) => {
                backup::check(options)
            }
            Command::Backup(Backup { command: Some(BackupCommand::NewKey(options)), .. }) => {
                backup::new_key(options)
            }
            Command::Backup(Backup { command: Some(BackupCommand::FromNode(options)), .. }) => {
                from_node::run(options).await
            }
            Command::Restore(options) => restore::run(options).await,
            Command::Import(options @ Import { data: Some(data), .. }) => {
                import::found(data, options).await
            }
            Command::Access(options) if let Some(done) = options.run_alone() => done,
            command => {
                let client = connect(&self.connect, self.timeout).await?;
                // A timeout is a normal exit for commands that watch or poll indefinitely.
                let continues = matches!(
                    command,
                    Command::Watch(_)
                        | Command::Top(_)
                        | Command::Audit(Audit { follow: true, .. })
                        | Command::Status(Status { watch: Some(_), .. })
                );
                let limit = self.timeout.filter(|_| !continues);
                let done = within(limit, command.run_with(&client, self.timeout)).await;
                // Any remaining connections close when the process exits.
                let _ = tokio_real::time::timeout(GOODBYE_WAIT, client.close()).await;
                done
            }
        }
    }
}

impl Command {
    async fn run_with(&self, client: &Client, timeout: Option<Duration>) -> Result<(), Failure> {
        match self {
            Command::Put(options) => keys::put(client, options).await,
            Command::Get(options) => keys::get(client, options).await,
            Command::Delete(options) => keys::delete(client, options).await,
            Command::Scan(options) => keys::scan(client, options).await,
            Command::Txn(options) => txn::run(client, options).await,
            Command::Watch(options) => changes::watch(client, options, timeout).await,
            Command::Versions(options) => changes::versions(client, options).await,
            Command::Retention(options) => changes::retention(client, options).await,
            Command::Backup(options) => backup::run(client, options).await,
            Command::Unpause(options) => restore::unpause(client, options).await,
            Command::Export(options) => keys::export(client, options).await,
            Command::Import(options) => import::run(client, options).await,
            Command::Lease(command) => leases::run(client, command).await,
            Command::Route(options) => route::run(client, options).await,
            Command::Status(options) => status::run(client, options).await,
            Command::Doctor(options) => checkup::run(client, options).await,
            Command::Top(options) => top::run(client, options).await,
            Command::Metrics(options) => metrics::run(client, options).await,
            Command::Verify(options) => verify::run(client, options).await,
            Command::Upload(options) => components::upload(client, options).await,
            Command::Functions(options) => components::list(client, options).await,
            Command::History(options) => components::history(client, options).await,
            Command::Alias(options) => components::alias(client, options).await,
            Command::Rollback(options) => components::rollback(client, options).await,
            Command::Canary(options) => components::canary(client, options).await,
            Command::Remove(options) => components::remove(client, options).await,
            Command::Describe(options) => components::describe(client, options).await,
            Command::Call(options) => calls::call(client, options).await,
            Command::Query(options) => calls::query(client, options).await,
            Command::DryRun(options) => replay_call::run(client, options).await,
            Command::Schedule(options) => schedules::schedule(client, options).await,
            Command::Schedules(options) => schedules::list(client, options).await,
            Command::Unschedule(options) => schedules::unschedule(client, options).await,
            Command::Logs(options) => logs::logs(client, options).await,
            Command::Stats(options) => logs::statistics(client, options).await,
            Command::ClientGen(options) => client_gen::run_uploaded(client, options).await,
            Command::Cluster(command) => cluster::run(client, command).await,
            Command::Access(options) => access::run(client, options).await,
            Command::Quota(options) => quota::run(client, options).await,
            Command::Audit(options) => audit::run(client, options, timeout).await,
            Command::Dev(_)
            | Command::Sign(_)
            | Command::Node(_)
            | Command::New(_)
            | Command::Build(_)
            | Command::Test(_)
            | Command::Replay(_)
            | Command::Restore(_)
            | Command::Completions { .. }
            | Command::Manual { .. }
            | Command::CompileCheck(_) => {
                let message = "this command needs no cluster".into();
                Err(Failure::Usage { message })
            }
        }
    }
}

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
use crate::commands::rehearse::DryRun;
use crate::commands::replay::Replay;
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
    components, dev, doctor, from_node, import, keys, leases, logs, metrics, node, quota, rehearse,
    replay, restore, route, schedules, sign, status, test, top, txn, verify,
};
use crate::failure::{EXIT_CODES, Failure};

/// The rules for text, for the help of `aspen`.
const TEXT: &str = r"Text:
  A key is written as `scan` prints it: \x00 is a byte, \\ a backslash, all else stands for itself.
  A value is the text itself; `put KEY -` reads any bytes, and `get` writes them, from and to files.
  A time is 500ms, 30s, 5m, 2h or 1d; a number alone is seconds.
  A text that begins with - stands behind --, as in `put key -- -text`; a negative number needs no --.";

/// The place in the help of the options that all commands have: behind a command's own.
const GLOBAL: usize = 100;

/// The time for which a command that is done waits for its connections to end. A node that answers has closed
/// its end within milliseconds; iroh would wait a second for an address at which nobody answers.
const GOODBYE_WAIT: Duration = Duration::from_millis(200);

/// The form of the log.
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
    /// The cluster to talk to: a folder made by `aspen dev` or `aspen node`, a ticket's file, or a
    /// ticket's text.
    #[arg(long, global = true, display_order = GLOBAL, env = "ASPEN_CONNECT", default_value = ".aspen")]
    pub connect: String,

    /// Give up after this time: 500ms, 30s, 5m [default: 30s for each request of the command]
    #[arg(long, global = true, display_order = GLOBAL, value_name = "TIME", value_parser = timeout)]
    pub timeout: Option<Duration>,

    /// Events to log on standard error, such as `warn` or `aspen_node=debug` [default: errors]. RUST_LOG
    /// does the same.
    #[arg(long, global = true, display_order = GLOBAL, env = "ASPEN_LOG", value_name = "FILTER")]
    pub log: Option<String>,

    /// The form of the log: lines for people, or a JSON object in each line.
    #[arg(long, global = true, display_order = GLOBAL, env = "ASPEN_LOG_FORMAT", value_name = "FORM", default_value = "text")]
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
    /// List keys and values in the order of keys.
    Scan(Scan),
    /// Check and write several keys at once: everything or nothing.
    Txn(Txn),
    /// Print every change of keys as it is committed; Ctrl-C ends it and tells where to go on.
    Watch(Watch),
    /// Print the changes of a key that are kept, each with its time and its cause.
    Versions(Versions),
    /// Show how long changes are kept, or change that: for watch, versions and get --at.
    Retention(Retain),
    /// Save everything that the cluster holds, as of one moment, while it serves; or check a backup.
    Backup(Backup),
    /// Make a new cluster of a backup.
    Restore(Restore),
    /// Let the schedules and consumers of a restored cluster go on.
    Unpause(Unpause),
    /// Print keys, values and versions as of one moment: JSON lines or CSV.
    Export(Export),
    /// Write keys and values from JSON lines or CSV, as `export` prints them.
    Import(Import),
    /// Leases: keys that are removed together when no client keeps the lease alive.
    #[command(subcommand)]
    Lease(Lease),
    /// Show the place of a key: its tag, the tag's hash, its shard, and the shard's leader.
    Route(Route),
    /// Show every node, and of each shard its leader, replicas, applied entries, size and rate.
    Status(Status),
    /// Watch the cluster at work: requests, nodes, shards, functions and clients, on the whole terminal.
    Top(Top),
    /// Print the figures of all nodes as Prometheus reads them; `aspen node --metrics-file` keeps them in a file.
    Metrics(Metrics),
    /// Compare the whole state of all replicas; exit code 1 if a replica differs or is damaged, 3 if a
    /// replica could not be asked.
    Verify(Verify),
    /// Check the cluster, or the folder of a node that does not run: say what is wrong and what to do.
    Doctor(Doctor),
    /// Start a function in Rust, TypeScript or Python: WIT, code and tests.
    New(New),
    /// Build a function, or a core module, into a component.
    Build(Build),
    /// Build a function and run its tests against the component, with a node's fuel, memory and tag rules.
    Test(Test),
    /// Sign a component for a name that demands signatures; needs no cluster.
    Sign(Sign),
    /// Upload a component and let a name point to it.
    Upload(Upload),
    /// List the components by name.
    Functions(Functions),
    /// Show the components that a name points to and pointed to, the newest first.
    History(History),
    /// Let a name point to a component that was uploaded before.
    Alias(Alias),
    /// Let a name point to the component that it pointed to before.
    Rollback(Rollback),
    /// Send a share of a name's calls to a second component, to try it; show the share or end it.
    Canary(Canary),
    /// Remove a name with its history, and the components that no other name has or had.
    Remove(Remove),
    /// Show the functions of a component with their types.
    Describe(Describe),
    /// Write a typed client of a component: in Rust, TypeScript or Python.
    ClientGen(ClientGen),
    /// Call a function: it runs next to the data and is applied exactly once.
    Call(Call),
    /// Run a function that only reads: no log entry, and any replica may answer with --stale.
    Query(Query),
    /// Make the calls of the past again with another component, without effect: what would differ?
    DryRun(DryRun),
    /// Let the cluster call a function by itself: at one moment, or again and again.
    Schedule(Schedule),
    /// List the schedules: the call of each, its next run, and the result of its last run.
    Schedules(Schedules),
    /// End a schedule.
    Unschedule(Unschedule),
    /// Print the log lines of calls, and the calls that faulted.
    Logs(Logs),
    /// Run an entry of a stopped node's log once more: show its reads, writes, log lines and result.
    Replay(Replay),
    /// Show for each function the number of its calls, their results, fuel and time.
    Stats(Stats),
    /// Nodes, and the placement of replicas: show them, add, remove, move.
    #[command(subcommand)]
    Cluster(Cluster),
    /// Who may do what: roles, the keys of clients that have them, and their tickets.
    Access(Access),
    /// Bound the keys and bytes that are stored under a prefix, or show their use.
    Quota(Quota),
    /// Print who changed the cluster and who was refused: when, from where, what.
    Audit(Audit),
    /// Print the completions for a shell: `source <(aspen completions bash)`.
    Completions {
        /// The shell that will read the completions.
        shell: Shell,
    },
    /// Write the manual pages into a folder: `aspen.1`, and one for each command.
    Manual {
        /// The folder; made if it does not exist.
        folder: PathBuf,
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
            Command::Manual { folder } => {
                let made = std::fs::create_dir_all(folder);
                let made = made.and_then(|()| clap_mangen::generate_to(Cli::command(), folder));
                let at = |error| std::io::Error::other(format!("{}: {error}", folder.display()));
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
                // A watch ends well when its time is up, and what is looked at has no end.
                let goes_on = matches!(
                    command,
                    Command::Watch(_)
                        | Command::Top(_)
                        | Command::Audit(Audit { follow: true, .. })
                        | Command::Status(Status { watch: Some(_), .. })
                );
                let limit = self.timeout.filter(|_| !goes_on);
                let done = within(limit, command.run_with(&client, self.timeout)).await;
                // What is left ends with the process.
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
            Command::DryRun(options) => rehearse::run(client, options).await,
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

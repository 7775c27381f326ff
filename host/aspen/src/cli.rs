//! The command line: the subcommands of the `aspen` binary, and the handler of each.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use aspen_client::Client;
use clap::error::{ContextKind, ContextValue};
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;

use crate::commands::auth::{Auth, AuthCommand, audit};
use crate::commands::backup::{Backup, BackupCommand, from_node, restore};
use crate::commands::cluster::Cluster;
use crate::commands::cluster::doctor::{self, Doctor};
use crate::commands::common::connect::{connect, disconnect, within};
use crate::commands::common::values::timeout;
use crate::commands::data::export;
use crate::commands::data::import::{self, Import};
use crate::commands::debug::replay;
use crate::commands::function::{
    client_gen, components, fuel_limit, logs, replay_call, sign, timers,
};
use crate::commands::{
    auth, backup, build, calls, changes, cluster, dev, gateway, keys, leases, node, sql, status,
    table, test, top, txn,
};
use crate::failure::{EXIT_CODES, Failure};

/// The headings of the top-level help, and the commands listed under each.
pub const GROUPS: [(&str, &[&str]); 4] = [
    (
        "Keys and values",
        &["put", "get", "delete", "scan", "txn", "watch", "lease", "table", "sql", "data"],
    ),
    ("Functions", &["new", "build", "test", "upload", "call", "query", "function"]),
    ("Operations", &["dev", "node", "gateway", "status", "top", "cluster", "backup", "auth"]),
    ("Tools", &["debug"]),
];

/// The man page section on argument syntax.
const TEXT: &str = r"Syntax:
  Keys use the escapes that `scan` prints: \x00 for a byte and \\ for a backslash.
  Values are literal. `put KEY -` reads raw bytes from standard input.
  Durations look like 500ms, 30s, 1h30m or 7d. The default unit is seconds.
  Sizes look like 512KiB, 1.5GiB or 10MB. The default unit is bytes.
  Put -- before an argument that starts with a dash, unless it is a number: `put key -- -text`.";

/// Display order of the global options, which follow each command's own options.
const GLOBAL: usize = 100;

/// The log format.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum LogFormat {
    Text,
    Json,
}

/// A distributed, strictly serializable key-value store with WebAssembly functions.
#[derive(Debug, Parser)]
#[command(disable_help_subcommand = true)]
#[command(version, propagate_version = true, arg_required_else_help = true)]
#[command(after_help = format!("{TEXT}\n\n{EXIT_CODES}"))]
pub struct Cli {
    /// Cluster to connect to: a directory created by `aspen dev` or `aspen node`, a ticket file, or
    /// a ticket string.
    #[arg(long, global = true, display_order = GLOBAL, env = "ASPEN_CONNECT")]
    #[arg(default_value = ".aspen")]
    pub connect: String,

    /// Timeout for the whole command: 500ms, 30s, 5m [default: 30s for each request]
    #[arg(long, global = true, display_order = GLOBAL, value_name = "TIME", value_parser = timeout)]
    pub timeout: Option<Duration>,

    /// Log filter, such as `warn` or `aspen_node=debug`; overrides RUST_LOG [default: Aspen's
    /// warnings; for `node`, also elections and membership changes]
    #[arg(long, global = true, display_order = GLOBAL, env = "ASPEN_LOG", value_name = "FILTER")]
    pub log: Option<String>,

    /// Log format: human-readable text, or one JSON object per line.
    #[arg(long, global = true, display_order = GLOBAL, env = "ASPEN_LOG_FORMAT")]
    #[arg(value_name = "FORMAT", default_value = "text")]
    pub log_format: LogFormat,

    #[command(subcommand)]
    pub command: Command,
}

/// The top-level commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Write a key.
    Put(keys::Put),
    /// Print the value of a key.
    Get(keys::Get),
    /// Delete a key, or all keys with a prefix.
    Delete(keys::Delete),
    /// List keys and values in key order.
    Scan(keys::Scan),
    /// Check and write several keys atomically.
    Txn(txn::Txn),
    /// Print changes as they are committed.
    Watch(changes::Watch),
    /// Grant, renew and revoke leases.
    #[command(subcommand)]
    Lease(leases::Lease),
    /// Scan, import, export, check and drop tables.
    #[command(subcommand)]
    Table(table::TableCommand),
    /// Query tables and keys with read-only SQL.
    Sql(sql::Sql),
    /// Export and import data, or show a key's history.
    #[command(subcommand)]
    Data(DataCommand),
    /// Create a function project in Rust, TypeScript or Python.
    New(build::New),
    /// Build a project into a WebAssembly component.
    Build(build::Build),
    /// Build a project and run its tests against the component.
    Test(test::Test),
    /// Upload a component, update its tables and point an alias to it.
    Upload(components::Upload),
    /// Call a function as a transaction, exactly once.
    Call(calls::Call),
    /// Run a read-only function.
    Query(calls::Query),
    /// Manage aliases, rollouts and timers, and inspect calls.
    #[command(subcommand)]
    Function(FunctionCommand),
    /// Run a local development cluster.
    Dev(dev::Dev),
    /// Run one node of a cluster.
    Node(node::Node),
    /// Serve function calls to PostgreSQL drivers on this machine.
    Gateway(gateway::Gateway),
    /// Show the health of nodes and shards.
    Status(status::Status),
    /// Show a live dashboard of cluster activity.
    Top(top::Top),
    /// Manage, verify and diagnose nodes and replicas.
    #[command(subcommand)]
    Cluster(Cluster),
    /// Create, check and restore backups.
    Backup(Backup),
    /// Manage access control and quotas, and read the audit log.
    Auth(Auth),
    /// Inspect key routing and log entries, or generate shell completions and man pages.
    #[command(subcommand)]
    Debug(DebugCommand),
    /// Compile a component from standard input under resource limits. Nodes run this on upload.
    #[command(hide = true)]
    CompileCheck {
        /// Compiler optimization level: none or speed.
        level: String,
        /// CPU time limit in seconds.
        seconds: u64,
        /// Memory limit in MiB.
        mib: u64,
        /// The code cache directory.
        output: Option<PathBuf>,
    },
}

/// `aspen data`
#[derive(Debug, Subcommand)]
pub enum DataCommand {
    /// Print a key's retained history, including when and how each change was made.
    Versions(changes::Versions),
    /// Print a consistent snapshot of keys, values and versions as JSON lines or CSV.
    Export(keys::Export),
    /// Import the tables of a pg_dump file, or keys and values in the `export` format.
    Import(Import),
}

/// `aspen function`
#[derive(Debug, Subcommand)]
pub enum FunctionCommand {
    /// List components by alias.
    List(components::Functions),
    /// Show the functions and tables of a component with their types.
    Describe(components::Describe),
    /// Show an alias's current and previous components, newest first.
    History(components::History),
    /// Point an alias to a previously uploaded component.
    Alias(components::Alias),
    /// Point an alias back to its previous component.
    Rollback(components::Rollback),
    /// Route a percentage of an alias's calls to a canary component, or show or stop the canary.
    Canary(components::Canary),
    /// Show or change the fuel limit of an alias's calls.
    Limit(fuel_limit::Limit),
    /// Remove an alias, its history, and any components that are no longer referenced.
    Remove(components::Remove),
    /// Sign a component for an alias that requires signatures; works offline.
    Sign(sign::Sign),
    /// Generate a typed Rust, TypeScript or Python client for a component.
    ClientGen(client_gen::ClientGen),
    /// Replay past calls against another component without side effects, and report differences.
    Replay(replay_call::DryRun),
    /// Set, list, cancel and retry timers, which call functions later.
    #[command(subcommand)]
    Timer(timers::Timers),
    /// Print function log output and faults.
    Logs(logs::Logs),
    /// Show call counts, results, fuel usage and execution time for each function.
    Stats(logs::Stats),
}

/// `aspen debug`
#[derive(Debug, Subcommand)]
pub enum DebugCommand {
    /// Show where a key is stored: its tag, tag hash, shard and shard leader.
    Route(keys::Route),
    /// Replay an entry from a stopped node's log and show its reads, writes, log lines and result.
    Replay(replay::Replay),
    /// Print a shell completion script.
    #[command(after_help = "Example:\n  source <(aspen debug completions bash)")]
    Completions {
        /// The shell to generate the script for.
        shell: Shell,
    },
    /// Generate a man page for each command.
    Manual {
        /// Output directory; created if it does not exist.
        directory: PathBuf,
    },
}

/// Returns the definition of the whole command line, with the grouped top-level help.
pub fn command() -> clap::Command {
    let command = Cli::command();
    let mut help = String::from("{about}\n\n{usage-heading} {usage}\n");
    let header = command.get_styles().get_header();
    let literal = command.get_styles().get_literal();
    for (heading, names) in GROUPS {
        help += &format!("\n{header}{heading}:{header:#}\n");
        for member in names.iter().filter_map(|name| command.find_subcommand(name)) {
            let name = member.get_name();
            let about = member.get_about().unwrap_or_default();
            help += &format!("  {literal}{name:<12}{literal:#} {about}\n");
        }
    }
    help += "\nSee `aspen COMMAND --help` for options such as --connect and --timeout,\n\
             and `aspen help` for argument syntax and exit codes.";
    command.help_template(help)
}

/// Parses a command line. If an unknown command matches a subcommand of another command, the error
/// suggests that subcommand.
pub fn parse(args: &[OsString]) -> Result<Cli, clap::Error> {
    let mut command = command();
    let mut args = args.to_vec();
    // `aspen help COMMAND` means `aspen COMMAND --help`; without a command, it prints the full
    // help.
    if args.get(1).is_some_and(|first| first == "help") {
        args.remove(1);
        args.push("--help".into());
        command = Cli::command();
    }
    let matches = command.try_get_matches_from(args).map_err(suggest_grouped)?;
    Cli::from_arg_matches(&matches)
}

fn suggest_grouped(mut error: clap::Error) -> clap::Error {
    let Some(ContextValue::String(name)) = error.get(ContextKind::InvalidSubcommand) else {
        return error;
    };
    let command = Cli::command();
    let groups = command.get_subcommands().filter(|group| group.find_subcommand(name).is_some());
    let found: Vec<_> = groups.map(|group| format!("aspen {} {name}", group.get_name())).collect();
    if !found.is_empty() {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(found));
    }
    error
}

/// Converts the result of printing a command's output into an exit code.
fn done(written: std::io::Result<()>) -> ExitCode {
    match written {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("aspen: cannot write the output: {error}");
            ExitCode::FAILURE
        }
    }
}

impl Cli {
    /// Runs a command that needs no async runtime or logging. Returns `None` for all others.
    pub fn run_without_runtime(&self) -> Option<ExitCode> {
        match &self.command {
            Command::CompileCheck { level, seconds, mib, output } => {
                Some(aspen_functions::compile_check(level, *seconds, *mib, output.as_deref()))
            }
            Command::Debug(DebugCommand::Completions { shell }) => {
                let mut text = vec![];
                clap_complete::generate(*shell, &mut Cli::command(), "aspen", &mut text);
                Some(done(std::io::Write::write_all(&mut std::io::stdout(), &text)))
            }
            Command::Debug(DebugCommand::Manual { directory }) => {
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
            Command::Put(options) => self.write(keys::put, options).await,
            Command::Get(options) => keys::get(&self.connect, self.timeout, options).await,
            Command::Delete(options) => self.write(keys::delete, options).await,
            Command::Scan(options) => self.read(keys::scan, options).await,
            Command::Txn(options) => self.write(txn::run, options).await,
            Command::Lease(options) => self.write(leases::run, options).await,
            Command::Table(command) if command.is_columnar() => Err(sql::switch_binary()),
            Command::Table(command) if command.writes() => self.write(table::run, command).await,
            Command::Table(command) => self.read(table::run, command).await,
            Command::Sql(_) => Err(sql::switch_binary()),
            Command::Upload(options) => self.write(components::upload, options).await,
            Command::Call(options) => self.write(calls::call, options).await,
            Command::Query(options) if options.follow => {
                self.connected(async |client| calls::follow(client, options, self.timeout).await)
                    .await
            }
            Command::Query(options) => self.read(calls::query, options).await,
            Command::Watch(options) => {
                self.connected(async |client| changes::watch(client, options, self.timeout).await)
                    .await
            }
            Command::Data(command) => self.data(command).await,
            Command::New(options) => build::new(options),
            Command::Build(options) => build::run(options),
            Command::Test(options) => test::run(options).await,
            Command::Function(command) => self.function(command).await,
            Command::Dev(options) => dev::run(options).await,
            Command::Node(options) => node::run(options, self.timeout).await,
            Command::Gateway(options) => gateway::run(&self.connect, self.timeout, options).await,
            Command::Status(options) if options.watch.is_some() => {
                self.connected(async |client| status::run(client, options).await).await
            }
            Command::Status(options) => self.read(status::run, options).await,
            Command::Top(options) => {
                self.connected(async |client| top::run(client, options).await).await
            }
            Command::Cluster(command) => match command {
                Cluster::Doctor(Doctor { data: Some(data), json, .. }) => {
                    doctor::run(data, *json).await
                }
                Cluster::Alive(options) => cluster::probe::alive(options).await,
                Cluster::Ready(options) => cluster::probe::ready(options).await,
                Cluster::Members { .. }
                | Cluster::Status { .. }
                | Cluster::Replicas { count: None, .. }
                | Cluster::Doctor(_)
                | Cluster::Verify(_)
                | Cluster::Metrics(_) => self.read(cluster::run, command).await,
                _ => self.write(cluster::run, command).await,
            },
            Command::Backup(options) => match &options.command {
                None => self.read(backup::run, options).await,
                Some(BackupCommand::Follow(options)) => self.read(backup::follow, options).await,
                Some(BackupCommand::Check(options)) => backup::check(options),
                Some(BackupCommand::NewKey(options)) => backup::new_key(options),
                Some(BackupCommand::FromNode(options)) => from_node::run(options).await,
                Some(BackupCommand::Restore(options)) => restore::run(options).await,
            },
            Command::Auth(options) if let Some(done) = options.run_offline() => done,
            Command::Auth(Auth { command: Some(AuthCommand::Audit(audit)), .. })
                if audit.follow =>
            {
                self.connected(async |client| audit::follow(client, audit, self.timeout).await)
                    .await
            }
            Command::Auth(options) => self.write(auth::run, options).await,
            Command::Debug(DebugCommand::Route(options)) => self.read(keys::route, options).await,
            Command::Debug(DebugCommand::Replay(options)) => replay::run(options),
            Command::Debug(DebugCommand::Manual { .. } | DebugCommand::Completions { .. })
            | Command::CompileCheck { .. } => Err(Failure::usage("this command runs offline")),
        }
    }

    async fn data(&self, command: &DataCommand) -> Result<(), Failure> {
        match command {
            DataCommand::Import(options @ Import { data: Some(data), .. }) => {
                import::bootstrap(data, options).await
            }
            DataCommand::Import(options) => self.write(import::run, options).await,
            DataCommand::Versions(options) => self.read(changes::versions, options).await,
            DataCommand::Export(options) => self.read(export::run, options).await,
        }
    }

    async fn function(&self, command: &FunctionCommand) -> Result<(), Failure> {
        use FunctionCommand as Action;
        match command {
            Action::Sign(options) => sign::run(options),
            Action::ClientGen(options) if options.uploaded.is_none() => client_gen::run(options),
            Action::ClientGen(options) => self.read(client_gen::run_uploaded, options).await,
            Action::List(options) => self.read(components::list, options).await,
            Action::Describe(options) => self.read(components::describe, options).await,
            Action::History(options) => self.read(components::history, options).await,
            Action::Alias(options) => self.write(components::alias, options).await,
            Action::Rollback(options) => self.write(components::rollback, options).await,
            Action::Limit(options) => self.write(fuel_limit::limit, options).await,
            Action::Canary(options) => self.write(components::canary, options).await,
            Action::Remove(options) => self.write(components::remove, options).await,
            Action::Replay(options) => self.read(replay_call::run, options).await,
            Action::Timer(it @ timers::Timers::List(_)) => self.read(timers::run, it).await,
            Action::Timer(command) => self.write(timers::run, command).await,
            Action::Logs(options) => self.read(logs::logs, options).await,
            Action::Stats(options) => self.read(logs::statistics, options).await,
        }
    }

    /// Runs a command that does not write, so a timeout leaves no unknown outcome.
    pub async fn read<T>(
        &self,
        handler: impl AsyncFnOnce(&Client, &T) -> Result<(), Failure>,
        options: &T,
    ) -> Result<(), Failure> {
        self.connected(async |client| within(self.timeout, true, handler(client, options)).await)
            .await
    }

    /// Runs a command that may write.
    pub async fn write<T>(
        &self,
        handler: impl AsyncFnOnce(&Client, &T) -> Result<(), Failure>,
        options: &T,
    ) -> Result<(), Failure> {
        self.connected(async |client| within(self.timeout, false, handler(client, options)).await)
            .await
    }

    /// Runs a command with a client. `--timeout` limits each request, but not the command.
    pub async fn connected(
        &self,
        command: impl AsyncFnOnce(&Client) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let client = connect(&self.connect, self.timeout).await?;
        let done = Box::pin(command(&client)).await;
        disconnect(&client).await;
        done
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_command_prints_the_exit_codes_or_the_help_of_a_command() {
        let help = |line: &str| {
            parse(&Vec::from_iter(line.split(' ').map(OsString::from))).unwrap_err().to_string()
        };
        assert!(help("aspen help").contains("Exit codes:"));
        assert_eq!(help("aspen help auth role"), help("aspen auth role --help"));
    }

    #[test]
    fn help_lists_each_command_in_one_group_and_fits_one_screen() {
        command().debug_assert();
        let mut command = command();
        let help = command.render_long_help().to_string();
        assert!(help.lines().count() <= 40 && help.lines().all(|it| it.len() <= 100), "{help}");
        let visible = command.get_subcommands().filter(|it| !it.is_hide_set());
        let mut visible: Vec<_> = visible.map(clap::Command::get_name).collect();
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(visible, grouped);
        assert!(visible.len() <= 26);
    }

    #[test]
    fn command_without_its_group_suggests_the_full_command() {
        for (name, want) in [
            ("restore", "'aspen backup restore'"),
            ("replay", "'aspen function replay', 'aspen debug replay'"),
            ("delte", "'delete'"),
        ] {
            let error = parse(&["aspen".into(), name.into()]).unwrap_err().to_string();
            assert!(error.contains(want), "{error}");
        }
    }
}

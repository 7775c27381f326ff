//! The command line: the subcommands of the `aspen` binary, and the handler of each.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use aspen_client::Client;
use clap::error::{ContextKind, ContextValue};
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;

use crate::commands::audit::Audit;
use crate::commands::auth::{Auth, AuthCommand};
use crate::commands::backup::{Backup, BackupCommand};
use crate::commands::build::{Build, New};
use crate::commands::calls::{Call, Query};
use crate::commands::changes::{Versions, Watch};
use crate::commands::client_gen::ClientGen;
use crate::commands::cluster::Cluster;
use crate::commands::components::{
    Alias, Canary, Describe, Functions, History, Remove, Rollback, Upload,
};
use crate::commands::connect::{connect, within};
use crate::commands::dev::Dev;
use crate::commands::doctor::Doctor;
use crate::commands::import::Import;
use crate::commands::keys::{Delete, Export, Get, Put, Route, Scan};
use crate::commands::leases::Lease;
use crate::commands::logs::{Logs, Stats};
use crate::commands::node::Node;
use crate::commands::replay::Replay;
use crate::commands::replay_call::DryRun;
use crate::commands::schedules::{Schedule, Schedules, Unschedule};
use crate::commands::sign::Sign;
use crate::commands::status::Status;
use crate::commands::test::Test;
use crate::commands::top::Top;
use crate::commands::txn::Txn;
use crate::commands::values::timeout;
use crate::commands::{
    auth, backup, build, calls, changes, client_gen, cluster, components, dev, doctor, from_node,
    import, keys, leases, logs, node, replay, replay_call, restore, schedules, sign, status, test,
    top, txn,
};
use crate::failure::{EXIT_CODES, Failure};

/// The headings of the top-level help, and the commands listed under each.
pub const GROUPS: [(&str, &[&str]); 4] = [
    ("Keys and values", &["put", "get", "delete", "scan", "txn", "watch", "lease", "data"]),
    ("Functions", &["new", "build", "test", "upload", "call", "query", "function"]),
    ("Operations", &["dev", "node", "status", "top", "cluster", "backup", "auth"]),
    ("Tools", &["debug", "completions"]),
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

/// How long a finished command waits for connections to close. A responsive node closes its
/// connection within milliseconds; iroh would wait a second for an unreachable address.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);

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

    /// Log filter, such as `warn` or `aspen_node=debug`; overrides RUST_LOG [default: error]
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
    Put(Put),
    /// Print the value of a key.
    Get(Get),
    /// Delete a key, or all keys with a prefix.
    Delete(Delete),
    /// List keys and values in key order.
    Scan(Scan),
    /// Check and write several keys atomically.
    Txn(Txn),
    /// Print changes as they are committed.
    Watch(Watch),
    /// Grant, renew and revoke leases.
    #[command(subcommand)]
    Lease(Lease),
    /// Export and import data, or show a key's history.
    #[command(subcommand)]
    Data(DataCommand),
    /// Create a function project in Rust, TypeScript or Python.
    New(New),
    /// Build a project into a WebAssembly component.
    Build(Build),
    /// Build a project and run its tests against the component.
    Test(Test),
    /// Upload a component and point an alias to it.
    Upload(Upload),
    /// Call a function as a transaction, exactly once.
    Call(Call),
    /// Run a read-only function.
    Query(Query),
    /// Manage aliases, rollouts and schedules, and inspect calls.
    #[command(subcommand)]
    Function(FunctionCommand),
    /// Run a local development cluster.
    Dev(Dev),
    /// Run one node of a cluster.
    Node(Node),
    /// Show the health of nodes and shards.
    Status(Status),
    /// Show a live dashboard of cluster activity.
    Top(Top),
    /// Manage, verify and diagnose nodes and replicas.
    #[command(subcommand)]
    Cluster(Cluster),
    /// Create, check and restore backups.
    Backup(Backup),
    /// Manage access control and quotas, and read the audit log.
    Auth(Auth),
    /// Inspect key routing and log entries, or generate man pages.
    #[command(subcommand)]
    Debug(DebugCommand),
    /// Print a shell completion script.
    #[command(after_help = "Example:\n  source <(aspen completions bash)")]
    Completions {
        /// The shell to generate the script for.
        shell: Shell,
    },
    /// Compile a component from standard input under resource limits. Nodes run this on upload.
    #[command(hide = true)]
    CompileCheck {
        /// Compiler optimization level: none or speed.
        level: String,
        /// CPU time limit in seconds.
        seconds: u64,
        /// Memory limit in MiB.
        mib: u64,
        /// Output file for the compiled code.
        output: Option<PathBuf>,
    },
}

/// `aspen data`
#[derive(Debug, Subcommand)]
pub enum DataCommand {
    /// Print a key's retained history, including when and how each change was made.
    Versions(Versions),
    /// Print a consistent snapshot of keys, values and versions as JSON lines or CSV.
    Export(Export),
    /// Import keys and values from JSON lines or CSV in the `export` format.
    Import(Import),
}

/// `aspen function`
#[derive(Debug, Subcommand)]
pub enum FunctionCommand {
    /// List components by alias.
    List(Functions),
    /// Show the functions of a component with their types.
    Describe(Describe),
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
    /// Sign a component for an alias that requires signatures; works offline.
    Sign(Sign),
    /// Generate a typed Rust, TypeScript or Python client for a component.
    ClientGen(ClientGen),
    /// Replay past calls against another component without side effects, and report differences.
    Replay(DryRun),
    /// Schedule a one-time or recurring function call.
    Schedule(Schedule),
    /// List schedules with their function, next run time and last result.
    Schedules(Schedules),
    /// Remove a schedule.
    Unschedule(Unschedule),
    /// Print function log output and faults.
    Logs(Logs),
    /// Show call counts, results, fuel usage and execution time for each function.
    Stats(Stats),
}

/// `aspen debug`
#[derive(Debug, Subcommand)]
pub enum DebugCommand {
    /// Show where a key is stored: its tag, tag hash, shard and shard leader.
    Route(Route),
    /// Replay an entry from a stopped node's log and show its reads, writes, log lines and result.
    Replay(Replay),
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
    let (header, literal) = (command.get_styles().get_header(), command.get_styles().get_literal());
    for (heading, names) in GROUPS {
        help += &format!("\n{header}{heading}:{header:#}\n");
        for member in names.iter().filter_map(|name| command.find_subcommand(name)) {
            let (name, about) = (member.get_name(), member.get_about().unwrap_or_default());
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
    let (mut command, mut args) = (command(), args.to_vec());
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
            Command::Completions { shell } => {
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
            Command::Dev(options) => dev::run(options).await,
            Command::Node(options) => node::run(options, self.timeout).await,
            Command::New(options) => build::new(options),
            Command::Build(options) => build::run(options),
            Command::Test(options) => test::run(options).await,
            Command::Function(FunctionCommand::Sign(options)) => sign::run(options),
            Command::Debug(DebugCommand::Replay(options)) => replay::run(options),
            Command::Cluster(Cluster::Doctor(Doctor { data: Some(data), json, .. })) => {
                doctor::run(data, *json).await
            }
            Command::Function(FunctionCommand::ClientGen(options))
                if options.uploaded.is_none() =>
            {
                client_gen::run(options)
            }
            Command::Backup(Backup { command: Some(BackupCommand::Check(options)), .. }) => {
                backup::check(options)
            }
            Command::Backup(Backup { command: Some(BackupCommand::NewKey(options)), .. }) => {
                backup::new_key(options)
            }
            Command::Backup(Backup { command: Some(BackupCommand::FromNode(options)), .. }) => {
                from_node::run(options).await
            }
            Command::Backup(Backup { command: Some(BackupCommand::Restore(options)), .. }) => {
                restore::run(options).await
            }
            Command::Data(DataCommand::Import(options @ Import { data: Some(data), .. })) => {
                import::found(data, options).await
            }
            Command::Auth(options) if let Some(done) = options.run_offline() => done,
            command => {
                let client = connect(&self.connect, self.timeout).await?;
                // A timeout is a normal exit for commands that watch or poll indefinitely.
                let continues = matches!(
                    command,
                    Command::Watch(_)
                        | Command::Top(_)
                        | Command::Auth(Auth {
                            command: Some(AuthCommand::Audit(Audit { follow: true, .. })),
                            ..
                        })
                        | Command::Status(Status { watch: Some(_), .. })
                );
                let limit = self.timeout.filter(|_| !continues);
                let done =
                    within(limit, command.is_read_only(), command.run_with(&client, self.timeout))
                        .await;
                // Any remaining connections close when the process exits.
                let _ = tokio_real::time::timeout(CLOSE_TIMEOUT, client.close()).await;
                done
            }
        }
    }
}

impl Command {
    /// Returns true if the command is known not to write, so a timeout leaves no unknown outcome.
    fn is_read_only(&self) -> bool {
        use FunctionCommand::{Describe, History, List, Logs, Replay, Schedules, Stats};
        matches!(
            self,
            Command::Get(_)
                | Command::Scan(_)
                | Command::Query(_)
                | Command::Status(_)
                | Command::Backup(_)
                | Command::Debug(_)
                | Command::Data(DataCommand::Versions(_) | DataCommand::Export(_))
                | Command::Function(List(_) | Describe(_) | History(_) | Schedules(_))
                | Command::Function(Logs(_) | Stats(_) | Replay(_))
                | Command::Cluster(Cluster::Members { .. } | Cluster::Status { .. })
                | Command::Cluster(Cluster::Doctor(_) | Cluster::Verify(_) | Cluster::Metrics(_))
        )
    }

    async fn run_with(&self, client: &Client, timeout: Option<Duration>) -> Result<(), Failure> {
        let offline = || Err(Failure::usage("this command runs offline".into()));
        match self {
            Command::Put(options) => keys::put(client, options).await,
            Command::Get(options) => keys::get(client, options).await,
            Command::Delete(options) => keys::delete(client, options).await,
            Command::Scan(options) => keys::scan(client, options).await,
            Command::Txn(options) => txn::run(client, options).await,
            Command::Watch(options) => changes::watch(client, options, timeout).await,
            Command::Lease(command) => leases::run(client, command).await,
            Command::Upload(options) => components::upload(client, options).await,
            Command::Call(options) => calls::call(client, options).await,
            Command::Query(options) => calls::query(client, options).await,
            Command::Status(options) => status::run(client, options).await,
            Command::Top(options) => top::run(client, options).await,
            Command::Cluster(command) => cluster::run(client, command).await,
            Command::Backup(options) => backup::run(client, options).await,
            Command::Data(command) => match command {
                DataCommand::Versions(options) => changes::versions(client, options).await,
                DataCommand::Export(options) => keys::export(client, options).await,
                DataCommand::Import(options) => import::run(client, options).await,
            },
            Command::Function(command) => match command {
                FunctionCommand::List(options) => components::list(client, options).await,
                FunctionCommand::Describe(options) => components::describe(client, options).await,
                FunctionCommand::History(options) => components::history(client, options).await,
                FunctionCommand::Alias(options) => components::alias(client, options).await,
                FunctionCommand::Rollback(options) => components::rollback(client, options).await,
                FunctionCommand::Canary(options) => components::canary(client, options).await,
                FunctionCommand::Remove(options) => components::remove(client, options).await,
                FunctionCommand::ClientGen(options) => {
                    client_gen::run_uploaded(client, options).await
                }
                FunctionCommand::Replay(options) => replay_call::run(client, options).await,
                FunctionCommand::Schedule(options) => schedules::schedule(client, options).await,
                FunctionCommand::Schedules(options) => schedules::list(client, options).await,
                FunctionCommand::Unschedule(options) => {
                    schedules::unschedule(client, options).await
                }
                FunctionCommand::Logs(options) => logs::logs(client, options).await,
                FunctionCommand::Stats(options) => logs::statistics(client, options).await,
                FunctionCommand::Sign(_) => offline(),
            },
            Command::Debug(command) => match command {
                DebugCommand::Route(options) => keys::route(client, options).await,
                DebugCommand::Replay(_) | DebugCommand::Manual { .. } => offline(),
            },
            Command::Auth(options) => auth::run(client, options, timeout).await,
            Command::Dev(_)
            | Command::Node(_)
            | Command::New(_)
            | Command::Build(_)
            | Command::Test(_)
            | Command::Completions { .. }
            | Command::CompileCheck { .. } => offline(),
        }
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
        assert!(visible.len() <= 24);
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

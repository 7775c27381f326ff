//! Golden scripts. Each block consists of commands, a `---` separator, and the expected output.
//!
//! Scripts run `aspen_core::apply::apply` on `aspen_core::state::Model`, with one clock and no disk
//! or network. A block's statements (`aspen::txn_text`) form one transaction in session 1. The
//! following commands may appear among them, one per line, and run in order:
//!
//! ```text
//! shards N           resets to N empty shards; `s1/a` is a key on shard 1
//! clock +500ms       advances the clock for subsequent entries
//! tick               applies a no-op entry, as a leader does when something is due
//! resume 9s          applies an entry that reports a 9 s outage
//! again              resends the last transaction with the same request id
//! show PREFIX        prints the keys with this prefix, and the revision
//! leases             prints the leases and their keys
//! times N STATEMENT  repeats the statement N times, replacing `%n` with 0, 1, ...
//! quiet              prints only the last line of the block's transactions
//! count              prints the number of keys and leases
//! caller NAME        sets the caller of subsequent entries; `local` is the initial one
//! open [N]           opens one or N sessions
//! send S N [ack A]   sends the preceding statements as request N (or `N..M`) of session S
//! sessions           prints the open sessions
//! begin tN           begins a cross-shard attempt with the preceding statements
//! deliver tN MESSAGE delivers one of the attempt's messages (default: the first)
//! repeat tN MESSAGE  delivers a message and keeps it for redelivery
//! lose tN MESSAGE    drops a message or its response
//! run tN             delivers all messages in order
//! crash tN           crashes the attempt's driver; its messages remain in flight
//! retry tN as tM     begins another attempt at the same request
//! conclude tN        proposes the attempt's outcome as the result of its request
//! sweep              makes leaders resolve abandoned attempts
//! locks              prints the locks and decisions
//! upload NAME TEXT   stores TEXT as a component; see `script/names.rs` for aliases
//! timer NAME ...     see `script/timers.rs`
//! changes            prints the change log; see `script/changes.rs`
//! bootstrap N shards ... creates a placement map; see `script/placement.rs`
//! ```
//!
//! In a statement, `%bytes:N` expands to N `x` bytes. The file format follows goldenscript (E.
//! Grinaker).

mod words;

mod functions;
mod world;

mod print;

mod cross_shard;
mod changes;
mod names;
mod placement;
mod timers;
mod sessions;
mod transactions;

use aspen::txn_text::parse_ms;
use aspen_core::entry::{Command, Outcome};
use aspen_core::ids::Timestamp;
use aspen_core::state::TimerQueue;

use crate::script::cross_shard::Attempts;
use crate::script::placement::Cluster;
use crate::script::print::print;
use crate::script::transactions::Transactions;
use crate::script::words::{filled, first_word, number, repeated};
use crate::script::world::World;

const SEPARATOR: &str = "---";

/// Runs a script and returns it with the actual output filled in.
pub fn run(script: &str) -> String {
    let mut runner = Runner::new(1);
    let mut written = String::new();
    let mut block = vec![];
    let mut lines = script.lines();
    while let Some(line) = lines.next() {
        written += &format!("{line}\n");
        match line {
            SEPARATOR => {
                let output = runner.run_block(&std::mem::take(&mut block));
                written += &output.iter().map(|line| format!("{line}\n")).collect::<String>();
                let mut old = lines.by_ref().skip_while(|line| !line.is_empty());
                written += if old.next().is_some() { "\n" } else { "" };
            }
            line => block.push(line),
        }
    }
    written
}

struct Runner {
    world: World,
    transactions: Transactions,
    attempts: Attempts,
    cluster: Option<Cluster>,
    is_quiet: bool,
}

impl Runner {
    fn new(shards: u16) -> Self {
        let (transactions, attempts) = Default::default();
        let world = World::new(shards);
        Self { world, transactions, attempts, cluster: None, is_quiet: false }
    }

    fn run_block(&mut self, lines: &[&str]) -> Vec<String> {
        let (mut output, mut statements) = (vec![], String::new());
        for line in lines {
            let statement = line.trim();
            match first_word(statement) {
                ("", _) | ("#", _) => {}
                ("times", rest) => statements += &self.world.with_keys(&repeated(rest)),
                (word, rest) => match self.command(word, rest, &mut statements) {
                    Some(lines) => output.extend(lines),
                    None => {
                        let statement = self.world.with_keys(&filled(statement));
                        statements += &format!("{statement}\n");
                    }
                },
            }
        }
        output.extend(self.transact(&mut statements));
        self.is_quiet = false;
        let output: Vec<String> = output.iter().map(|line| self.world.shown(line)).collect();
        if output.is_empty() { vec!["ok".into()] } else { output }
    }

    /// Executes the statements as one transaction.
    fn transact(&mut self, statements: &mut String) -> Vec<String> {
        let mut lines = self.transactions.run(&mut self.world, &std::mem::take(statements));
        if self.is_quiet {
            lines.drain(..lines.len().saturating_sub(1));
        }
        lines
    }

    /// Executes a command, or returns `None` if `word` is not one. Preceding statements run as a
    /// separate transaction unless the command consumes them.
    fn command(&mut self, word: &str, rest: &str, statements: &mut String) -> Option<Vec<String>> {
        match word {
            "begin" => {
                let statements = std::mem::take(statements);
                return Some(self.attempts.begin(&mut self.world, rest, &statements));
            }
            "send" => {
                return Some(sessions::send(&mut self.world, rest, &std::mem::take(statements)));
            }
            _ => {}
        }
        if !COMMANDS.contains(&word) {
            return None;
        }
        let mut lines = self.transact(statements);
        let world = &mut self.world;
        lines.extend(match word {
            "quiet" => {
                self.is_quiet = true;
                vec![]
            }
            "count" => transactions::count(world),
            "shards" => {
                *self = Runner::new(number(rest, "shards N"));
                vec![]
            }
            "clock" | "tick" | "resume" => time(world, word, rest),
            "again" => self.transactions.again(world),
            "show" => transactions::show(world, rest),
            "leases" => transactions::leases(world),
            "caller" => sessions::caller(world, rest),
            "open" => sessions::open(world, rest),
            "sessions" => sessions::sessions(world),
            "retry" => self.attempts.retry(world, rest),
            "sweep" => cross_shard::sweep(world),
            "locks" => cross_shard::locks(world),
            "names" => names::names(world),
            "means" => names::means(world, rest),
            "share" => names::share(world, rest),
            "stored" => names::stored(world, rest),
            "upload" | "point" | "remove" | "canary" | "call" => names::change(world, word, rest),
            "timer" => timers::timer(world, rest),
            "cancel" => timers::cancel(world, rest),
            "timers" => timers::timers(world),
            "changes" => changes::changes(world),
            "retain" => changes::retain(world, rest),
            "bootstrap" => self.bootstrap(rest),
            "map" | "arrive" | "down" | "up" | "add-node" | "remove-node" | "move"
            | "rebalance" => self.of_cluster(word, rest),
            _ => self.attempts.proceed(world, word, rest),
        });
        Some(lines)
    }

    fn bootstrap(&mut self, words: &str) -> Vec<String> {
        match Cluster::bootstrap(&mut self.world, words) {
            Ok(cluster) => self.cluster.insert(cluster).print(),
            Err(lines) => lines,
        }
    }

    fn of_cluster(&mut self, word: &str, rest: &str) -> Vec<String> {
        let cluster = self.cluster.as_mut().expect("a cluster was bootstrapped");
        match word {
            "map" => cluster.print(),
            "arrive" => cluster.arrive(rest),
            "down" | "up" => cluster.respond(word, rest),
            _ => cluster.change(word, rest),
        }
    }
}

/// All commands except those that consume the preceding statements.
const COMMANDS: [&str; 44] = [
    "quiet",
    "count",
    "shards",
    "clock",
    "tick",
    "resume",
    "again",
    "show",
    "leases",
    "caller",
    "open",
    "sessions",
    "retry",
    "sweep",
    "locks",
    "deliver",
    "repeat",
    "lose",
    "run",
    "crash",
    "conclude",
    "names",
    "means",
    "share",
    "stored",
    "upload",
    "point",
    "remove",
    "canary",
    "call",
    "timer",
    "cancel",
    "timers",
    "changes",
    "retain",
    "bootstrap",
    "map",
    "arrive",
    "down",
    "up",
    "add-node",
    "remove-node",
    "move",
    "rebalance",
];

fn time(world: &mut World, word: &str, rest: &str) -> Vec<String> {
    if word == "clock" {
        let ms = rest.strip_prefix('+').and_then(parse_ms);
        world.clock += ms.expect("clock has a time such as +500ms");
        return vec![];
    }
    let command = match parse_ms(rest) {
        Some(gap_ms) => Command::Resume { gap_ms },
        None => Command::Tick,
    };
    let mut lines = vec![];
    for shard in world.shards() {
        let run = TimerQueue::first_run(world.model(shard), Timestamp::new(world.clock));
        let run = run.expect("the model never fails").filter(|_| command == Command::Tick);
        let outcome = world.entry(shard, None, run.map_or(command.clone(), Command::FireTimer));
        if outcome != Outcome::Ticked {
            lines.extend(print(&outcome).iter().map(|line| world.on(shard, line)));
        }
    }
    lines
}

//! The interactive shell of `aspen sql`, with history, multi-line input and completion.
//!
//! Guarantees that a failed or canceled statement does not end the shell.

use std::collections::BTreeSet;
use std::path::PathBuf;

use aspen::commands::sql::Sql;
use aspen::commands::table::{self, TableCommand, Target};
use aspen::failure::Failure;
use aspen::print::print_line;
use aspen_client::Client;
use rustyline::completion::Completer;
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::history::FileHistory;
use rustyline::validate::{ValidationContext, ValidationResult, Validator};
use rustyline::{CompletionType, Config, Editor, Helper};
use sqlparser::tokenizer::Token;

use crate::scan::table::Table;
use crate::session::{Session, tokens};

const HELP: &str = r"End a statement with a semicolon. Tab completes names, and Ctrl-C cancels.
  \d        list the tables
  \d TABLE  describe a table
  \q        quit (or Ctrl-D)";

const KEYWORDS: &str = "select distinct from where group order having limit offset join left using \
    between exists explain interval union with count";

/// The number of statements that the history keeps.
const HISTORY_ENTRIES: usize = 1_000;

/// Reads and runs statements until the user quits.
pub async fn run(client: &Client, options: &Sql) -> Result<(), Failure> {
    let mut session = Session::new(client, options);
    let config = Config::builder().max_history_size(HISTORY_ENTRIES).map_err(Failure::other)?;
    let config = config.auto_add_history(true).completion_type(CompletionType::List).build();
    let mut editor = Editor::<Names, FileHistory>::with_config(config).map_err(Failure::other)?;
    editor.set_helper(Some(Names::load(client).await));
    let history = history_file();
    // The shell works without a history.
    let _ = history.as_ref().map(|file| editor.load_history(file));
    print_line(HELP)?;
    loop {
        // This blocks only the main thread. The client runs on the runtime's workers.
        let line = match editor.readline("aspen> ") {
            Ok(line) => line,
            Err(ReadlineError::Interrupted) => continue,
            Err(ReadlineError::Eof) => return Ok(()),
            Err(error) => return Err(Failure::other(error)),
        };
        let _ = history.as_ref().map(|file| editor.append_history(file));
        let done = match Vec::from_iter(line.trim_end_matches(';').split_whitespace())[..] {
            [r"\q" | ".quit" | ".exit" | "quit" | "exit"] => return Ok(()),
            [r"\d" | r"\dt" | ".tables"] => {
                editor.set_helper(Some(Names::load(client).await));
                table::run(client, &TableCommand::List { json: false }).await
            }
            [r"\d" | ".schema", name] => {
                let target = Target { table: name.into(), json: false };
                table::run(client, &TableCommand::Describe(target)).await
            }
            _ if is_command(&line) => print_line(HELP),
            _ => session.run(&line).await,
        };
        if let Err(failure) = done {
            aspen::stderr::write_line(format_args!("aspen: {}", failure.message));
        }
    }
}

fn is_command(line: &str) -> bool {
    line.trim_start().starts_with(['\\', '.']) || ["quit", "exit", "help"].contains(&line.trim())
}

/// Returns the place that the XDG Base Directory Specification gives to a history.
fn history_file() -> Option<PathBuf> {
    let state = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|it| it.is_absolute());
    let directory =
        state.or_else(|| Some(std::env::home_dir()?.join(".local/state")))?.join("aspen");
    std::fs::create_dir_all(&directory).ok().map(|()| directory.join("sql_history"))
}

/// The words that the shell completes.
struct Names(BTreeSet<String>);

impl Names {
    async fn load(client: &Client) -> Names {
        // A client may be able to read tables that it cannot list.
        let tables = client.tables().list().await.unwrap_or_default().into_iter();
        let mut names = BTreeSet::from_iter(KEYWORDS.split(' ').map(String::from));
        for table in tables.map(|it| Table::new(it.into())).chain([Table::keys()]) {
            names.insert(table.name().into());
            names.extend(table.columns.into_iter().map(|(name, _)| name));
        }
        Names(names)
    }
}

impl Completer for Names {
    type Candidate = String;

    fn complete(
        &self,
        line: &str,
        position: usize,
        _: &rustyline::Context<'_>,
    ) -> rustyline::Result<(usize, Vec<String>)> {
        let before =
            line[..position].trim_end_matches(|it: char| it.is_ascii_alphanumeric() || it == '_');
        let word = line[before.len()..position].to_ascii_lowercase();
        let names = self.0.iter().filter(|name| name.to_ascii_lowercase().starts_with(&word));
        Ok((before.len(), names.cloned().collect()))
    }
}

impl Validator for Names {
    fn validate(&self, context: &mut ValidationContext<'_>) -> rustyline::Result<ValidationResult> {
        let line = context.input();
        let is_complete = match tokens(line) {
            _ if is_command(line) => true,
            Ok(tokens) => tokens.last().is_none_or(|last| last.token == Token::SemiColon),
            Err(failure) => !["Unterminated", "EOF"].iter().any(|it| failure.message.contains(it)),
        };
        Ok(if is_complete { ValidationResult::Valid(None) } else { ValidationResult::Incomplete })
    }
}

impl Hinter for Names {
    type Hint = String;
}

impl Highlighter for Names {}

impl Helper for Names {}

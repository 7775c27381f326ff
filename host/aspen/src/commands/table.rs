//! `aspen table`: inspects, checks and drops tables.
//!
//! Out of scope: creating and altering tables, which an upload does (`components.rs`).

mod read;
pub mod export;
pub mod import;
mod jobs;

use aspen_client::tables::{CheckReport, Descriptor, Problem, ProblemKind, Schema, TableState};
use aspen_client::{Client, ReadAt};
use clap::{Args, Subcommand};
use serde_json::{Value as Json, json};

pub use self::read::descriptor;
use crate::commands::common::schema_progress::{REPEAT, SchemaProgress, schema_text};
use crate::failure::Failure;
use crate::print::{Table, bytes_json, emit, print_json, print_line};

/// `aspen table`
#[derive(Debug, Subcommand)]
pub enum TableCommand {
    /// List tables with their versions and any unfinished schema changes.
    List {
        /// Print one JSON object per table.
        #[arg(long)]
        json: bool,
    },
    /// Show a table's fields, primary key and indexes.
    Describe(Target),
    /// Print rows by primary key or index, or print a count or sum.
    Scan(read::Scan),
    /// Write rows from JSON lines, CSV, Parquet or Arrow, and report each rejected line.
    Import(Box<import::Import>),
    /// Write a consistent snapshot of all rows as JSON lines, CSV, Parquet or Arrow.
    Export(export::Export),
    /// Verify that indexes, counts and sums match the rows; exit with 1 if problems remain.
    Check {
        #[command(flatten)]
        target: Target,
        /// Correct the indexes, counts and sums. Rows are never changed.
        #[arg(long)]
        repair: bool,
    },
    /// List the running and recent schema changes, or follow one.
    Jobs(jobs::Jobs),
    /// Undo a schema change that has not switched yet, or dismiss one that has failed.
    Cancel(jobs::Cancel),
    /// Delete a table with all of its rows and indexes.
    Drop {
        #[command(flatten)]
        target: Target,
        /// Confirm the deletion. Without this option, nothing is deleted.
        #[arg(long)]
        yes: bool,
    },
    /// Delete an index, count or sum. Calls that read it fail until an upload builds it again.
    DropIndex {
        #[command(flatten)]
        target: Target,
        /// The name of the index.
        index: String,
        /// Drop the index even if an active component declares it.
        #[arg(long)]
        yes: bool,
    },
}

/// The arguments that most table commands share.
#[derive(Debug, Args)]
pub struct Target {
    /// The name of the table.
    pub table: String,
    /// Print as JSON.
    #[arg(long)]
    pub json: bool,
}

impl TableCommand {
    /// Returns true if the command reads or writes Arrow or Parquet.
    pub fn is_columnar(&self) -> bool {
        match self {
            Self::Import(options) => options.columnar().is_some(),
            Self::Export(options) => options.columnar().is_some(),
            _ => false,
        }
    }

    /// Returns true if the command may write.
    pub fn writes(&self) -> bool {
        match self {
            Self::List { .. } | Self::Describe(_) | Self::Scan(_) | Self::Export(_) => false,
            Self::Jobs(_) => false,
            Self::Import(options) => !options.dry_run,
            Self::Cancel(_) | Self::Drop { .. } | Self::DropIndex { .. } => true,
            Self::Check { repair, .. } => *repair,
        }
    }
}

/// Runs a table command.
pub async fn run(client: &Client, command: &TableCommand) -> Result<(), Failure> {
    let tables = client.tables();
    match command {
        TableCommand::List { json } => list(client, *json).await,
        TableCommand::Describe(target) => describe(client, target).await,
        TableCommand::Scan(options) => read::scan(client, options).await,
        TableCommand::Import(options) => import::run(client, options).await,
        TableCommand::Export(options) => export::run(client, options).await,
        TableCommand::Check { target, repair } => check(client, target, *repair).await,
        TableCommand::Jobs(options) => jobs::list(client, options).await,
        TableCommand::Cancel(options) => jobs::cancel(client, options).await,
        TableCommand::Drop { target: Target { table, .. }, yes: false } => {
            let users = tables.declarations().await?.into_iter().filter(|it| it.1.name == *table);
            let mut users: Vec<_> = users.map(|(alias, _)| alias.to_string()).collect();
            users.dedup();
            let used = if users.is_empty() { "" } else { ", which are used by " };
            Err(Failure::usage(format!(
                "dropping {table} deletes all of its rows{used}{}; pass --yes to confirm",
                users.join(", ")
            )))
        }
        TableCommand::Drop { target: Target { table, json }, yes: true } => {
            let progress = SchemaProgress::new(*json);
            progress
                .run(REPEAT, async |show| tables.observed(show).drop_table(table).await)
                .await?;
            progress.emit(&format!("dropped table {table}"), json!({ "table": table }))
        }
        TableCommand::DropIndex { target: Target { table, json }, index, yes } => {
            if !yes {
                check_undeclared(client, table, index).await?;
            }
            let progress = SchemaProgress::new(*json);
            progress
                .run(REPEAT, async |show| tables.observed(show).drop_index(table, index).await)
                .await?;
            let text = format!("dropped index {index} of {table}");
            progress.emit(&text, json!({ "table": table, "index": index }))
        }
    }
}

async fn check_undeclared(client: &Client, table: &str, index: &str) -> Result<(), Failure> {
    for (alias, schema) in client.tables().declarations().await? {
        if schema.name == table && schema.indexes.iter().any(|it| it.name == index) {
            return Err(Failure::usage(format!(
                "{alias} declares {index}; without it, calls that read it fail and uniqueness is \
                 not enforced; pass --yes to confirm"
            )));
        }
    }
    Ok(())
}

async fn list(client: &Client, as_json: bool) -> Result<(), Failure> {
    let tables = client.tables().list().await?;
    if as_json {
        return tables.iter().try_for_each(|table| {
            let mut object = json!(table);
            object["unfinished"] = json!(unfinished(table));
            print_json(&object)
        });
    }
    let mut listing = Table::new("table, >version, primary key, >indexes, state");
    for table in &tables {
        let state = unfinished(table).unwrap_or_else(|| "ready".into());
        let Descriptor { name, version, key, indexes, .. } = table;
        listing.row(&[name, version, &key.join(", "), &indexes.len(), &state]);
    }
    listing.print()
}

async fn describe(client: &Client, Target { table, json }: &Target) -> Result<(), Failure> {
    let descriptor = read::descriptor(client, table, ReadAt::Latest).await?;
    let Descriptor { name, version, fields, key, replicated, indexes, .. } = descriptor.clone();
    let indexes = indexes.into_iter().map(|it| it.index).collect();
    let mut text = schema_text(&Schema {
        name,
        version,
        fields,
        key,
        replicated,
        indexes,
        previous: None,
        encoding: Default::default(),
    });
    if let Some(changes) = unfinished(&descriptor) {
        text += &format!("\n{changes}; see `aspen table jobs`");
    }
    emit(*json, &text, &json!(descriptor))
}

/// Describes the schema changes in progress, if there are any.
fn unfinished(table: &Descriptor) -> Option<String> {
    Some(match (&table.target, table.state) {
        (Some(target), _) if target.version != table.version => {
            format!("migrating to version {}", target.version)
        }
        (Some(target), _) => {
            let names: Vec<_> = target.new_indexes().map(|it| &*it.index.name).collect();
            format!("building {}", names.join(", "))
        }
        (None, TableState::Switching) => "switching".into(),
        (None, TableState::Cleaning) => "cleaning up".into(),
        (None, TableState::Dropping) => "dropping the table".into(),
        (None, _) => return None,
    })
}

async fn check(client: &Client, target: &Target, repair: bool) -> Result<(), Failure> {
    let (Target { table, json }, tables) = (target, client.tables());
    let CheckReport { rows, entries, problems, .. } = SchemaProgress::new(*json)
        .run("run the check again", async |show| tables.observed(show).check(table, repair).await)
        .await?;
    let remaining: Vec<_> = problems.iter().filter(|it| !it.is_repaired).collect();
    if *json {
        let problems: Json = problems.iter().map(problem_json).collect();
        print_json(&json!({ "rows": rows, "entries": entries, "problems": problems }))?;
    } else {
        for Problem { kind, key, is_repaired, .. } in &problems {
            print_line(&format!("{key}: {kind}{}", if *is_repaired { " (repaired)" } else { "" }))?;
        }
        let found = match problems.len() {
            0 => "no problems".into(),
            found => format!("{found} problems, {} repaired", found - remaining.len()),
        };
        print_line(&format!("{rows} rows, {entries} index entries, {found}"))?;
        if let Some(changes) = unfinished(&tables.describe(table).await?) {
            eprintln!("aspen: a schema change is unfinished: {changes}");
        }
    }
    if remaining.is_empty() {
        return Ok(());
    }
    let has_bad_rows = remaining
        .iter()
        .any(|it| matches!(it.kind, ProblemKind::CorruptRow(_) | ProblemKind::DuplicateRow(_)));
    let first = if has_bad_rows {
        "remove the invalid rows with `aspen delete --force`, then "
    } else {
        ""
    };
    Err(Failure::other(format!(
        "table {table} is inconsistent; {first}run `aspen table check {table} --repair`"
    )))
}

fn problem_json(Problem { kind, key, is_repaired, .. }: &Problem) -> Json {
    let key = bytes_json(key.as_bytes());
    json!({ "key": key, "problem": kind.to_string(), "repaired": is_repaired })
}

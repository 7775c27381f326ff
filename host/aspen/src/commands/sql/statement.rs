//! Runs one statement: finds its tables, opens a snapshot of them, and prints its result.
//!
//! Guarantees that only queries run, that the schemas and the rows come from the same snapshot, and
//! that Ctrl-C cancels the statement wherever it is.

use std::collections::BTreeMap;
use std::sync::{Arc, Once};
use std::time::Duration;

use aspen_client::tables::Type;
use aspen_client::{Client, ErrorKind, ReadAt, Snapshot};
use indicatif::ProgressBar;
use rusqlite::config::DbConfig;
use rusqlite::{Connection, Statement};
use tokio_real::sync::watch;
use tokio_real::task::spawn_blocking;
use tokio_real::time::sleep;

use super::context::Context;
use super::exactness::{self, Estimate};
use super::output::{Format, Printer};
use super::plan::Subqueries;
use super::relation::{KEYS, Relation};
use super::source::Source;
use super::tokens::{Token, statements, tokens};
use super::{convert, sum, vtab};
use crate::commands::common::serving::interruptible;
use crate::commands::table::descriptor;
use crate::failure::Failure;
use crate::print::{print_line, progress_bar};

/// How long a statement runs before it shows progress, and the interval between updates.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// The result of `Statement::is_explain` for `EXPLAIN QUERY PLAN`.
const QUERY_PLAN: i32 = 2;

/// Words of PostgreSQL's dialect, and what replaces them.
const EQUIVALENTS: [(&str, &str); 5] = [
    ("extract date_part to_char", "strftime('%Y', at), which returns text"),
    ("date_trunc", "date(at, 'start of month')"),
    ("now interval", "datetime('now', '-1 day')"),
    ("ilike", "LIKE"),
    ("greatest least", "max(a, b) or min(a, b)"),
];

const CANCELED: &str = "the statement was canceled";

/// Runs the statements of a script until one fails.
pub async fn run_all(
    client: &Client,
    script: &str,
    at: ReadAt,
    format: Format,
) -> Result<(), Failure> {
    for sql in statements(script) {
        let open = async {
            let relations = find_relations(client, sql, at).await?;
            let ranges = Vec::from_iter(relations.iter().map(Relation::range));
            Ok::<_, Failure>((relations, client.snapshot(&ranges, at).await?))
        };
        let (relations, snapshot) = interruptible(open, CANCELED).await??;
        let done = run(&snapshot, relations, sql, format).await;
        snapshot.close().await;
        done?;
    }
    Ok(())
}

/// Compiles the statement against empty tables, which it creates as SQLite misses them. That needs
/// no permission to list the tables.
async fn find_relations(client: &Client, sql: &str, at: ReadAt) -> Result<Vec<Relation>, Failure> {
    let read_only = || {
        Failure::usage(
            "`aspen sql` runs only queries; to write, call a function (`aspen new`) or use `aspen \
             table import`",
        )
    };
    let tokens = tokens(sql);
    if sql.starts_with('\\') {
        return Err(Failure::usage(
            "backslash commands need the shell; see also `aspen table list`",
        ));
    }
    if tokens[0].is("show describe") {
        return Err(Failure::usage(
            "SQLite has no such statement; use `aspen table list`, or \\d in the shell",
        ));
    }
    if tokens[0].is("insert update delete replace create drop alter truncate copy merge")
        || tokens[0].is("begin commit end rollback savepoint release")
        || tokens[0].is("attach detach pragma vacuum reindex analyze")
    {
        return Err(read_only());
    }
    let database = configured(Connection::open_in_memory()?)?;
    let mut relations: Vec<Relation> = vec![];
    loop {
        let failure = match database.prepare(sql) {
            Ok(statement) if statement.readonly() => return Ok(relations),
            Ok(_) => return Err(read_only()),
            Err(error) => Failure::from(error),
        };
        let Some(name) = failure.message.strip_prefix("no such table: ") else {
            return Err(with_remedy(failure, &relations, &tokens));
        };
        if name.contains('.') {
            return Err(Failure::usage(format!("{}; tables have no schema", failure.message)));
        }
        let relation = find_relation(client, name, &tokens, at).await?;
        let definitions = relation.definitions(false);
        database.execute_batch(&format!("CREATE TABLE \"{name}\" ({definitions})"))?;
        relations.push(relation);
    }
}

/// Finds the table with a name. As usual in SQL, its case does not matter.
async fn find_relation(
    client: &Client,
    name: &str,
    tokens: &[Token<'_>],
    at: ReadAt,
) -> Result<Relation, Failure> {
    if name.eq_ignore_ascii_case(KEYS) {
        return Ok(Relation::Keys);
    }
    let mut found = descriptor(client, name, at).await;
    if found.as_ref().is_err_and(|it| it.kind == ErrorKind::NotFound) {
        let tables = client.tables().list().await.unwrap_or_default();
        if let Some(table) = tables.iter().find(|it| it.name.eq_ignore_ascii_case(name)) {
            found = descriptor(client, &table.name, at).await;
        }
    }
    let table = found?;
    let mut spellings = Vec::from_iter(tokens.iter().filter_map(|token| token.name()));
    spellings.retain(|it| it.eq_ignore_ascii_case(name) && *it != table.name);
    spellings.sort_unstable();
    spellings.dedup();
    for other in spellings {
        if descriptor(client, other, at).await.is_ok() {
            let name = &table.name;
            return Err(Failure::usage(format!("SQL cannot distinguish {name} from {other}")));
        }
    }
    Ok(Relation::Table(table.into()))
}

/// Adds the known columns to the error for an unknown one, and SQLite's syntax to other errors.
fn with_remedy(mut failure: Failure, relations: &[Relation], tokens: &[Token<'_>]) -> Failure {
    if !failure.message.starts_with("no such column") {
        let used = EQUIVALENTS.iter().filter(|(words, _)| tokens.iter().any(|it| it.is(words)));
        let cast = tokens.contains(&Token::Symbol(":")).then_some("CAST(x AS integer)");
        for equivalent in used.map(|it| it.1).chain(cast) {
            failure.message += &format!("; SQLite has {equivalent}");
        }
        return failure;
    }
    for relation in relations {
        let columns = Vec::from_iter(relation.columns().into_iter().map(|it| it.0));
        failure.message += &format!("; {} has {}", relation.name(), columns.join(", "));
    }
    failure
}

fn configured(database: Connection) -> rusqlite::Result<Connection> {
    convert::register_collation(&database, |_| {})?;
    // A misspelled name in double quotes would otherwise be a string.
    database.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DML, false).map(|_| database)
}

async fn run(
    snapshot: &Snapshot,
    mut relations: Vec<Relation>,
    sql: &str,
    format: Format,
) -> Result<(), Failure> {
    let (running, is_running) = watch::channel(());
    let context = Arc::new(Context::new(snapshot.clone(), is_running));
    let bar = progress_bar("{spinner} {human_pos} rows read, {elapsed}");
    let mut thread = spawn_blocking({
        let (context, sql, bar) = (context.clone(), sql.to_string(), bar.clone());
        move || {
            for relation in &mut relations {
                if let Relation::Table(table) = relation {
                    *table = context.wait(context.snapshot.describe(&table.name))?;
                }
            }
            // An integer's affinity would round a `u64` that is text. The first such value stops
            // the statement, which then runs without that affinity. A rounded literal would not
            // narrow a scan, so a statement that has one starts without it.
            let has_literal = has_u64(&relations) && tokens(&sql).iter().any(is_large_integer);
            if has_literal {
                context.expect_large_integers();
            }
            let mut printer = None;
            let mut run = || execute(&context, &relations, &sql, (format, &bar), &mut printer);
            let mut result = run();
            if context.has_large_integers() && !has_literal {
                result = run();
            }
            result.inspect_err(|_| printer.iter().for_each(Printer::abandon))
        }
    });
    let show_progress = async {
        loop {
            sleep(PROGRESS_INTERVAL).await;
            bar.set_position(context.rows());
        }
    };
    let joined = tokio_real::select! {
        joined = &mut thread => joined,
        never = snapshot.keep_alive() => match never {},
        _ = interruptible::<()>(show_progress, CANCELED) => {
            drop(running);
            thread.await
        }
    };
    bar.finish_and_clear();
    joined.map_err(Failure::other)??;
    tracing::debug!(rows = context.rows(), "the statement has read from the cluster");
    context.take_warnings().iter().for_each(|warning| eprintln!("aspen: warning: {warning}"));
    Ok(())
}

fn has_u64(relations: &[Relation]) -> bool {
    relations.iter().any(|it| (0..it.fields().len()).any(|at| it.is_u64(at)))
}

fn is_large_integer(token: &Token<'_>) -> bool {
    matches!(token, Token::Text(text) if convert::parse_unsigned(text).is_some())
}

/// Refuses an integer that SQLite would turn into a real, which is less than any large `u64`.
fn refuse_large_number(token: &Token<'_>) -> Result<(), Failure> {
    let Token::Number(text) = token else { return Ok(()) };
    match text.replace('_', "").parse::<u128>() {
        Ok(number) if i64::try_from(number).is_err() => Err(Failure::usage(format!(
            "SQLite has no integers above 2^63-1; write '{}' to compare it with a u64 column, or \
             {number}.0 for a float",
            convert::unsigned_text(number.min(u128::from(u64::MAX) + 1))
        ))),
        _ => Ok(()),
    }
}

/// Returns false if every text constant in a statement is one of its literals.
fn may_compute_text(tokens: &[Token<'_>]) -> bool {
    /// Keywords, and functions that return a number or one of their arguments.
    const HARMLESS: &str = "all and as between by distinct else except exists filter from having \
        in intersect is join not on or over select then union using values when where \
        abs avg coalesce count ifnull max min round sum total";
    tokens.windows(2).any(|pair| match pair {
        [Token::Symbol("|" | "->"), _] => true,
        [name, Token::Symbol("(")] => name.name().is_some() && !name.is(HARMLESS),
        _ => false,
    })
}

/// Runs SQLite, and continues the output of any earlier run. Blocks.
fn execute(
    context: &Arc<Context>,
    relations: &[Relation],
    sql: &str,
    (format, bar): (Format, &ProgressBar),
    printer: &mut Option<Printer>,
) -> Result<(), Failure> {
    let database = configured(context.database()?)?;
    let warned = context.clone();
    let once = Once::new();
    convert::register_collation(&database, move |text| {
        let remedy = "write it as '2030-01-31' or '2030-01-31 08:00:00+01:00'";
        once.call_once(|| {
            warned.warn(format!("{text:?} is compared as text, not as a time; {remedy}"))
        });
    })?;
    let tokens = tokens(sql);
    let subqueries = Subqueries::of(&tokens);
    if context.has_large_integers() {
        tokens.iter().try_for_each(refuse_large_number)?;
        let warning = "this statement has a value above 2^63-1; write a u64 constant without \
                       quotes up to that value, and like '09223372036854775808' above it";
        context.warn(warning.into());
    } else if has_u64(relations) && may_compute_text(&tokens) {
        vtab::disable_constant_propagation(&database);
    }
    let source = |relation| Arc::new(Source::new(relation, context.clone()));
    let sources = Vec::from_iter(relations.iter().cloned().map(source));
    sources.iter().try_for_each(|source| vtab::register(&database, source.clone(), subqueries))?;
    let named =
        named_columns(&tokens, &sources).into_values().fold(Estimate::default(), Estimate::or);
    if named.is_decimal || context.has_large_integers() {
        sum::register(&database, context.clone(), named.is_float)?;
    }
    let mut statement = database.prepare(sql).map_err(|error| context.cause(error.into()))?;
    if statement.is_explain() == QUERY_PLAN && format == Format::Table {
        return print_plan(&mut statement);
    }
    let columns =
        statement.columns().map(|it| (it.name().into(), it.decl_type().unwrap_or("").into()));
    let printer =
        printer.get_or_insert_with(|| Printer::new(format, columns.collect(), bar.clone()));
    printer.rewind();
    print_rows(&mut statement, printer).map_err(|failure| context.cause(failure))?;
    let warnings = exactness::warnings(&tokens, &named_columns(&tokens, &sources), context.rows());
    warnings.into_iter().for_each(|warning| context.warn(warning));
    Ok(())
}

fn print_rows(statement: &mut Statement<'_>, printer: &mut Printer) -> Result<(), Failure> {
    let count = statement.column_count();
    let mut rows = statement.query([])?;
    while let Some(row) = rows.next()? {
        if !printer.row(&(0..count).map(|at| row.get_ref(at)).collect::<Result<Vec<_>, _>>()?)? {
            return Ok(());
        }
    }
    printer.finish()
}

/// Prints a query plan as a tree, without SQLite's numbers for the plans of virtual tables.
fn print_plan(statement: &mut Statement<'_>) -> Result<(), Failure> {
    let mut depths = BTreeMap::<i64, usize>::new();
    let mut rows = statement.query([])?;
    while let Some(row) = rows.next()? {
        let depth = depths.get(&row.get(1)?).map_or(0, |parent| parent + 1);
        depths.insert(row.get(0)?, depth);
        let mut step: String = row.get(3)?;
        if let Some((scan, rest)) = step.split_once("VIRTUAL TABLE INDEX ")
            && let Some((_, plan)) = rest.split_once(':')
        {
            step = format!("{scan}{plan}");
        }
        print_line(&format!("{}{step}", "  ".repeat(depth)))?;
    }
    Ok(())
}

/// Returns what is known so far about the columns that a statement names.
fn named_columns(tokens: &[Token<'_>], sources: &[Arc<Source>]) -> BTreeMap<String, Estimate> {
    let mut named = BTreeMap::<String, Estimate>::new();
    // A column list can give other names to the columns that `*` selects.
    let is_star = |it: &[Token<'_>]| {
        it[0] != Token::Symbol("(")
            && it[1] == Token::Symbol("*")
            && (it[2].is("from") || it[2] == Token::Symbol(","))
    };
    let renames = tokens.iter().any(|it| it.is("with")) && tokens.windows(3).any(is_star);
    for source in sources {
        let relation = &source.columns.relation;
        for (at, (name, _)) in relation.columns().into_iter().enumerate() {
            if renames
                || tokens.iter().filter_map(|it| it.name()).any(|it| it.eq_ignore_ascii_case(name))
            {
                let ty = relation.fields().get(at).map(|field| field.ty.required());
                let estimate = Estimate {
                    largest: source.columns.largest(at),
                    is_decimal: ty.is_some_and(convert::has_decimal),
                    is_float: matches!(ty, Some(Type::F32 | Type::F64)),
                    is_date: ty == Some(&Type::Date),
                    is_timestamp: ty == Some(&Type::Timestamp),
                    is_fraction: false,
                };
                let known = named.entry(name.to_ascii_lowercase()).or_default();
                *known = known.or(estimate);
            }
        }
    }
    named
}

//! [`Session`]: runs the statements of a script or a shell.
//!
//! Guarantees that nothing is written, that the schemas and the rows of a statement come from the
//! same snapshot, and that Ctrl-C cancels a statement wherever it is.

use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use aspen::commands::common::serving::{exit_on_signal_if_blocked, interruptible};
use aspen::commands::sql::Sql;
use aspen::commands::table::descriptor;
use aspen::failure::Failure;
use aspen::print::{print_line, progress_bar};
use aspen_client::{Client, ErrorKind, ReadAt};
use datafusion::common::runtime::SpawnedTask;
use datafusion::logical_expr::LogicalPlan;
use futures::TryStreamExt;
use indicatif::ProgressBar;
use sqlparser::ast::{CreateView, DescribeAlias, ObjectType, Query, Statement};
use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::keywords::Keyword;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::{Token, TokenWithSpan, Tokenizer, Word};
use tokio::sync::watch;

use crate::binder::names::{TableName, fold, is_similar};
use crate::binder::state::{Catalog, Definition, read_only};
use crate::binder::{Binding, Bound, bind};
use crate::engine::{Engine, Joins, Prepared};
use crate::error::{Result, invalid, is_from_cluster, is_out_of_memory, to_failure, unsupported};
use crate::output::{Format, Printer};
use crate::scan::access::Reads;
use crate::scan::cache::TableCache;
use crate::scan::table::{KEYS, Table};

/// Maximum size of the statements on standard input.
const SCRIPT_BYTES_MAX: u64 = 16 << 20;

/// One part in this many of the memory is for the tables that a statement reads repeatedly.
const CACHE_DIVISOR: usize = 4;

/// The most tokens in a statement. A chain of operators becomes a tree of that depth.
const TOKENS_MAX: usize = 100_000;

/// The deepest nesting of parentheses and subqueries.
const NESTING_MAX: usize = 200;

/// Keywords of other dialects, which are ordinary names in PostgreSQL's.
const FOREIGN_KEYWORDS: [Keyword; 12] = [
    Keyword::ANTI,
    Keyword::ASOF,
    Keyword::GLOBAL,
    Keyword::MEMBER,
    Keyword::MINUS,
    Keyword::QUALIFY,
    Keyword::REGEXP,
    Keyword::SAMPLE,
    Keyword::SEMI,
    Keyword::SORT,
    Keyword::TOP,
    Keyword::XOR,
];

/// How long a statement runs before it shows progress, and the interval between updates.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// How long a statement that has ended waits for its tasks.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(2);

const CANCELED: &str = "the statement was canceled";

/// Runs the statements of the command line or of standard input.
pub async fn run_script(client: &Client, options: &Sql) -> Result<(), Failure> {
    let script = options.statement.clone().map_or_else(read_script, Ok)?;
    if script.trim_start().starts_with('\\') {
        return Err(Failure::usage("backslash commands need the shell; see `aspen table list`"));
    }
    if split(&script)?.is_empty() {
        return Err(Failure::usage("there is no statement to run"));
    }
    exit_on_signal_if_blocked();
    Session::new(client, options).run(&script).await
}

fn read_script() -> Result<String, Failure> {
    let mut script = String::new();
    let read = std::io::stdin().take(SCRIPT_BYTES_MAX + 1).read_to_string(&mut script);
    let bytes = read.map_err(|error| Failure::usage(format!("standard input: {error}")))?;
    if bytes as u64 > SCRIPT_BYTES_MAX {
        return Err(Failure::usage(format!("standard input exceeds {SCRIPT_BYTES_MAX} bytes")));
    }
    Ok(script)
}

/// Returns the tokens of a script, without white space and comments.
pub fn tokens(script: &str) -> Result<Vec<TokenWithSpan>, Failure> {
    let all = Tokenizer::new(&PostgreSqlDialect {}, script).tokenize_with_location();
    let mut kept = vec![];
    for token in all.map_err(|error| Failure::usage(format!("syntax error: {error}")))? {
        match &token.token {
            Token::Whitespace(_) => {}
            Token::Word(word) if FOREIGN_KEYWORDS.contains(&word.keyword) => {
                let name = Token::Word(Word { keyword: Keyword::NoKeyword, ..word.clone() });
                kept.push(TokenWithSpan::new(name, token.span));
            }
            // In `a>=-1`, the sign is not part of the operator (the PostgreSQL manual, 4.1.3).
            Token::CustomBinaryOperator(symbol)
                if let Some(operator) = symbol.strip_suffix(['+', '-'])
                    && operator.len() <= "->>".len()
                    && operator.chars().all(|letter| "+-*/<>=".contains(letter)) =>
            {
                let parts = tokens(&format!("{operator} {}", &symbol[operator.len()..]))?;
                kept.extend(
                    parts.into_iter().map(|part| TokenWithSpan::new(part.token, token.span)),
                );
            }
            _ => kept.push(token),
        }
    }
    Ok(kept)
}

/// Returns the tokens of each statement.
fn split(script: &str) -> Result<Vec<Vec<TokenWithSpan>>, Failure> {
    let tokens = tokens(script)?;
    let statements = tokens.split(|token| token.token == Token::SemiColon);
    Ok(statements.filter(|tokens| !tokens.is_empty()).map(Vec::from).collect())
}

fn parse(tokens: Vec<TokenWithSpan>) -> Result<Statement, Failure> {
    if tokens.len() > TOKENS_MAX {
        return Err(Failure::usage(format!("a statement has more than {TOKENS_MAX} tokens")));
    }
    let parser = Parser::new(&PostgreSqlDialect {}).with_recursion_limit(NESTING_MAX);
    let mut parser = parser.with_tokens_with_locations(tokens);
    let parsed = parser.parse_statement();
    let parsed = parsed.and_then(|statement| parser.expect_token(&Token::EOF).map(|_| statement));
    parsed.map_err(|error| {
        Failure::usage(error.to_string().replace("sql parser error", "syntax error"))
    })
}

/// The settings and the temporary views of a command.
#[derive(Clone)]
pub struct Session {
    client: Client,
    at: ReadAt,
    format: Format,
    memory: usize,
    views: Vec<Arc<Definition>>,
    /// The current statement has been canceled when the sender is dropped.
    running: watch::Receiver<()>,
}

#[derive(Clone, Copy, PartialEq)]
enum Action {
    Run,
    Explain,
}

impl Session {
    pub fn new(client: &Client, options: &Sql) -> Session {
        let format = match options {
            Sql { csv: true, .. } => Format::Csv,
            Sql { json: true, .. } => Format::Json,
            _ => Format::Table,
        };
        let at = options.at.unwrap_or_default();
        let memory = options.memory.try_into().unwrap_or(usize::MAX);
        Session {
            client: client.clone(),
            at,
            format,
            memory,
            views: vec![],
            running: watch::channel(()).1,
        }
    }

    /// Runs the statements of a script until one fails.
    pub async fn run(&mut self, script: &str) -> Result<(), Failure> {
        for tokens in split(script)? {
            // A worker has the stack for deep statements, and leaves this thread to the signals.
            let (canceler, running) = watch::channel(());
            let mut session = Session { running, ..self.clone() };
            let statement =
                async move { session.statement(parse(tokens)?).await.map(|()| session) };
            let mut task = tokio::spawn(statement);
            let _guard = AbortOnDrop(task.abort_handle());
            match interruptible(&mut task, CANCELED).await {
                Ok(done) => *self = done.map_err(Failure::other)??,
                Err(canceled) => {
                    drop(canceler);
                    // The task marks its output as incomplete, and closes its snapshot.
                    let _ = tokio::time::timeout(CLEANUP_TIMEOUT, task).await;
                    return Err(canceled);
                }
            }
        }
        Ok(())
    }

    async fn statement(&mut self, statement: Statement) -> Result<(), Failure> {
        match statement {
            Statement::Query(query) => self.query(&query, Action::Run).await,
            Statement::Explain {
                describe_alias: DescribeAlias::Explain,
                analyze: false,
                options: None,
                statement: ref explained,
                ..
            } if let Statement::Query(query) = &**explained => {
                self.query(query, Action::Explain).await
            }
            Statement::CreateView(view) if !view.materialized => self.create_view(view).await,
            Statement::Drop { object_type: ObjectType::View, names, if_exists, .. } => {
                for name in names {
                    let name = TableName::new(&name).map_err(to_failure)?.stored();
                    if !if_exists && self.views.iter().all(|view| view.name != name) {
                        return Err(Failure::not_found(format!("view {name} does not exist")));
                    }
                    self.views.retain(|view| view.name != name);
                }
                Ok(())
            }
            Statement::Explain { .. } => Err(to_failure(unsupported("this kind of EXPLAIN"))),
            Statement::ShowTables { .. }
            | Statement::ShowVariable { .. }
            | Statement::ExplainTable { .. } => Err(Failure::usage(
                "use `aspen table list` and `aspen table describe`, or \\d in the shell",
            )),
            _ => Err(to_failure(read_only())),
        }
    }

    /// Defines a view until the command ends.
    async fn create_view(&mut self, view: CreateView) -> Result<(), Failure> {
        let name = TableName::new(&view.name).map_err(to_failure)?.stored();
        if !view.or_replace && self.views.iter().any(|other| other.name == name) {
            return Err(Failure::usage(format!("view {name} already exists")));
        }
        // PostgreSQL would still find the table as `public.NAME`, which here means the view.
        if descriptor(&self.client, &name, self.at).await.is_ok() {
            return Err(Failure::usage(format!("table {name} already exists; rename the view")));
        }
        self.find_tables(&view.query).await?;
        let columns = view.columns.iter().map(|column| fold(&column.name)).collect();
        self.views.retain(|other| other.name != name);
        self.views.push(Arc::new(Definition { name, columns, query: *view.query }));
        Ok(())
    }

    async fn query(&self, query: &Query, action: Action) -> Result<(), Failure> {
        let mut catalog = self.find_tables(query).await?;
        let ranges = Vec::from_iter(catalog.tables.iter().map(|(_, table)| table.range()));
        let snapshot = self.client.snapshot(&ranges, self.at).await?;
        let cache_bytes = self.memory / CACHE_DIVISOR;
        let reads = Arc::new(Reads {
            snapshot: snapshot.clone(),
            rows: 0.into(),
            cache: TableCache::new(cache_bytes),
        });
        let bar = progress_bar("{spinner} {human_pos} rows read, {elapsed}");
        // A task of its own continues while the statement computes, or waits for its reader.
        let background = SpawnedTask::spawn(keep_alive(reads.clone(), bar.clone()));

        let engine = Engine {
            reads: reads.clone(),
            memory: self.memory - cache_bytes,
            running: self.running.clone(),
        };
        let run = async {
            // A schema may have changed before the snapshot was opened.
            for (_, table) in &mut catalog.tables {
                if table.descriptor.is_some() {
                    *table = Arc::new(Table::new(snapshot.describe(table.name()).await?));
                }
            }
            let (bound, prepared) = prepare(query, catalog, &engine).await.map_err(to_failure)?;
            match action {
                Action::Explain => print_line(prepared.explain().trim_end()),
                Action::Run => {
                    let printer = Printer::new(self.format, bound.columns, bar.clone());
                    print(prepared, &bound.plan, &engine, printer).await
                }
            }
        };
        let mut running = self.running.clone();
        let done = tokio::select! {
            done = run => done,
            _ = running.changed() => Err(Failure::other(CANCELED)),
        };

        drop(engine);
        drop(background);
        bar.finish_and_clear();
        tracing::debug!(rows = reads.rows.load(Relaxed), "the statement has read from the cluster");
        // A snapshot with clones would stay open after this process, until its views expire.
        let deadline = Instant::now() + CLEANUP_TIMEOUT;
        while Arc::strong_count(&reads) > 1 && Instant::now() < deadline {
            tokio::task::yield_now().await;
        }
        drop(reads);
        snapshot.close().await;
        done
    }

    /// Binds a query, and fetches each table that it misses. That needs no permission to list them.
    async fn find_tables(&self, query: &Query) -> Result<Catalog, Failure> {
        let mut catalog = Catalog::new(self.views.clone());
        loop {
            match bind(query, &catalog).map_err(to_failure)? {
                Binding::Done(_) => return Ok(catalog),
                Binding::Missing(name) => {
                    let table = self.find_table(&name).await?;
                    catalog.tables.push((name, Arc::new(table)));
                }
            }
        }
    }

    async fn find_table(&self, table: &TableName) -> Result<Table, Failure> {
        let name = table.stored();
        if name == KEYS {
            return Ok(Table::keys());
        }
        let mut found = descriptor(&self.client, &name, self.at).await;
        let kind = found.as_ref().err().map(|failure| failure.kind);
        if matches!(kind, Some(ErrorKind::NotFound | ErrorKind::InvalidArgument)) {
            let mut tables = self.client.tables().list().await.unwrap_or_default();
            tables.retain(|other| is_similar(&other.name, &name));
            if let [only] = &tables[..] {
                found = descriptor(&self.client, &only.name, self.at).await;
            }
        }
        let is_catalog = name.starts_with("pg_") || name.starts_with("information_schema_");
        if is_catalog && found.is_err() {
            return Err(Failure::not_found(
                "there are no system catalogs; use `aspen table list`, or \\d in the shell",
            ));
        }
        Ok(Table::new(Arc::new(found?)))
    }
}

/// Plans a query whose tables are all in the catalog.
async fn prepare(
    query: &Query,
    mut catalog: Catalog,
    engine: &Engine,
) -> Result<(Bound, Prepared)> {
    catalog.engine = Some(engine.clone());
    loop {
        let Binding::Done(bound) = bind(query, &catalog)? else {
            return Err(invalid("a table has changed; run the statement again"));
        };
        match engine.prepare(&bound.plan, Joins::Hash).await {
            Ok(prepared) => return Ok((bound, prepared)),
            Err(error) if catalog.joins_subqueries && !is_from_cluster(&error) => {
                tracing::debug!(%error, "planning again, to run subqueries for each row");
                catalog.joins_subqueries = false;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Runs a plan and prints its rows.
async fn print(
    prepared: Prepared,
    plan: &LogicalPlan,
    engine: &Engine,
    mut printer: Printer,
) -> Result<(), Failure> {
    let mut joins = Joins::Hash;
    let mut batches = prepared.run().map_err(to_failure)?;
    loop {
        match batches.try_next().await {
            // The reader of the output may block this thread.
            Ok(Some(batch)) if tokio::task::block_in_place(|| printer.add(&batch))? => {}
            Ok(_) => return printer.finish(),
            Err(error) if is_out_of_memory(&error) && joins == Joins::Hash && printer.restart() => {
                tracing::debug!(%error, "running the statement again, with joins that spill");
                joins = Joins::SortMerge;
                drop(batches);
                let prepared = engine.prepare(plan, joins).await;
                batches = prepared.and_then(Prepared::run).map_err(to_failure)?;
            }
            Err(error) => {
                tracing::debug!(%error, "the statement has failed");
                return Err(to_failure(error));
            }
        }
    }
}

/// Keeps a snapshot from expiring, and shows the progress of its reads. Never completes.
async fn keep_alive(reads: Arc<Reads>, bar: ProgressBar) {
    let show_progress = async {
        loop {
            tokio::time::sleep(PROGRESS_INTERVAL).await;
            bar.set_position(reads.rows.load(Relaxed));
        }
    };
    tokio::select! {
        never = reads.snapshot.keep_alive() => match never {},
        () = show_progress => {}
    }
}

/// Ends a task when `--timeout` ends its command.
struct AbortOnDrop(tokio::task::AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

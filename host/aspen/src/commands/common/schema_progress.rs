//! Shows the plan and the progress of schema changes.
//!
//! Guarantees that the plan is printed before anything changes, except in JSON output, and that an
//! interrupted command says how to resume.

use std::convert::Infallible;
use std::time::Duration;

use aspen_client::tables::{Job, JobPhase, SchemaChange, SchemaEvent, SchemaObserver};
use aspen_client::{Error, Functions, Manifest};
use aspen_core::sync::Mutex;
use aspen_server::health::names;
use aspen_tables::schema::Schema;
use indicatif::ProgressBar;
use serde_json::{Value as Json, json};

use crate::commands::common::serving::interruptible;
use crate::failure::Failure;
use crate::print::{emit, print_json, print_line, progress_bar};

/// What happens to the change of an interrupted command.
pub const COMPLETES: &str = "the cluster either completes the change or changes nothing";

/// The remedy for a command that can safely be repeated.
pub const REPEAT: &str = "the cluster either completes the change or changes nothing; to be sure, \
    run the same command again";

/// The interval between progress lines when there is no terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The output of a command that may change schemas.
pub struct SchemaProgress {
    as_json: bool,
    bar: ProgressBar,
    plan: Mutex<Vec<Json>>,
    /// The job that the command follows.
    job: Mutex<Option<u64>>,
}

impl SchemaProgress {
    pub fn new(as_json: bool) -> Self {
        Self {
            as_json,
            bar: progress_bar("{spinner} {msg}"),
            plan: Mutex::default(),
            job: Mutex::default(),
        }
    }

    /// Runs `work` and shows its events. After Ctrl-C, fails with `remedy`.
    pub async fn run<T>(
        &self,
        remedy: &str,
        work: impl AsyncFnOnce(&SchemaObserver<'_>) -> Result<T, Error>,
    ) -> Result<T, Failure> {
        let observer = |event: SchemaEvent<'_>| self.observe(event);
        let work = async {
            tokio_real::select! {
                done = Box::pin(work(&observer)) => done,
                never = self.log_progress() => match never {},
            }
        };
        let done = interruptible(work, &format!("interrupted; {remedy}")).await;
        self.bar.finish_and_clear();
        if let (Err(_), Some(id)) = (&done, *self.job.lock()) {
            eprintln!(
                "aspen: job {id} continues in the cluster; follow it with `aspen table jobs {id}`, \
                 or stop it with `aspen table cancel {id}`"
            );
        }
        Ok(done??)
    }

    /// Replaces the progress line.
    pub fn show(&self, line: String) {
        self.bar.set_message(line);
    }

    /// Prints the command's result. The JSON includes the plan, if there was one.
    pub fn emit(self, text: &str, mut json: Json) -> Result<(), Failure> {
        let plan = self.plan.into_inner();
        if !plan.is_empty() {
            json["plan"] = plan.into();
        }
        emit(self.as_json, text, &json)
    }

    /// Logs the progress line if it is hidden, as it is in a deployment pipeline.
    async fn log_progress(&self) -> Infallible {
        loop {
            tokio_real::time::sleep(LOG_INTERVAL).await;
            let line = self.bar.message();
            if self.bar.is_hidden() && !line.is_empty() {
                eprintln!("{line}");
            }
        }
    }

    fn observe(&self, event: SchemaEvent<'_>) {
        match event {
            SchemaEvent::Planned { table, change } => {
                self.plan.lock().push(step_json(table, change));
                if !self.as_json {
                    // Printing the result reports a failure of the output.
                    let _ = self.bar.suspend(|| print_line(&step_text(table, change)));
                }
            }
            SchemaEvent::Job(job) => {
                *self.job.lock() = Some(job.id);
                self.show(job_text(job));
            }
            SchemaEvent::Installing(shards) => {
                self.show(format!("installing on {}", names(shards)))
            }
            SchemaEvent::Checked { table, keys } => {
                self.show(format!("table {table}: {keys} keys checked"));
            }
            _ => {}
        }
    }
}

/// Returns the tables that a component declares.
pub fn declared(manifest: &Manifest) -> Result<Vec<Schema>, Failure> {
    manifest.tables.iter().map(|json| Ok(Schema::parse(json.as_bytes())?)).collect()
}

/// Prints the schema changes that deploying a component would make.
pub async fn print_plan(
    functions: Functions<'_>,
    alias: &str,
    component: Vec<u8>,
    json: bool,
) -> Result<(), Failure> {
    let progress = SchemaProgress::new(json);
    let checked = progress
        .run(REPEAT, async |show| functions.observed(show).plan(alias, component).await)
        .await;
    let plan = progress.plan.into_inner();
    if json && (checked.is_ok() || !plan.is_empty()) {
        print_json(&json!({ "plan": plan }))?;
    } else if checked.is_ok() && plan.is_empty() {
        print_line("no schema changes")?;
    }
    checked
}

/// Describes a job and its progress.
pub fn job_text(job: &Job) -> String {
    let progress = match job.phase {
        JobPhase::Copying | JobPhase::Draining => format!(", {} rows copied", job.rows),
        JobPhase::Cleaning => format!(", {} keys deleted", job.deleted),
        _ => String::new(),
    };
    let error = job.error.as_ref().map(|error| format!("; retrying: {error}")).unwrap_or_default();
    format!("{job}: {}{progress}{error}", job.state())
}

/// Formats a table's declaration.
pub fn schema_text(schema: &Schema) -> String {
    let Schema { name, version, fields, key, indexes, .. } = schema;
    let mut lines = vec![format!("table {name}, version {version}")];
    lines.extend(fields.iter().map(ToString::to_string));
    lines.push(format!("primary key ({})", key.join(", ")));
    lines.extend(schema.replicated.then(|| "replicated on every shard".into()));
    lines.extend(indexes.iter().map(ToString::to_string));
    lines.join("\n  ")
}

fn step_text(table: &str, change: &SchemaChange) -> String {
    format!("table {table}: {change}")
}

fn step_json(table: &str, change: &SchemaChange) -> Json {
    json!({ "table": table, "change": change.to_string() })
}

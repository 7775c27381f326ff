//! Shows the plan and the progress of schema changes.
//!
//! Guarantees that the plan is printed before anything changes, except in JSON output, and that an
//! interrupted command says how to resume.

use aspen_client::tables::{SchemaChange, SchemaEvent, SchemaObserver};
use aspen_client::{Client, Error, Manifest};
use aspen_core::sync::Mutex;
use aspen_tables::schema::Schema;
use indicatif::ProgressBar;
use serde_json::{Value as Json, json};

use crate::commands::serving::interruptible;
use crate::failure::Failure;
use crate::print::{emit, print_json, print_line, progress_bar};

/// The remedy for a command that can safely be repeated.
pub const REPEAT: &str = "run the same command to resume";

/// The output of a command that may change schemas.
pub struct SchemaProgress {
    as_json: bool,
    bar: ProgressBar,
    plan: Mutex<Vec<Json>>,
}

impl SchemaProgress {
    pub fn new(as_json: bool) -> Self {
        Self { as_json, bar: progress_bar("{spinner} {msg}"), plan: Mutex::default() }
    }

    /// Runs `work` and shows its events. After Ctrl-C, fails with `remedy`.
    pub async fn run<T>(
        &self,
        remedy: &str,
        work: impl AsyncFnOnce(&SchemaObserver<'_>) -> Result<T, Error>,
    ) -> Result<T, Failure> {
        let observer = |event: SchemaEvent<'_>| self.observe(event);
        let done =
            interruptible(Box::pin(work(&observer)), &format!("interrupted; {remedy}")).await;
        self.bar.finish_and_clear();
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

    fn observe(&self, event: SchemaEvent<'_>) {
        match event {
            SchemaEvent::Planned { table, change } if self.as_json => {
                self.plan.lock().push(step_json(table, change))
            }
            SchemaEvent::Planned { table, change } => {
                // Printing the result reports a failure of the output.
                let _ = self.bar.suspend(|| print_line(&step_text(table, change)));
            }
            SchemaEvent::Rewritten { table, rows } => {
                self.show(format!("table {table}: {rows} rows processed"));
            }
            SchemaEvent::Deleted { table, keys } => {
                self.show(format!("table {table}: {keys} keys deleted"));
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
pub async fn print_plan(client: &Client, manifest: &Manifest, json: bool) -> Result<(), Failure> {
    let mut plan = vec![];
    for schema in declared(manifest)? {
        let changes = client.tables().plan(&schema).await?;
        plan.extend(changes.into_iter().map(|change| (schema.name.clone(), change)));
    }
    if json {
        let plan: Json = plan.iter().map(|(table, change)| step_json(table, change)).collect();
        return print_json(&json!({ "plan": plan }));
    }
    if plan.is_empty() {
        return print_line("no schema changes");
    }
    plan.iter().try_for_each(|(table, change)| print_line(&step_text(table, change)))
}

/// Formats a table's declaration.
pub fn schema_text(schema: &Schema) -> String {
    let Schema { name, version, fields, key, indexes, .. } = schema;
    let mut lines = vec![format!("table {name}, version {version}")];
    lines.extend(fields.iter().map(ToString::to_string));
    lines.push(format!("primary key ({})", key.join(", ")));
    lines.extend(indexes.iter().map(ToString::to_string));
    lines.join("\n  ")
}

fn step_text(table: &str, change: &SchemaChange) -> String {
    format!("table {table}: {change}")
}

fn step_json(table: &str, change: &SchemaChange) -> Json {
    json!({ "table": table, "change": change.to_string() })
}

//! `aspen table jobs` and `aspen table cancel`.

use aspen_client::Client;
use aspen_client::tables::Job;
use clap::Args;
use serde_json::{Value as Json, json};

use crate::commands::common::schema_progress::{REPEAT, SchemaProgress, job_text};
use crate::failure::Failure;
use crate::print::{Table, emit, print_json, time};

/// `aspen table jobs`
#[derive(Debug, Args)]
pub struct Jobs {
    /// Wait for this job and print its result; exit with 1 and the reason unless it succeeds.
    pub job: Option<u64>,
    /// Print one JSON object per job.
    #[arg(long)]
    pub json: bool,
}

/// `aspen table cancel`
#[derive(Debug, Args)]
pub struct Cancel {
    /// The number of the job, from `aspen table jobs`.
    pub job: u64,
    /// Print as JSON.
    #[arg(long)]
    pub json: bool,
}

/// Lists the jobs, or follows one.
pub async fn list(client: &Client, &Jobs { job, json }: &Jobs) -> Result<(), Failure> {
    let tables = client.tables();
    if let Some(id) = job {
        tables.job(id).await?;
        let waited = SchemaProgress::new(json)
            .run(REPEAT, async |show| Ok(tables.observed(show).wait(id).await))
            .await?;
        print(client, id, json).await?;
        return Ok(waited?);
    }
    let jobs = tables.jobs().await?;
    if json {
        return jobs.iter().try_for_each(|job| print_json(&job_json(job)));
    }
    let mut listing = Table::new(">job, task, state, >rows copied, started, last progress");
    for job in &jobs {
        let state =
            format!("{}{}", job.state(), if job.error.is_some() { " (retrying)" } else { "" });
        listing.row(&[
            &job.id,
            &job.spec,
            &state,
            &job.rows,
            &time(job.started),
            &time(job.updated),
        ]);
    }
    listing.print()
}

/// Cancels a job, and waits until it is undone.
pub async fn cancel(client: &Client, &Cancel { job, json }: &Cancel) -> Result<(), Failure> {
    let tables = client.tables();
    SchemaProgress::new(json)
        .run(REPEAT, async |show| tables.observed(show).cancel(job).await)
        .await?;
    print(client, job, json).await
}

async fn print(client: &Client, id: u64, as_json: bool) -> Result<(), Failure> {
    let job = client.tables().job(id).await?;
    emit(as_json, &job_text(&job), &job_json(&job))
}

fn job_json(job: &Job) -> Json {
    json!({
        "job": job.id, "task": job.spec.to_string(), "alias": job.spec.alias(),
        "tables": job.spec.tables, "state": job.state(), "error": job.message(),
        "rows_copied": job.rows, "keys_deleted": job.deleted,
        "started_ms": job.started.get(), "updated_ms": job.updated.get(),
    })
}

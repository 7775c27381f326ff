//! `aspen backup from-node`: quorum-loss recovery. Creates a backup from the data directories of
//! stopped nodes and reports possible data loss.

use std::path::{Path, PathBuf};

use aspen_client::Timestamp;
use aspen_core::error_text::text_of;
use aspen_functions::WasmFunctions;
use aspen_node::{LogEnd, RecoverySource, recover};
use clap::Args;
use futures::executor::block_on;
use serde_json::json;

use crate::commands::backup::{Encryption, INTERRUPTED, remove_spool};
use crate::commands::common::backup_bar::Bar;
use crate::commands::common::serving::{interruptible, keep_files_private};
use crate::failure::Failure;
use crate::print::{emit, exact_time};
use aspen_backup::{Files, Manifest, save_recovered};

const HELP: &str = "\
Stop all surviving nodes and copy their data directories to one machine. Each shard is
recovered from its most up-to-date replica. The data directories are not modified.

Examples:
  # Show each replica's last log entry
  aspen backup from-node n1 n2 n3 --dry-run
  # Create a backup and report possible data loss
  aspen backup from-node n1 n2 n3 rescued
  # Create the first node of the new cluster
  aspen backup restore rescued --data new";

/// `aspen backup from-node`
#[derive(Clone, Debug, Args)]
#[command(after_help = HELP)]
pub struct FromNode {
    /// The data directories of stopped nodes, followed by a new backup directory. The backup
    /// directory needs enough space for the backup plus a copy of each shard.
    #[arg(required = true, value_name = "DIRECTORY")]
    pub directories: Vec<PathBuf>,
    /// Report each replica's last log entry without creating a backup. All arguments are then data
    /// directories.
    #[arg(long)]
    pub dry_run: bool,
    /// Create the backup even if keys or rows of some shards have no surviving replica. The report
    /// names them.
    #[arg(long)]
    pub allow_missing_shards: bool,
    #[command(flatten)]
    pub encryption: Encryption,
    /// Print the result as JSON.
    #[arg(long)]
    pub json: bool,
}

/// Creates the backup, or reports each node's progress on each shard.
pub async fn run(options: &FromNode) -> Result<(), Failure> {
    keep_files_private();
    let (files, _lock) = (!options.dry_run).then(|| claim(options)).transpose()?.unzip();
    let temporary = options.dry_run.then(tempfile::tempdir).transpose();
    let temporary = temporary.map_err(|error| Failure::at(&std::env::temp_dir(), error))?;
    let scratch = match (&files, &temporary) {
        (Some(files), _) => files.directory().join(Manifest::SCRATCH),
        (None, temporary) => temporary.iter().map(|it| it.path()).collect(),
    };
    let (done, result) = tokio_real::sync::oneshot::channel();
    let own = options.clone();
    let into = files.clone();
    let within = scratch.clone();
    // The logs may contain calls, which need the same stack size as the apply thread.
    let thread = std::thread::Builder::new().stack_size(aspen_store::APPLY_STACK_BYTES);
    let work = move || drop(done.send(block_on(work(&own, into.as_ref(), &within))));
    thread.spawn(work).map_err(|error| Failure::at(&scratch, error))?;
    let made = interruptible(result, INTERRUPTED).await;
    let made = made.and_then(|made| made.map_err(|_| Failure::other(INTERRUPTED))?);
    // Remove a failed backup unless its directory is a file system root, which cannot be removed.
    // In that case, rerunning the command discards the contents.
    let failed =
        files.as_ref().filter(|it| made.is_err() && !it.directory().join("lost+found").exists());
    remove_spool(failed.map_or(&scratch, Files::directory));
    made
}

/// Prepares and locks the backup directory.
fn claim(options: &FromNode) -> Result<(Files, std::fs::File), Failure> {
    let (backup, data) =
        options.directories.split_last().filter(|(_, data)| !data.is_empty()).ok_or_else(|| {
            Failure::usage("specify one or more data directories, followed by the backup directory")
        })?;
    if backup.join("node.json").exists() {
        return Err(Failure::at(
            backup,
            "this is a data directory; the last argument must be the backup directory",
        ));
    }
    std::fs::create_dir_all(backup).map_err(|error| Failure::at(backup, error))?;
    let is_inside = |data: &PathBuf| {
        let both = backup.canonicalize().ok().zip(data.canonicalize().ok());
        both.is_some_and(|(backup, data)| backup.starts_with(data))
    };
    if data.iter().any(is_inside) {
        // The directory is removed only if it is empty.
        let _ = std::fs::remove_dir(backup);
        return Err(Failure::at(
            backup,
            "the backup directory must be outside the data directories",
        ));
    }
    let files = options.encryption.files(backup);
    let lock = files.lock()?;
    Manifest::claim(&files)?;
    Ok((files, lock))
}

async fn work(options: &FromNode, files: Option<&Files>, scratch: &Path) -> Result<(), Failure> {
    let data = &options.directories[..options.directories.len() - usize::from(files.is_some())];
    let mut sources = vec![];
    for (number, data) in data.iter().enumerate() {
        let source = RecoverySource::open(data, &scratch.join(format!("log-{number}")));
        sources.push(source.map_err(|error| unreadable(data, &error))?);
    }
    let done = match files {
        Some(files) => save(options, &sources, files, scratch).await,
        None => survey(data, &sources, options.json).await,
    };
    for source in sources {
        // The log is only a copy, so errors on close can be ignored.
        let _ = source.log.close().await;
    }
    done
}

async fn save(
    options: &FromNode,
    sources: &[RecoverySource],
    files: &Files,
    scratch: &Path,
) -> Result<(), Failure> {
    let failed = Failure::other;
    let functions = WasmFunctions::new(aspen_functions::Options::cached())
        .map_err(|it| failed(text_of(&it)))?;
    let bar = Bar::new("copied");
    let rebuilt = |shard| bar.bar.set_message(format!("rebuilt {shard}"));
    let recovered = recover(sources, scratch, &functions, rebuilt).await;
    let mut recovered = recovered.map_err(|error| failed(text_of(&error)))?;
    for (node, shard, reason) in &recovered.unreadable {
        eprintln!("aspen: warning: {shard} on {node} cannot be read: {}", without_remedy(reason));
    }
    let losses = recovered.losses();
    if !losses.is_empty() && !options.allow_missing_shards {
        return Err(failed(format!(
            "{}\nadd the directories of other nodes, restore an earlier backup, or save the rest \
             with --allow-missing-shards",
            losses.join("\n")
        )));
    }
    let differences = recovered.differences();
    let manifest = save_recovered(&mut recovered, differences.clone(), files, |it| bar.add(it));
    bar.saved(options.json, files, &manifest?, &differences)?;
    if differences.is_empty() && !options.json {
        eprintln!(
            "the directories contain a quorum of every shard's replicas: no acknowledged write is \
             lost, unless a directory is an outdated copy or belongs to a replaced node"
        );
    }
    Ok(())
}

async fn survey(data: &[PathBuf], sources: &[RecoverySource], json: bool) -> Result<(), Failure> {
    for (data, source) in data.iter().zip(sources) {
        let node = source.identity.node;
        for LogEnd { shard, last, time } in
            source.log_ends().await.map_err(|error| unreadable(data, &error))?
        {
            let line = json!({
                "node": node.get(), "shard": shard.get(), "term": last.map(|last| last.0),
                "last": last.map(|last| last.1), "time_ms": time.map(Timestamp::get),
            });
            let end = last.map_or("no replica".into(), |(term, index)| {
                let time = time.map_or("an unknown time".into(), exact_time);
                format!("term {term}, entry {index}, written at {time}")
            });
            emit(json, &format!("{shard} on {node}: {end}"), &line)?;
        }
    }
    Ok(())
}

fn unreadable(data: &Path, error: &(dyn std::error::Error + 'static)) -> Failure {
    let text = text_of(error);
    let message = match without_remedy(&text) {
        cause if cause == text => text,
        cause => format!(
            "{} cannot be read ({cause}): keep the directory, and continue without it",
            data.display()
        ),
    };
    Failure::other(message)
}

/// Strips the suggested fix from a storage error. The suggestion is to remove the replica, but
/// during recovery the replica may be the last copy.
fn without_remedy(error: &str) -> &str {
    error.split_once(" remove th").map_or(error, |(cause, _)| cause.trim_end_matches([':', ';']))
}

//! `aspen backup`: backs up a cluster to a directory or stream, and checks backups.

#![expect(deprecated, reason = "only X25519 keys work with every age release")]

pub mod from_node;
pub mod restore;

use std::fs::File;
use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use age::secrecy::ExposeSecret;
use age::x25519::{Identity, Recipient};
use aspen_client::{Client, Timestamp};
use clap::{Args, Subcommand};
use serde_json::json;

use crate::commands::backup::from_node::FromNode;
use crate::commands::backup::restore::Restore;
use crate::commands::cluster::metrics::check_metrics_file;
use crate::commands::common::backup_bar::{Bar, sizes};
use crate::commands::common::serving::{interruptible, keep_files_private, stop_signal};
use crate::commands::common::values::{interval, past, rate};
use crate::failure::Failure;
use crate::print::{emit, exact_time, print_json, print_line, size};
use aspen_backup::{
    self as backup, CheckReport, Files, FollowEvent, FollowOptions, Keys, Restorable, Restored,
    Totals,
};
use aspen_server::metrics::{replace_file, text_of_backup};

pub const BACKUP_HELP: &str = "\
Examples:
  # Take a full backup; after an interruption, the same command keeps the complete shards
  aspen backup /backup/monday
  # Stream a backup as a tar archive
  aspen backup - | ssh vault 'cat > monday.tar'
  # Back up continuously, with one week of point-in-time recovery
  aspen backup follow /backup/all --keep 7d
  # Verify all checksums
  aspen backup check /backup/all
  # Restore to five minutes ago, then start the new cluster
  aspen backup restore /backup/all --to 5m --data n1
  aspen node --data n1";

/// The message for a command that was interrupted and left no files behind.
pub const INTERRUPTED: &str = "interrupted: no backup was created";

/// `aspen backup`
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, after_help = BACKUP_HELP)]
pub struct Backup {
    /// A new backup directory, or an interrupted backup to resume. `-` writes a tar archive to
    /// standard output.
    #[arg(required = true)]
    pub directory: Option<PathBuf>,
    #[command(flatten)]
    pub copying: Copying,
    /// Print the backup's timestamp, key count and size as JSON.
    #[arg(long)]
    pub json: bool,
    /// The subcommand; by default, a full backup is taken.
    #[command(subcommand)]
    pub command: Option<BackupCommand>,
}

/// Backup throttling options.
#[derive(Debug, Args)]
pub struct Copying {
    /// Maximum bytes of records per second, such as 16MiB and at least 64KiB, or `max` for no
    /// limit. By default, a backup is throttled during its first five minutes if the write load is
    /// heavy and the cluster has at most 16 shards
    #[arg(long, value_name = "BYTES", value_parser = rate)]
    pub rate: Option<u64>,
    #[command(flatten)]
    pub encryption: Encryption,
}

/// Backup encryption options.
#[derive(Clone, Debug, Args)]
pub struct Encryption {
    /// Encrypt the backup for this public key; repeat the option for more keys. A backup that is
    /// resumed keeps its original keys [default: not encrypted]
    #[arg(long, value_name = "PUBLIC_KEY", value_parser = recipient)]
    pub recipient: Vec<Recipient>,
}

/// The backup subcommands.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Run a continuous backup for point-in-time recovery, a few seconds behind the cluster.
    Follow(Follow),
    /// Create a new cluster from a backup.
    Restore(Restore),
    /// Create a backup from surviving data directories after quorum loss.
    FromNode(FromNode),
    /// Verify offline that a backup is complete and restorable.
    Check(Check),
    /// Generate a secret key for encrypted backups and print its public key. Keys from age-keygen
    /// also work.
    NewKey(NewKey),
}

/// `aspen backup follow`
#[derive(Debug, Args)]
#[command(after_help = BACKUP_HELP)]
pub struct Follow {
    /// A new backup directory, or an existing continuous backup to resume.
    pub directory: PathBuf,
    /// Interval between incremental backups.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = interval)]
    pub every: Duration,
    /// Interval between full backups. A restore replays the changes made since the preceding full
    /// backup.
    #[arg(long, value_name = "TIME", default_value = "1d", value_parser = interval)]
    pub full_every: Duration,
    /// Remove data needed only for restore points older than this [default: keep everything]
    #[arg(long, value_name = "TIME", value_parser = interval)]
    pub keep: Option<Duration>,
    /// Write the time of the latest restore point to this file, for node_exporter's textfile
    /// collector.
    #[arg(long, value_name = "FILE")]
    pub metrics_file: Option<PathBuf>,
    #[command(flatten)]
    pub copying: Copying,
    /// Print a line of JSON after each full or incremental backup.
    #[arg(long)]
    pub json: bool,
}

/// `aspen backup check`
#[derive(Debug, Args)]
#[command(after_help = BACKUP_HELP)]
pub struct Check {
    /// The backup directory.
    pub directory: PathBuf,
    /// Check only this point in time and print the hash of its records, for comparison with `aspen
    /// cluster verify --records --at`.
    #[arg(long, value_name = "TIME", value_parser = past)]
    pub at: Option<u64>,
    /// Secret key file for an encrypted backup.
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    /// Print the restorable time ranges, key count and size as JSON.
    #[arg(long)]
    pub json: bool,
}

/// `aspen backup new-key`
#[derive(Debug, Args)]
pub struct NewKey {
    /// New file for the secret key. Keep a copy separate from the backups; they cannot be read
    /// without it.
    pub file: PathBuf,
}

/// Makes a backup.
pub async fn run(client: &Client, options: &Backup) -> Result<(), Failure> {
    let Some(directory) = &options.directory else {
        return Err(Failure::usage("a backup directory is required"));
    };
    keep_files_private();
    if directory == Path::new("-") {
        return stream(client, options).await;
    }
    let bar = Bar::new("copied");
    let files = options.copying.encryption.files(directory);
    let earlier = saved_shards(&files);
    if let Some((_, saved)) = &earlier {
        bar.bar.suspend(|| eprintln!("an unfinished backup has {saved}"));
    }
    let made = backup::create(client, &files, options.copying.rate, |size| bar.add(size));
    let manifest = interruptible(made, "interrupted").await.map_err(|_| {
        Failure::other(match saved_shards(&files) {
            Some((_, saved)) => format!(
                "interrupted after {saved}; the same command copies the others, as long as the \
                 cluster retains the changes since this backup began"
            ),
            None => "interrupted before any shard was complete; run the same command to start over"
                .into(),
        })
    })??;
    if earlier.is_some_and(|(time, _)| time != manifest.time) {
        bar.bar.finish_and_clear();
        eprintln!(
            "aspen: note: the backup started over, because its point in time or its files could \
             no longer be read; see `aspen cluster retention`"
        );
    }
    bar.saved(options.json, &files, &manifest, &manifest.metadata.differences)
}

/// Returns the timestamp and the progress of an unfinished backup, if it has a complete shard.
fn saved_shards(files: &Files) -> Option<(u64, String)> {
    let pending = backup::Manifest::read_pending(files).ok()??;
    let saved = usize::from(pending.shards) - pending.missing_shards().len();
    (saved > 0).then(|| (pending.time, format!("{saved} of {} shards", pending.shards)))
}

/// Streams a backup as a tar archive. Only files that are still being written use local disk space.
async fn stream(client: &Client, options: &Backup) -> Result<(), Failure> {
    if options.json || std::io::stdout().is_terminal() {
        let message =
            "streaming a backup requires redirected output and cannot be combined with --json";
        return Err(Failure::usage(message));
    }
    let spool = tempfile::tempdir().map_err(|error| Failure::at(&std::env::temp_dir(), error))?;
    let bar = Bar::new("copied");
    let files = options.copying.encryption.files(spool.path()).streamed(std::io::stdout());
    let made = backup::create(client, &files, options.copying.rate, |size| bar.add(size));
    let manifest =
        interruptible(made, INTERRUPTED).await.inspect_err(|_| remove_spool(spool.path()))??;
    bar.bar.finish_and_clear();
    let (Totals { keys, bytes }, time) = (manifest.totals(), Timestamp::new(manifest.time));
    let hash = backup::RecordsHash::of_manifest(&manifest);
    let hash = hash.map(|hash| format!(", records hash {hash:.16}")).unwrap_or_default();
    let sizes = sizes(bytes, Some(files.file_bytes()?));
    eprintln!("saved: {keys} keys, {sizes}{hash}, as of {}", exact_time(time));
    Ok(())
}

/// Removes the spool directory. Each backup thread may create one more file while the directory is
/// being removed.
pub fn remove_spool(directory: &Path) {
    let is_filled = |error: std::io::Error| error.kind() == std::io::ErrorKind::DirectoryNotEmpty;
    while std::fs::remove_dir_all(directory).is_err_and(is_filled) {}
}

/// Runs a continuous backup.
pub async fn follow(client: &Client, options: &Follow) -> Result<(), Failure> {
    keep_files_private();
    let Follow { directory, every, full_every, keep, metrics_file, copying, json } = options;
    metrics_file.as_deref().map(check_metrics_file).transpose()?;
    let every = *every;
    let base_interval = *full_every;
    let keep = *keep;
    let rate = copying.rate;
    let follow = FollowOptions { every, base_interval, keep, rate };
    let bar = Bar::new("copied");
    let saved = std::cell::Cell::new(None);
    let emit = |followed: FollowEvent<'_>| match followed {
        FollowEvent::Copied(size) => bar.add(size),
        FollowEvent::Until { time, change_sets, is_restorable } => {
            saved.set(Some(time).filter(|_| is_restorable).or(saved.get()));
            bar.bar.set_message(format!("backed up through {}", exact_time(time)));
            if let Some(file) = metrics_file.as_ref().filter(|_| is_restorable)
                && let Err(error) = replace_file(file, &text_of_backup(time))
            {
                eprintln!("aspen: warning: cannot write {}: {error}", file.display());
            }
            if *json {
                // The backup continues even if the output is closed.
                let _ = print_json(&json!({ "until": time.get(), "change_sets": change_sets }));
            }
        }
        FollowEvent::Base(manifest) => {
            let (Totals { keys, bytes }, time) = (manifest.totals(), manifest.time);
            let at = exact_time(Timestamp::new(time));
            let text = format!("full backup: {keys} keys, {}, as of {at}", size(bytes));
            let _ = emit(*json, &text, &json!({ "keys": keys, "bytes": bytes, "time": time }));
        }
        FollowEvent::Failed(error) => {
            let through = saved.get().map(|it| format!(" (backed up through {})", exact_time(it)));
            eprintln!("aspen: {error}; retrying{}", through.unwrap_or_default());
        }
    };
    let files = copying.encryption.files(directory);
    Ok(backup::follow(client, &files, follow, stop_signal(), emit).await?)
}

/// Checks a backup.
pub fn check(options: &Check) -> Result<(), Failure> {
    let files = Files::new(&options.directory, secret_keys(options.key_file.as_deref())?);
    let bar = Bar::new("read");
    let Some(at) = options.at.map(Timestamp::new) else {
        let CheckReport { totals, hash, ranges, differences, .. } =
            backup::check(&files, |size| bar.add(size))?;
        return bar.end("valid", options.json, totals, hash, &ranges, &differences);
    };
    let Restored { totals, hash, differences } = Restorable::find(&files, Some(at))?.dry_run()?;
    bar.end("valid", options.json, totals, Some(hash), &[(at, at)], &differences)
}

/// Generates a backup encryption key.
pub fn new_key(options: &NewKey) -> Result<(), Failure> {
    let path = &options.file;
    let key = Identity::generate();
    let text = format!("# public key: {}\n{}\n", key.to_public(), key.to_string().expose_secret());
    keep_files_private();
    let written = File::create_new(path).and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        file.sync_all()
    });
    let refused = |error| format!("cannot write {}: {error}", path.display());
    written.map_err(|error| Failure::other(refused(error)))?;
    print_line(&key.to_public().to_string())
}

impl Encryption {
    /// Returns a handle to the backup directory that encrypts files for the configured recipients.
    pub fn files(&self, directory: &Path) -> Files {
        let recipients = self.recipient.clone();
        let identities = vec![];
        Files::new(directory, Keys { recipients, identities })
    }
}

fn recipient(text: &str) -> Result<Recipient, String> {
    text.parse().map_err(|_| "expected a public key (age1...) from `aspen backup new-key`".into())
}

/// Reads secret keys from a file, one per line; `#` starts a comment.
pub fn secret_keys(path: Option<&Path>) -> Result<Keys, Failure> {
    let Some(path) = path else { return Ok(Keys::default()) };
    let refused = |reason: &dyn std::fmt::Display| {
        let message = format!("{} is not a valid secret key file: {reason}", path.display());
        Failure::other(message)
    };
    let text = std::fs::read_to_string(path).map_err(|error| refused(&error))?;
    let keys =
        text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let identities = keys.map(|key| key.parse::<Identity>().map_err(|reason| refused(&reason)));
    let identities = identities.collect::<Result<Vec<_>, _>>()?;
    if identities.is_empty() {
        return Err(refused(&"no AGE-SECRET-KEY line found"));
    }
    Ok(Keys { recipients: vec![], identities })
}

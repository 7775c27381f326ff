//! `aspen backup`: everything of a cluster in a folder or a stream, and the check of a backup.

use std::fs::File;
use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use age::secrecy::ExposeSecret;
use age::x25519::{Identity, Recipient};
use aspen_client::{Client, Timestamp};
use clap::{Args, Subcommand};
use serde_json::json;

use crate::backup::{
    self, BackupError, CheckReport, Files, FollowEvent, FollowOptions, Keys, RecordsHash,
    Restorable, Totals,
};
use crate::commands::backup_bar::Bar;
use crate::commands::from_node::FromNode;
use crate::commands::metrics::must_be_free;
use crate::commands::serving::{keep_files_private, stop_signal};
use crate::commands::values::{interval, past, rate};
use crate::failure::Failure;
use crate::metrics::{replace_file, text_of_backup};
use crate::print::{exact_time, say, size, tell};

pub const BACKUP_HELP: &str = "\
Examples:
  aspen backup /backup/monday                        everything as of now; Ctrl-C, and the same again goes on
  aspen backup - | ssh vault 'cat > monday.tar'      as one stream; `tar x` makes the folder of it
  aspen backup follow /backup/all --keep 7d          goes on for ever: every moment of the last week
  aspen backup check /backup/all                     reads all of it and compares the checksums
  aspen restore /backup/all --to 5m --data n1        makes a new cluster as of five minutes ago; start it with:
                                                     aspen node --data n1";

/// `aspen backup`
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, after_help = BACKUP_HELP)]
pub struct Backup {
    /// The folder of the backup: a new one, or one whose backup was interrupted. `-` prints a tar archive of that folder.
    #[arg(required = true)]
    pub folder: Option<PathBuf>,
    #[command(flatten)]
    pub copying: Copying,
    /// Print time, keys and bytes as JSON.
    #[arg(long)]
    pub json: bool,
    /// Another action.
    #[command(subcommand)]
    pub command: Option<BackupCommand>,
}

/// How a cluster is copied.
#[derive(Debug, Args)]
pub struct Copying {
    /// Copy at most this much a second: 16MiB, or max. Without the option a backup of up to 16 shards rests most of its
    /// first five minutes while others write much
    #[arg(long, value_name = "BYTES", value_parser = rate)]
    pub rate: Option<u64>,
    #[command(flatten)]
    pub encryption: Encryption,
}

/// How a backup is encrypted.
#[derive(Clone, Debug, Args)]
pub struct Encryption {
    /// Encrypt the backup for this public key; repeat the option for more keys. A backup that is
    /// resumed keeps the keys that it began with [default: not encrypted]
    #[arg(long, value_name = "PUBLIC_KEY", value_parser = recipient)]
    pub recipient: Vec<Recipient>,
}

/// Another action on backups.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Make a backup that goes on for ever, a few seconds behind: every moment can be restored.
    Follow(Follow),
    /// Recover from the loss of a quorum: make a backup from the data directories that are left.
    FromNode(FromNode),
    /// Check that a backup restores: read every file, and look for missing ones. Needs no cluster.
    Check(Check),
    /// Make a secret key for encrypted backups, and print its public key. Those of age-keygen do as well.
    NewKey(NewKey),
}

/// `aspen backup follow`
#[derive(Debug, Args)]
#[command(after_help = BACKUP_HELP)]
pub struct Follow {
    /// The folder of the backup: a new one, or that of an earlier run, which this one goes on with.
    pub folder: PathBuf,
    /// Save the changes this often.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = interval)]
    pub every: Duration,
    /// Copy everything anew this often: a restore reads the changes since then.
    #[arg(long, value_name = "TIME", default_value = "1d", value_parser = interval)]
    pub whole_every: Duration,
    /// Remove what only older moments need [default: keep everything]
    #[arg(long, value_name = "TIME", value_parser = interval)]
    pub keep: Option<Duration>,
    /// Keep the latest saved moment in this file, for the textfile collector of Prometheus' node_exporter.
    #[arg(long, value_name = "FILE")]
    pub metrics_file: Option<PathBuf>,
    #[command(flatten)]
    pub copying: Copying,
    /// Print a line of JSON for whatever is saved.
    #[arg(long)]
    pub json: bool,
}

/// `aspen backup check`
#[derive(Debug, Args)]
#[command(after_help = BACKUP_HELP)]
pub struct Check {
    /// The folder of the backup.
    pub folder: PathBuf,
    /// Read only what this moment needs, and print its records hash: `aspen verify --records --at` prints the cluster's.
    #[arg(long, value_name = "TIME", value_parser = past)]
    pub at: Option<u64>,
    /// The file with the secret key of an encrypted backup.
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    /// Print times, keys and bytes as JSON.
    #[arg(long)]
    pub json: bool,
}

/// `aspen backup new-key`
#[derive(Debug, Args)]
pub struct NewKey {
    /// The new file for the secret key. Keep a copy where the backups are not: without it nobody can read them.
    pub file: PathBuf,
}

/// Makes a backup.
pub async fn run(client: &Client, options: &Backup) -> Result<(), Failure> {
    if let Some(BackupCommand::Follow(options)) = &options.command {
        return follow(client, options).await;
    }
    let Some(folder) = &options.folder else {
        return Err(Failure::Usage { message: "give a folder for the backup".into() });
    };
    keep_files_private();
    if folder == Path::new("-") {
        return stream(client, options).await;
    }
    tokio_real::select! {
        made = make(client, folder, &options.copying, options.json) => made,
        () = stop_signal() => {
            Err(Failure::Refused { message: "interrupted: the same command goes on".into() })
        }
    }
}

/// Prints a backup as a tar archive. Only the files that are not complete yet take room on this machine.
async fn stream(client: &Client, options: &Backup) -> Result<(), Failure> {
    if options.json || std::io::stdout().is_terminal() {
        let message =
            "the archive needs a pipe or a file for itself: no terminal, no --json".into();
        return Err(Failure::Usage { message });
    }
    let spool = tempfile::tempdir().map_err(|error| refused_at(&std::env::temp_dir(), &error))?;
    let (bar, files) =
        (Bar::new("copied"), options.copying.encryption.files(spool.path()).streamed());
    let manifest = tokio_real::select! {
        made = backup::make(client, &files, options.copying.rate, |size| bar.add(size)) => made.map_err(refused)?,
        () = stop_signal() => {
            remove_spool(spool.path());
            return Err(interrupted());
        }
    };
    bar.bar.finish_and_clear();
    let (Totals { keys, bytes }, time) = (manifest.totals(), Timestamp::new(manifest.time));
    eprintln!("saved: {keys} keys, {}, as of {}", size(bytes), exact_time(time));
    Ok(())
}

/// Removes a folder in which threads of a backup may still begin a file each.
pub fn remove_spool(folder: &Path) {
    let is_filled = |error: std::io::Error| error.kind() == std::io::ErrorKind::DirectoryNotEmpty;
    while std::fs::remove_dir_all(folder).is_err_and(is_filled) {}
}

/// Returns the failure of a command that leaves nothing after a signal.
pub fn interrupted() -> Failure {
    Failure::Refused { message: "interrupted: there is no backup".into() }
}

async fn make(
    client: &Client,
    folder: &Path,
    copying: &Copying,
    json: bool,
) -> Result<(), Failure> {
    let (bar, files) = (Bar::new("copied"), copying.encryption.files(folder));
    let made = backup::make(client, &files, copying.rate, |size| bar.add(size)).await;
    let manifest = made.map_err(refused)?;
    let (time, hash) = (Timestamp::new(manifest.time), RecordsHash::of_manifest(&manifest));
    bar.end(
        "saved",
        json,
        manifest.totals(),
        hash,
        &[(time, time)],
        &manifest.functions.differences,
    )
}

/// Makes a backup that goes on.
async fn follow(client: &Client, options: &Follow) -> Result<(), Failure> {
    keep_files_private();
    let Follow { folder, every, whole_every, keep, metrics_file, copying, json } = options;
    metrics_file.as_deref().map(must_be_free).transpose()?;
    let (every, base_every, keep, rate) = (*every, *whole_every, *keep, copying.rate);
    let follow = FollowOptions { every, base_every, keep, rate };
    let bar = Bar::new("copied");
    let tell = |followed: FollowEvent<'_>| match followed {
        FollowEvent::Copied(size) => bar.add(size),
        FollowEvent::Until { time, change_sets, is_restorable } => {
            bar.bar.set_message(format!("everything up to {} is saved", exact_time(time)));
            if let Some(file) = metrics_file.as_ref().filter(|_| is_restorable)
                && let Err(error) = replace_file(file, &text_of_backup(time))
            {
                eprintln!("aspen: warning: cannot write {}: {error}", file.display());
            }
            if *json {
                // Whoever reads the lines may be gone; the backup goes on.
                let _ =
                    say(&json!({ "until": time.get(), "change_sets": change_sets }).to_string());
            }
        }
        FollowEvent::Base(manifest) => {
            let (Totals { keys, bytes }, time) = (manifest.totals(), manifest.time);
            let at = exact_time(Timestamp::new(time));
            let text = format!("whole backup: {keys} keys, {}, as of {at}", size(bytes));
            let _ = tell(*json, &text, &json!({ "keys": keys, "bytes": bytes, "time": time }));
        }
        FollowEvent::Failed(error) => eprintln!("aspen: {error}; trying again"),
    };
    let files = copying.encryption.files(folder);
    backup::follow(client, &files, follow, stop_signal(), tell).await.map_err(refused)
}

/// Returns the failure for an error about a path.
pub fn refused_at(path: &Path, error: &dyn std::fmt::Display) -> Failure {
    Failure::Refused { message: format!("{}: {error}", path.display()) }
}

/// Checks a backup.
pub fn check(options: &Check) -> Result<(), Failure> {
    let files = Files::new(&options.folder, secret_keys(options.key_file.as_deref())?);
    let bar = Bar::new("read");
    let Some(at) = options.at.map(Timestamp::new) else {
        let CheckReport { totals, hash, ranges, differences, .. } =
            backup::check(&files, |size| bar.add(size)).map_err(refused)?;
        return bar.end("good", options.json, totals, hash, &ranges, &differences);
    };
    let moment = Restorable::find(&files, Some(at)).map_err(refused)?;
    let differences = moment.differences().to_vec();
    let (totals, hash) = moment.hash().map_err(refused)?;
    bar.end("good", options.json, totals, Some(hash), &[(at, at)], &differences)
}

/// Makes a key.
pub fn new_key(options: &NewKey) -> Result<(), Failure> {
    let (path, key) = (&options.file, Identity::generate());
    let text = format!("# public key: {}\n{}\n", key.to_public(), key.to_string().expose_secret());
    keep_files_private();
    let written = File::create_new(path).and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        file.sync_all()
    });
    let refused = |error| format!("cannot write {}: {error}", path.display());
    written.map_err(|error| Failure::Refused { message: refused(error) })?;
    say(&key.to_public().to_string())
}

impl Encryption {
    /// Returns the directory of a backup with these recipients.
    pub fn files(&self, folder: &Path) -> Files {
        let (recipients, identities) = (self.recipient.clone(), vec![]);
        Files::new(folder, Keys { recipients, identities })
    }
}

fn recipient(text: &str) -> Result<Recipient, String> {
    text.parse()
        .map_err(|_| "expected a public key, age1..., as `aspen backup new-key` prints".into())
}

/// Reads the secret keys of a file: a key in each line, and comments after `#`.
pub fn secret_keys(path: Option<&Path>) -> Result<Keys, Failure> {
    let Some(path) = path else { return Ok(Keys::default()) };
    let refused = |reason: &dyn std::fmt::Display| {
        let message = format!("{} is no file with a secret key: {reason}", path.display());
        Failure::Refused { message }
    };
    let text = std::fs::read_to_string(path).map_err(|error| refused(&error))?;
    let keys =
        text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let identities = keys.map(|key| key.parse::<Identity>().map_err(|reason| refused(&reason)));
    let identities = identities.collect::<Result<Vec<_>, _>>()?;
    if identities.is_empty() {
        return Err(refused(&"no line begins with AGE-SECRET-KEY"));
    }
    Ok(Keys { recipients: vec![], identities })
}

/// Returns the failure of a command for an error.
pub fn refused(error: BackupError) -> Failure {
    match error {
        BackupError::Request { source } => source.into(),
        error => Failure::Refused { message: error.to_string() },
    }
}

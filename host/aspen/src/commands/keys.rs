//! Key commands: put, get, delete, scan, export, route.

use std::io::{IsTerminal, Read};
use std::time::Duration;

use aspen_client::{
    Client, Expiry, Item, Key, KeyRange, LeaseId, ReadAt, Record, ScanOptions, WriteReply,
};
use aspen_core::key::escape;
use aspen_core::placement::{tag, tag_hash};
use clap::Args;
use futures::FutureExt;
use indicatif::ProgressBar;
use serde_json::json;

use crate::commands::common::connect::{disconnect, limits, with_ticket, within};
use crate::commands::common::idempotency::Idempotency;
use crate::commands::common::serving::interruptible;
use crate::commands::common::values::{at, duration, key, prefix};
use crate::commands::leases::time_left;
use crate::failure::Failure;
use crate::print::{
    bytes_json, emit, print_bytes, print_json, print_line, progress_bar, try_print,
};
use crate::rows::Rows;

/// The option shared by commands that write keys directly.
#[derive(Debug, Args)]
pub struct Force {
    /// Allow writes to keys under @table/, bypassing schemas and indexes. Run `aspen table check`
    /// afterwards.
    #[arg(long = "force")]
    pub is_set: bool,
}

impl Force {
    /// Returns the client to write with.
    pub fn client(&self, client: &Client) -> Client {
        if self.is_set { client.forced() } else { client.clone() }
    }
}

/// `aspen put`
#[derive(Debug, Args)]
pub struct Put {
    /// The key. Use \x00 for an arbitrary byte and \\ for a backslash.
    #[arg(allow_negative_numbers = true, value_parser = key)]
    pub key: Key,
    /// The literal value, or `-` to read raw bytes from standard input.
    #[arg(allow_negative_numbers = true)]
    pub value: String,
    /// Expire the key after this time: 500ms, 30s, 5m, 2h, 1d.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub ttl: Option<Duration>,
    /// Attach the key to a lease on the same shard, such as 7:2 (lease 2 on shard 7).
    #[arg(long, conflicts_with = "ttl")]
    pub lease: Option<LeaseId>,
    #[command(flatten)]
    pub force: Force,
    #[command(flatten)]
    pub idempotency: Idempotency,
    /// Print the key's version and the commit revision as JSON.
    #[arg(long)]
    pub json: bool,
}

const GET_HELP: &str = "\
Examples:
  # Read the current value
  aspen get order/7
  # Read the value as of ten minutes ago
  aspen get order/7 --at 10m
  # Show when the key expires
  aspen get session/7 --ttl";

/// `aspen get`
#[derive(Debug, Args)]
#[command(after_help = GET_HELP)]
pub struct Get {
    /// The key. Use \x00 for an arbitrary byte and \\ for a backslash.
    #[arg(allow_negative_numbers = true, value_parser = key)]
    pub key: Key,
    /// Print only the raw value, which is the default when output is piped. On a terminal, a
    /// newline is appended. Without this option, a row of a table is always printed as JSON.
    #[arg(long, conflicts_with = "json")]
    pub raw: bool,
    /// Accept data that is stale by at most this duration (such as 5s), so that any replica can
    /// respond. `any` also allows a restarted replica that has not yet found a leader.
    #[arg(long, value_name = "TIME", value_parser = max_age)]
    pub stale: Option<Duration>,
    /// Read as of a past time: 10m (ago), 2030-01-31T08:00:00Z, or r42 (shard revision 42).
    #[arg(long, value_name = "TIME", conflicts_with = "stale", value_parser = at)]
    pub at: Option<ReadAt>,
    /// Print the time that remains of the key's TTL or lease, instead of its value. With --json,
    /// print the fields key, lease, ttl_ms and left_ms. Not allowed with --at, --stale or --raw.
    #[arg(long, conflicts_with_all = ["raw", "stale", "at"])]
    pub ttl: bool,
    /// Print the key's value, version, revisions and lease as JSON.
    #[arg(long)]
    pub json: bool,
}

/// `aspen delete`
#[derive(Debug, Args)]
pub struct Delete {
    /// The key. Use \x00 for an arbitrary byte and \\ for a backslash.
    #[arg(allow_negative_numbers = true, value_parser = key)]
    #[arg(required_unless_present_any = ["prefix", "all"])]
    pub key: Option<Key>,
    /// Delete all keys with this prefix in batches, without blocking other clients. Rerun the
    /// command to resume.
    #[arg(long, conflicts_with = "key", allow_hyphen_values = true, value_parser = some_prefix)]
    pub prefix: Option<KeyRange>,
    /// Delete all keys.
    #[arg(long, conflicts_with_all = ["key", "prefix"])]
    pub all: bool,
    /// With --prefix or --all: report the key count and size without deleting anything.
    #[arg(long, conflicts_with = "key")]
    pub dry_run: bool,
    #[command(flatten)]
    pub force: Force,
    #[command(flatten)]
    pub idempotency: Idempotency,
    /// Print the key's version and the commit revision as JSON; with --prefix, print the number of
    /// keys.
    #[arg(long)]
    pub json: bool,
}

const SCAN_HELP: &str = "\
Examples:
  # List the keys under a prefix
  aspen scan order/
  # List them as of ten minutes ago
  aspen scan order/ --at 10m";

/// `aspen scan`
#[derive(Debug, Args)]
#[command(after_help = SCAN_HELP)]
pub struct Scan {
    /// Include only keys with this prefix. Use \x00 for an arbitrary byte and \\ for a backslash.
    #[arg(default_value = "", allow_negative_numbers = true, value_parser = prefix)]
    pub prefix: KeyRange,
    /// Maximum number of entries; 0 means no limit.
    #[arg(long, default_value_t = 100)]
    pub limit: usize,
    /// Scan in reverse key order.
    #[arg(long)]
    pub reverse: bool,
    /// Omit the values.
    #[arg(long)]
    pub keys_only: bool,
    /// Accept data that is stale by at most this duration (such as 5s), so that any replica can
    /// respond. `any` also allows a restarted replica that has not yet found a leader.
    #[arg(long, value_name = "TIME", value_parser = max_age)]
    pub stale: Option<Duration>,
    /// Read a consistent snapshot across all shards, pausing writes for a few milliseconds. By
    /// default, each page is read at a different time.
    #[arg(long, conflicts_with = "stale")]
    pub consistent: bool,
    /// Read all shards as of a past time without blocking writes: 10m (ago), 2030-01-31T08:00:00Z,
    /// or r42 (revision 42; the prefix must contain a complete {tag}).
    #[arg(long, value_name = "TIME", conflicts_with_all = ["stale", "consistent"])]
    #[arg(value_parser = at)]
    pub at: Option<ReadAt>,
    /// Resume an earlier scan; the token includes its prefix and direction.
    #[arg(long, conflicts_with_all = ["prefix", "reverse"])]
    pub token: Option<String>,
    /// Print one JSON object per line, with versions, revisions and lease, and a final
    /// `{"next": TOKEN}` if more entries remain.
    #[arg(long)]
    pub json: bool,
    /// Print CSV (RFC 4180) with a header row. Keys and values must be text.
    #[arg(long, conflicts_with_all = ["json", "keys_only"])]
    pub csv: bool,
}

/// `aspen data export`
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  aspen data export order/ > orders.json")]
pub struct Export {
    /// Include only keys with this prefix. Use \x00 for an arbitrary byte and \\ for a backslash.
    #[arg(default_value = "", allow_negative_numbers = true, value_parser = prefix)]
    pub prefix: KeyRange,
    /// Export as of this time: 10m (ago) or 2030-01-31T08:00:00Z [default: now]
    #[arg(long, value_name = "TIME", value_parser = at)]
    pub at: Option<ReadAt>,
    /// Print a table in CSV (RFC 4180). Keys and values must be text.
    #[arg(long)]
    pub csv: bool,
    /// Print JSON lines (the default).
    #[arg(long, conflicts_with = "csv")]
    pub json: bool,
}

/// The columns of [`Scan::csv`].
const COLUMNS: [&str; 6] = ["key", "value", "version", "create_revision", "mod_revision", "lease"];

/// Writes a key.
pub async fn put(client: &Client, options: &Put) -> Result<(), Failure> {
    let Put { key, value, ttl, lease, force, idempotency, json } = options;
    if let Some(lease) = lease.filter(|lease| lease.shard().is_none()) {
        return Err(Failure::usage(format!(
            "lease {lease} is the TTL of one key and cannot be shared: use --ttl, or a lease from \
             `aspen lease grant`"
        )));
    }
    let client = &idempotency.client(client)?;
    let mut bytes = value.as_bytes().to_vec();
    if value == "-" {
        bytes.clear();
        // Reading one byte past the limit is enough to detect an oversized value.
        let most = aspen_core::limits::VALUE_BYTES_MAX as u64 + 1;
        let read = std::io::stdin().take(most).read_to_end(&mut bytes);
        read.map_err(|error| Failure::usage(format!("cannot read the value: {error}")))?;
    }
    let expiry = ttl.map(aspen_client::ttl).or(lease.map(Expiry::Lease)).unwrap_or_default();
    let written = force.client(client).put_expiring(key.as_bytes(), bytes, expiry).await?;
    report_written(*json, "", key, &written)
}

fn report_written(
    as_json: bool,
    done: &str,
    key: &Key,
    WriteReply { version, revision }: &WriteReply,
) -> Result<(), Failure> {
    let version = version.get();
    let revision = revision.get();
    let text = format!("{done}version {version} at revision {revision}");
    let key = bytes_json(key.as_bytes());
    emit(as_json, &text, &json!({ "key": key, "version": version, "revision": revision }))
}

/// Prints a value.
pub async fn get(cluster: &str, timeout: Option<Duration>, options: &Get) -> Result<(), Failure> {
    let key = options.key.as_bytes();
    let open = |ticket| async move {
        let Some(at) = options.at.or(options.stale.map(ReadAt::Stale)) else {
            return Client::connect_and_get(&ticket, limits(timeout), key).await;
        };
        let client = Client::connect_with(&ticket, limits(timeout)).await?;
        let key = key.to_vec();
        Ok((client.clone(), async move { client.get_at(key, at).await }.boxed()))
    };
    let (client, record) = Box::pin(with_ticket(cluster, open)).await?;
    let done = within(timeout, true, async {
        let rows = &mut Rows::default();
        let record = record.await?;
        if options.ttl && record.is_some() {
            return print_ttl(&client, options).await;
        }
        if let Some(record) = &record {
            rows.prepare(&client, &options.key, &record.value).await;
        }
        print_value(rows, record, options)
    })
    .await;
    disconnect(&client).await;
    done
}

async fn print_ttl(client: &Client, Get { key, json, .. }: &Get) -> Result<(), Failure> {
    let info = client.leases().of_key(key.as_bytes()).await?;
    // The key may have expired since it was read.
    if info.is_none() && client.get(key.as_bytes()).await?.is_none() {
        return Err(Failure::not_found(format!("{key}: not found")));
    }
    let text = match &info {
        Some(info) if info.lease.shard().is_some() => {
            format!("{key}: {}, in lease {}", time_left(info), info.lease)
        }
        Some(info) => format!("{key}: {}", time_left(info)),
        None => format!("{key}: does not expire"),
    };
    let info = info.as_ref();
    let response = json!({
        "key": bytes_json(key.as_bytes()), "lease": info.map(|it| it.lease.to_string()),
        "ttl_ms": info.map(|it| it.ttl_ms), "left_ms": info.map(|it| it.left_ms),
    });
    emit(*json, &text, &response)
}

fn print_value(rows: &Rows, record: Option<Record>, options: &Get) -> Result<(), Failure> {
    let Get { key, raw, at, json, .. } = options;
    let Some(record) = record else {
        let then = if at.is_some() { " at that point in time" } else { "" };
        return Err(Failure::not_found(format!("{key}: not found{then}")));
    };
    if *json {
        return print_json(&rows.record_json(key, &record));
    }
    if !raw && let Some(row) = rows.row_text(key, &record.value) {
        return print_line(&row);
    }
    let is_raw = *raw || !std::io::stdout().is_terminal();
    let end: &[u8] = if is_raw { b"" } else { b"\n" };
    print_bytes(&[record.value.as_bytes(), end].concat())
}

/// Deletes a key or all keys with a prefix.
pub async fn delete(client: &Client, options: &Delete) -> Result<(), Failure> {
    let Delete { key, prefix, all, dry_run, force, idempotency, json } = options;
    let client = &idempotency.client(client)?;
    let client = &force.client(client);
    if let Some(range) = prefix.clone().or_else(|| all.then(KeyRange::all)) {
        return if *dry_run {
            count_range(client, range, *json).await
        } else {
            delete_range(client, range, *json).await
        };
    }
    let Some(key) = key else { return Ok(()) };
    let written = client.delete(key.as_bytes()).await?;
    if written.version.get() == 0 {
        return Err(Failure::not_found(format!("{key}: not found")));
    }
    report_written(*json, "deleted ", key, &written)
}

/// Parses the maximum staleness of a read: a duration, or `any`.
fn max_age(text: &str) -> Result<Duration, String> {
    if text == "any" { Ok(Duration::MAX) } else { duration(text) }
}

/// Prints how much data a range deletion would remove.
async fn count_range(client: &Client, range: KeyRange, as_json: bool) -> Result<(), Failure> {
    let mut scan = client.scan(range, ScanOptions::default()).await?;
    let mut keys = 0;
    let mut bytes = 0;
    while let Some(items) = scan.next_page().await? {
        for Item { key, record } in items {
            keys += 1;
            bytes += (key.as_bytes().len() + record.value.as_bytes().len()) as u64;
        }
    }
    let text = format!("{keys} keys would be removed, {}", crate::print::size(bytes));
    emit(as_json, &text, &json!({ "would_remove": keys, "bytes": bytes }))
}

/// Parses a prefix, rejecting an empty one that a script may have passed by mistake.
fn some_prefix(text: &str) -> Result<KeyRange, String> {
    match text {
        "" => Err("an empty prefix matches every key: use --all instead".into()),
        text => prefix(text),
    }
}

async fn delete_range(client: &Client, range: KeyRange, as_json: bool) -> Result<(), Failure> {
    let bar = progress_bar("{spinner} {human_pos} keys removed, {per_sec}");
    let unfinished = InterruptionNotice(&bar);
    let removed = client.delete_range(range, |keys| bar.inc(keys));
    let removed = interruptible(removed, "interrupted").await??;
    std::mem::forget(unfinished);
    bar.finish_and_clear();
    emit(as_json, &format!("{removed} keys removed"), &json!({ "removed": removed }))
}

/// Reports the progress of a deletion interrupted by an error, a timeout or Ctrl-C.
struct InterruptionNotice<'a>(&'a ProgressBar);

impl Drop for InterruptionNotice<'_> {
    fn drop(&mut self) {
        self.0.finish_and_clear();
        let removed = self.0.position();
        // A deletion that was rejected would only be rejected again.
        if removed > 0 {
            eprintln!("aspen: {removed} keys removed so far; run the same command to resume");
        }
    }
}

/// Streams entries until the limit is reached, the range ends or the output is closed.
pub async fn scan(client: &Client, options: &Scan) -> Result<(), Failure> {
    scan_checked(client, options, |_| Ok(true)).await
}

/// Like [`scan`], but stops at an entry that `check` rejects, and omits one for which it returns
/// false.
pub async fn scan_checked(
    client: &Client,
    options: &Scan,
    check: fn(&Item) -> Result<bool, Failure>,
) -> Result<(), Failure> {
    let Scan { limit, reverse, keys_only, consistent: snapshot, at, .. } = *options;
    let at = at.or(snapshot.then_some(ReadAt::Snapshot)).or(options.stale.map(ReadAt::Stale));
    let scan = ScanOptions::default().reverse(reverse).keys_only(keys_only);
    let scan = scan.limit((limit > 0).then_some(limit)).at(at.unwrap_or_default());
    let mut scan = match options.token.as_deref().map(str::trim) {
        Some(token) => client.resume_scan(&token.parse().map_err(Failure::usage)?, scan).await?,
        None => client.scan(options.prefix.clone(), scan).await?,
    };
    // Print the header with the first rows, so that an earlier error produces no output.
    let mut names = options.csv.then(|| table_line(&COLUMNS.map(String::from)));
    let rows = &mut Rows::default();
    while let Some(items) = scan.next_page().await? {
        for Item { key, record } in &items {
            rows.prepare(client, key, &record.value).await;
        }
        let lines = items
            .iter()
            .map(|item| if check(item)? { line(rows, options, item) } else { Ok(vec![]) });
        let lines = lines.collect::<Result<Vec<_>, _>>()?.concat();
        if !try_print(&[names.take().unwrap_or_default(), lines].concat())? {
            scan.close().await;
            return Ok(());
        }
    }
    names.map_or(Ok(()), |names| print_bytes(&names))?;
    match scan.token() {
        Some(token) if options.json => print_json(&json!({ "next": token.to_string() })),
        Some(token) => {
            eprintln!(
                "(showing the first {limit}; use --limit 0 for all, or resume with --token {token})"
            );
            Ok(())
        }
        None => Ok(()),
    }
}

fn line(rows: &Rows, options: &Scan, Item { key, record }: &Item) -> Result<Vec<u8>, Failure> {
    let line = match (options.json, options.keys_only) {
        _ if options.csv => return table_row(key, record),
        (true, false) => rows.record_json(key, record).to_string(),
        (true, true) => {
            // An import would take an empty value literally.
            let mut json = rows.record_json(key, record);
            json["value"].take();
            json.to_string()
        }
        (false, true) => key.to_string(),
        (false, false) => format!("{key}\t{}", rows.value_text(key, &record.value)),
    };
    Ok((line + "\n").into_bytes())
}

fn table_row(key: &Key, record: &Record) -> Result<Vec<u8>, Failure> {
    let text = |bytes: &[u8]| {
        let message = format!("the key {key} or its value is not valid UTF-8: use --json");
        String::from_utf8(bytes.to_vec()).map_err(|_| Failure::other(message))
    };
    let Record { value, version, create_revision, mod_revision, lease } = record;
    let lease = if *lease == LeaseId::NONE { String::new() } else { lease.to_string() };
    let numbers =
        [version.get(), create_revision.get(), mod_revision.get()].map(|it| it.to_string());
    let [version, created, changed] = numbers;
    let key = text(key.as_bytes())?;
    let value = text(value.as_bytes())?;
    Ok(table_line(&[key, value, version, created, changed, lease]))
}

fn table_line(cells: &[String; COLUMNS.len()]) -> Vec<u8> {
    let mut line = csv::Writer::from_writer(vec![]);
    // This cannot fail: it writes to memory, and all rows have the same length.
    let _ = line.write_record(cells);
    line.into_inner().unwrap_or_default()
}

/// `aspen debug route`
#[derive(Debug, Args)]
pub struct Route {
    /// The key. Use \x00 for an arbitrary byte and \\ for a backslash.
    #[arg(allow_negative_numbers = true, value_parser = key)]
    pub key: Key,
    /// Print as JSON.
    #[arg(long)]
    pub json: bool,
}

/// Fetches the placement map and asks one of the shard's replicas for its leader.
pub async fn route(client: &Client, options: &Route) -> Result<(), Failure> {
    let info = client.admin().cluster().await?;
    let key = options.key.as_bytes();
    let shard = client.router().shard(key);
    let leader = client.admin().leader(shard).await?;
    let address = leader.and_then(|leader| info.placement.address(leader));
    let hash = format!("{:016x}", tag_hash(key));
    if options.json {
        let leader = leader.map(|leader| leader.get());
        return print_json(&json!({
            "key": bytes_json(key), "tag": bytes_json(tag(key)), "hash": hash,
            "shard": shard.get(), "shards": info.shards, "leader": leader, "address": address,
        }));
    }
    let leader = leader.zip(address).map(|(leader, address)| format!("{leader} at {address}"));
    let leader = leader.unwrap_or_else(|| "none".into());
    print_line(&format!("tag     {}", escape(tag(key))))?;
    print_line(&format!("hash    {hash}"))?;
    print_line(&format!("shard   {shard} of {}", info.shards))?;
    print_line(&format!("leader  {leader}"))
}

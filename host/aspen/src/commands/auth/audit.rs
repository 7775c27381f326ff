//! `aspen auth audit`: lists cluster changes and denied requests, with the principal that made each
//! request.

use std::collections::BTreeMap;
use std::time::Duration;

use aspen_client::{AuditEvent, AuditKind, Client, ErrorKind};
use clap::Args;
use serde_json::json;
use tokio_real::time::timeout;

use crate::commands::common::values::past;
use crate::failure::Failure;
use crate::print::{output_closed, time, try_print};

const AUDIT_HELP: &str = "\
Event kinds:
  change           A request to change permissions, membership, quotas or retention
  deploy           A request to change an alias or a timer
  denial           A request that was denied because of a missing permission
  unauthenticated  A connection attempt with an unknown public key

Examples:
  # Show requests denied in the last hour
  aspen auth audit --since 1h --kind denial
  # Archive events for long-term retention
  aspen auth audit --follow --json >> audit.jsonl
  # Events are also keys, so you can scan and watch them
  aspen watch _aspen/audit/change/";

/// The polling interval for new events.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// `aspen auth audit`
#[derive(Debug, Args)]
#[command(after_help = AUDIT_HELP)]
pub struct Audit {
    /// Show only events of this kind; repeat for multiple kinds [default: all]
    #[arg(long = "kind", value_name = "KIND", value_parser = kind)]
    pub kinds: Vec<AuditKind>,
    /// Show only events since this time: 10m (ago) or 2030-01-31T08:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = past)]
    pub since: Option<u64>,
    /// Keep printing new events, even across outages, until Ctrl-C or --timeout.
    #[arg(long)]
    pub follow: bool,
    /// Print a line of JSON for each event.
    #[arg(long)]
    pub json: bool,
}

fn kind(text: &str) -> Result<AuditKind, &'static str> {
    let found = AuditKind::ALL.into_iter().find(|kind| kind.as_str() == text);
    found.ok_or("expected change, deploy, denial or unauthenticated")
}

/// Runs `aspen auth audit --follow`, for which reaching `limit` is a normal exit.
pub async fn follow(
    client: &Client,
    options: &Audit,
    limit: Option<Duration>,
) -> Result<(), Failure> {
    timeout(limit.unwrap_or(Duration::MAX), run(client, options)).await.unwrap_or(Ok(()))
}

/// Runs `aspen auth audit`.
pub async fn run(client: &Client, options: &Audit) -> Result<(), Failure> {
    if client.admin().access().await?.0 == 0 {
        eprintln!("aspen: audit logging requires access control: see `aspen auth --help`");
    }
    let kinds = if options.kinds.is_empty() { &AuditKind::ALL[..] } else { &options.kinds };
    let mut last: BTreeMap<AuditKind, u64> = kinds.iter().map(|kind| (*kind, 0)).collect();
    loop {
        let mut events = vec![];
        for (kind, last) in &mut last {
            match fetch_more(client, *kind, last, &mut events).await {
                Err(Failure { kind: ErrorKind::Unavailable, message }) if options.follow => {
                    eprintln!("aspen: {message}; retrying")
                }
                read => read?,
            }
        }
        events.retain(|(_, _, event)| Some(event.time.get()) >= options.since);
        events.sort_by_key(|(_, _, event)| event.time);
        let lines = events.iter().map(|(kind, number, it)| line(*kind, *number, it, options.json));
        if !try_print(lines.collect::<String>().as_bytes())? || !options.follow {
            return Ok(());
        }
        tokio_real::select! {
            () = tokio_real::time::sleep(POLL_INTERVAL) => {}
            () = output_closed() => return Ok(()),
        }
    }
}

/// Appends all events numbered after `last`, and advances `last` to the end of the log.
async fn fetch_more(
    client: &Client,
    kind: AuditKind,
    last: &mut u64,
    events: &mut Vec<(AuditKind, u64, AuditEvent)>,
) -> Result<(), Failure> {
    loop {
        let page = client.admin().audit(kind, *last).await?;
        let Some(((first, _), (end, _))) = page.first().zip(page.last()) else { return Ok(()) };
        if let gone @ 1.. = first.saturating_sub(*last + 1) {
            eprintln!("aspen: {gone} {} events are no longer retained", kind.as_str());
        }
        *last = *end;
        events.extend(page.into_iter().map(|(number, event)| (kind, number, event)));
    }
}

fn line(kind: AuditKind, number: u64, event: &AuditEvent, as_json: bool) -> String {
    let (kind, AuditEvent { time: at, node, by, from, what, count }) = (kind.as_str(), event);
    if as_json {
        let json = json!({
            "kind": kind, "number": number, "time_ms": at.get(), "node": node.get(), "by": by,
            "from": from, "what": what, "count": count,
        });
        return format!("{json}\n");
    }
    let from = from.as_ref().map(|from| format!(" from {from}")).unwrap_or_default();
    let times = if *count > 1 { format!(" ({count} times)") } else { String::new() };
    format!("{}  {kind:<8}  {node}  {by}{from}: {what}{times}\n", time(*at))
}

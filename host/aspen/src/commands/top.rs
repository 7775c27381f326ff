//! `aspen top`: a live full-screen view of cluster activity.
//!
//! `summary` builds tables from two samples of all nodes, and `screen` draws them. This file
//! handles sampling, the terminal and keyboard input. Guarantees that the terminal is restored on
//! exit, even after a signal or panic.

mod summary;
mod screen;

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use aspen_client::{CallRecord, Client, ErrorKind, LogPosition};
use clap::Args;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEventKind, KeyModifiers};
use tokio_real::signal::unix::{SignalKind, signal};
use tokio_real::sync::mpsc;
use tokio_real::time::{sleep, timeout};
use tokio_real::{self as tokio};

use crate::commands::common::connect::{poll_once, responses};
use crate::commands::common::values::interval;
use crate::commands::top::screen::Screen;
use crate::commands::top::summary::{Sample, Summary};
use crate::failure::Failure;

/// `aspen top`
#[derive(Debug, Args)]
pub struct Top {
    /// The refresh interval.
    #[arg(long, value_name = "TIME", value_parser = interval, default_value = "1s")]
    pub every: Duration,
}

/// The interval between the first two samples, which give the initial rates.
const FIRST_WAIT: Duration = Duration::from_millis(300);

/// Timeout for fetching log lines, so that a leaderless shard does not delay the other metrics.
const LOG_WAIT: Duration = Duration::from_secs(1);

/// Maximum number of calls whose log lines are shown.
const CALLS_MAX: usize = 200;

/// Displays the cluster until the user quits.
pub async fn run(client: &Client, options: &Top) -> Result<(), Failure> {
    if !std::io::stdout().is_terminal() || !std::io::stdin().is_terminal() {
        let message = "this command requires a terminal; use `aspen status --watch` or \
                       `aspen cluster metrics` instead";
        return Err(Failure::usage(message));
    }
    let first = sample(client).await?;
    let mut ended = signal(SignalKind::terminate()).map_err(Failure::other)?;
    let mut terminal = ratatui::try_init().map_err(Failure::other)?;
    let shown = tokio::select! {
        shown = show(client, options.every, first, &mut terminal) => shown.map_err(Failure::other),
        _ = ended.recv() => Ok(()),
    };
    ratatui::restore();
    shown
}

/// Samples all nodes.
async fn sample(client: &Client) -> Result<Sample, Failure> {
    let info = client.admin().cluster().await?;
    let responses = responses(client.admin().metrics().await)?;
    let nodes = responses.into_iter().filter_map(|(_, node)| node.ok()).collect();
    Ok(Sample { at: Instant::now(), info, nodes, notes: vec![] })
}

/// The most recent calls that wrote log lines or faulted.
#[derive(Default)]
struct CallLog {
    notes: Vec<CallRecord>,
    position: LogPosition,
    is_denied: bool,
}

impl CallLog {
    /// Fetches new calls. A client without permission tries only once, because each denial is
    /// audited.
    async fn fetch_more(&mut self, client: &Client) {
        if self.is_denied {
            return;
        }
        match timeout(LOG_WAIT, client.functions().logs(None, &mut self.position)).await {
            Ok(Ok(notes)) => self.notes.extend(notes),
            Ok(Err(error)) => self.is_denied = error.kind() == ErrorKind::PermissionDenied,
            Err(_) => {}
        }
        self.notes.drain(..self.notes.len().saturating_sub(CALLS_MAX));
    }
}

async fn show(
    client: &Client,
    every: Duration,
    mut before: Sample,
    terminal: &mut ratatui::DefaultTerminal,
) -> std::io::Result<()> {
    let (pressed, mut keys) = mpsc::unbounded_channel();
    // The thread may block on input forever; it exits with the process.
    std::thread::spawn(move || {
        while let Ok(event) = event::read() {
            if pressed.send(event).is_err() {
                return;
            }
        }
    });
    let (reported, mut samples) = mpsc::channel(1);
    let poller = async {
        sleep(FIRST_WAIT).await;
        let mut log = CallLog::default();
        loop {
            let (sampled, ()) = tokio::join!(poll_once(sample(client)), log.fetch_more(client));
            // Sending cannot fail, because the receiver outlives this loop.
            let _ = reported
                .send(sampled.map(|sample| Sample { notes: log.notes.clone(), ..sample }))
                .await;
            sleep(every).await;
        }
    };
    tokio::pin!(poller);
    let mut summary = None::<Summary>;
    let mut screen = Screen::default();
    loop {
        terminal.draw(|frame| screen.draw(frame, summary.as_ref()))?;
        tokio::select! {
            Some(sample) = samples.recv() => match sample {
                Ok(sample) => {
                    summary = Some(Summary::between(&before, &sample));
                    before = sample;
                }
                // The cluster may recover, so keep showing its last metrics.
                Err(failure) => summary.get_or_insert_default().headline = failure.message,
            },
            Some(event) = keys.recv() => match event {
                Event::Key(key) if key.kind == KeyEventKind::Release => {}
                Event::Key(key) => match key.code {
                    KeyCode::Char('q') | KeyCode::Esc => return Ok(()),
                    KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => {
                        return Ok(());
                    }
                    code => screen.press(code, summary.as_ref()),
                },
                // Other events, such as a resize, only need a redraw.
                _ => {}
            },
            () = &mut poller => {}
        }
    }
}

//! `aspen top`: what the cluster does at this moment, on a whole terminal.
//!
//! `figures` makes tables of two looks at all nodes, `screen` draws them. Here are the looks, the terminal and its keys.
//! Promises that the terminal is as before when the command ends, also by a signal or a panic.

mod figures;
mod screen;

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use aspen_client::{CallNote, Client, LogPosition};
use clap::Args;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEventKind, KeyModifiers};
use tokio_real::signal::unix::{SignalKind, signal};
use tokio_real::sync::mpsc;
use tokio_real::time::{sleep, timeout};
use tokio_real::{self as tokio};

use crate::commands::connect::{answers, one_look};
use crate::commands::top::figures::{Figures, Look};
use crate::commands::top::screen::Screen;
use crate::commands::values::interval;
use crate::failure::Failure;

/// `aspen top`
#[derive(Debug, Args)]
pub struct Top {
    /// Look again this often.
    #[arg(long, value_name = "TIME", value_parser = interval, default_value = "1s")]
    pub every: Duration,
}

/// The time between the first two looks, which the first rates are of.
const FIRST_WAIT: Duration = Duration::from_millis(300);

/// The time that log lines may take: a shard without a leader must not hold the other figures up.
const LOG_WAIT: Duration = Duration::from_secs(1);

/// Calls whose log lines are shown.
const NOTES_MAX: usize = 200;

/// Shows the cluster until a key ends it.
pub async fn run(client: &Client, options: &Top) -> Result<(), Failure> {
    if !std::io::stdout().is_terminal() || !std::io::stdin().is_terminal() {
        let message =
            "this needs a terminal: `aspen status --watch` and `aspen metrics` print lines";
        return Err(Failure::Usage { message: message.into() });
    }
    let first = look(client).await?;
    let no_terminal = |error: std::io::Error| Failure::Refused { message: error.to_string() };
    let mut ended = signal(SignalKind::terminate()).map_err(no_terminal)?;
    let mut terminal = ratatui::try_init().map_err(no_terminal)?;
    let shown = tokio::select! {
        shown = show(client, options.every, first, &mut terminal) => shown.map_err(no_terminal),
        _ = ended.recv() => Ok(()),
    };
    ratatui::restore();
    shown
}

/// Asks all nodes.
async fn look(client: &Client) -> Result<Look, Failure> {
    let (info, asked) = (client.cluster().await?, answers(client.metrics().await)?);
    let nodes = asked.into_iter().filter_map(|(_, node)| node.ok()).collect();
    Ok(Look { at: Instant::now(), info, nodes, notes: vec![] })
}

/// The latest calls that logged or faulted.
#[derive(Default)]
struct CallLog {
    notes: Vec<CallNote>,
    position: LogPosition,
    is_denied: bool,
}

impl CallLog {
    /// Adds the new calls. A client without the permission asks once: each refusal goes into the audit log.
    async fn read_on(&mut self, client: &Client) {
        if self.is_denied {
            return;
        }
        match timeout(LOG_WAIT, client.logs(None, &mut self.position)).await {
            Ok(Ok(notes)) => self.notes.extend(notes),
            Ok(Err(error)) => self.is_denied = error.is_denied(),
            Err(_) => {}
        }
        self.notes.drain(..self.notes.len().saturating_sub(NOTES_MAX));
    }
}

async fn show(
    client: &Client,
    every: Duration,
    mut before: Look,
    terminal: &mut ratatui::DefaultTerminal,
) -> std::io::Result<()> {
    let (pressed, mut keys) = mpsc::unbounded_channel();
    // The thread waits for a key that may never come: it ends with the process.
    std::thread::spawn(move || {
        while let Ok(event) = event::read() {
            if pressed.send(event).is_err() {
                return;
            }
        }
    });
    let (told, mut looks) = mpsc::channel(1);
    let asks = async {
        sleep(FIRST_WAIT).await;
        let mut log = CallLog::default();
        loop {
            let (looked, ()) = tokio::join!(one_look(look(client)), log.read_on(client));
            // The receiver lives as long as this.
            let _ = told.send(looked.map(|look| Look { notes: log.notes.clone(), ..look })).await;
            sleep(every).await;
        }
    };
    tokio::pin!(asks);
    let (mut figures, mut screen) = (None::<Figures>, Screen::default());
    loop {
        terminal.draw(|frame| screen.draw(frame, figures.as_ref()))?;
        tokio::select! {
            Some(look) = looks.recv() => match look {
                Ok(look) => {
                    figures = Some(Figures::between(&before, &look));
                    before = look;
                }
                // The cluster may come back: its last figures stay.
                Err(failure) => figures.get_or_insert_default().headline = failure.message().into(),
            },
            Some(event) = keys.recv() => match event {
                Event::Key(key) if key.kind == KeyEventKind::Release => {}
                Event::Key(key) => match key.code {
                    KeyCode::Char('q') | KeyCode::Esc => return Ok(()),
                    KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => return Ok(()),
                    code => screen.press(code, figures.as_ref()),
                },
                // Another size, for instance: the loop draws.
                _ => {}
            },
            () = &mut asks => {}
        }
    }
}

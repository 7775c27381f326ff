//! Selection state and rendering for `aspen top`.
//!
//! ```text
//! cluster is healthy: nodes 3, shards 8
//!
//!                get     scan    write     call    query    watch    other
//! per second    1204        0      311       50        0        3        1
//! p99 ms        0.43        -     2.10     3.31        -      211     0.20
//!
//!  nodes  [shards]  functions  clients
//! shard  leader  entries/s  behind  keys  size  replicas
//! ```

use std::cmp::Ordering;

use ratatui::Frame;
use ratatui::crossterm::event::KeyCode;
use ratatui::layout::{Constraint, Layout};
use ratatui::style::{Style, Stylize};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Row, Table as TableWidget, TableState};

use crate::commands::top::summary::{Cell, Summary, Table, short, short_ms};

const KEYS: &str = "tab: table   left, right: sort   up, down, enter: details   q: quit";

/// Maps each table to its drill-down table.
const DETAILS: [(&str, &str); 3] =
    [("nodes", "replicas"), ("shards", "replicas"), ("functions", "log")];

/// The user's current selection.
#[derive(Default)]
pub struct Screen {
    /// The table that is shown.
    table: usize,
    /// The sort column; numbers sort in descending order.
    column: usize,
    /// The selected row.
    row: usize,
    /// Only rows that have a cell with this text are shown.
    only: Option<String>,
}

impl Screen {
    /// Handles a key press.
    pub fn press(&mut self, key: KeyCode, summary: Option<&Summary>) {
        let Some(summary) = summary.filter(|summary| !summary.tables.is_empty()) else { return };
        let tables = summary.tables.len();
        let table = &summary.tables[self.table];
        let rows = self.rows(table);
        let columns = table.columns.len();
        let last = rows.len().saturating_sub(1);
        match key {
            KeyCode::Tab => {
                *self = Screen { table: (self.table + 1) % tables, ..Screen::default() }
            }
            KeyCode::BackTab => {
                *self = Screen { table: (self.table + tables - 1) % tables, ..Screen::default() };
            }
            KeyCode::Right => self.column = (self.column + 1) % columns,
            KeyCode::Left => self.column = (self.column + columns - 1) % columns,
            KeyCode::Down => self.row = (self.row + 1).min(last),
            KeyCode::Up => self.row = self.row.saturating_sub(1),
            KeyCode::PageDown => self.row = (self.row + 10).min(last),
            KeyCode::PageUp => self.row = self.row.saturating_sub(10),
            KeyCode::Enter => {
                let has_details = |it: &Table| DETAILS.contains(&(table.name, it.name));
                if let Some((table, row)) =
                    summary.tables.iter().position(has_details).zip(rows.get(self.row))
                {
                    *self = Screen {
                        table,
                        only: row.first().map(|cell| cell.text.clone()),
                        ..Screen::default()
                    };
                }
            }
            _ => {}
        }
    }

    /// Draws the whole screen.
    pub fn draw(&self, frame: &mut Frame<'_>, summary: Option<&Summary>) {
        let lines = [1, 1, 3, 1, 1].map(Constraint::Length);
        let parts = lines.into_iter().chain([Constraint::Fill(1), Constraint::Length(1)]);
        let parts = Layout::vertical(parts).split(frame.area());
        frame.render_widget(Line::from(KEYS).dim(), parts[6]);
        let Some(summary) = summary else { return frame.render_widget("querying nodes", parts[0]) };
        frame.render_widget(Line::from(summary.headline.as_str()).bold(), parts[0]);
        frame.render_widget(requests(summary), parts[2]);
        let Some(table) = summary.tables.get(self.table) else { return };
        let name = |(at, it): (usize, &Table)| {
            if at == self.table {
                Span::from(format!("[{}]", it.name)).bold()
            } else {
                Span::from(format!(" {} ", it.name))
            }
        };
        let names: Vec<Span<'_>> = summary.tables.iter().enumerate().map(name).collect();
        frame.render_widget(Line::from(names), parts[4]);
        let mut chosen = TableState::new().with_selected(self.row);
        frame.render_stateful_widget(self.table(table), parts[5], &mut chosen);
    }

    /// Returns the visible rows in display order.
    fn rows<'a>(&self, table: &'a Table) -> Vec<&'a Vec<Cell>> {
        let mut rows: Vec<&Vec<Cell>> = table.rows.iter().collect();
        if let Some(only) = &self.only {
            rows.retain(|row| row.iter().any(|cell| cell.text == *only));
        }
        rows.sort_by(|a, b| order(a.get(self.column), b.get(self.column)));
        rows
    }

    fn table<'a>(&self, table: &'a Table) -> TableWidget<'a> {
        // The first column and any non-numeric column are treated as names.
        let is_name = |at: usize| {
            table.rows.iter().all(|row| row.get(at).is_none_or(|cell| cell.number.is_none()))
        };
        let align = |at: usize, text: Span<'a>| {
            if is_name(at) && !table.rows.is_empty() {
                Line::from(text)
            } else {
                Line::from(text).right_aligned()
            }
        };
        let head = table.columns.iter().enumerate().map(|(at, name)| {
            let name = Span::from(*name);
            align(at, if at == self.column { name.underlined() } else { name })
        });
        let row = |row: &&'a Vec<Cell>| {
            Row::new(row.iter().enumerate().map(|(at, cell)| align(at, Span::from(&*cell.text))))
        };
        let width = |at: usize| {
            let cells = table.rows.iter().filter_map(|row| row.get(at));
            let widest = cells.map(|cell| cell.text.chars().count()).max().unwrap_or(0);
            if at + 1 == table.columns.len() && is_name(at) && !table.rows.is_empty() {
                Constraint::Fill(1)
            } else {
                Constraint::Length(widest.max(table.columns[at].len()) as u16)
            }
        };
        TableWidget::new(self.rows(table).iter().map(row), (0..table.columns.len()).map(width))
            .header(Row::new(head).bold())
            .row_highlight_style(Style::new().reversed())
            .column_spacing(2)
    }
}

/// Sorts names in ascending and numbers in descending order.
fn order(a: Option<&Cell>, b: Option<&Cell>) -> Ordering {
    match (a.and_then(|cell| cell.number), b.and_then(|cell| cell.number)) {
        (Some(a), Some(b)) => b.total_cmp(&a),
        // The rows are already sorted by name.
        _ => Ordering::Equal,
    }
}

fn requests(summary: &Summary) -> TableWidget<'_> {
    let line = |name: &'static str, of: &dyn Fn(&(&'static str, f64, u64)) -> String| {
        let cells = summary.requests.iter().map(|kind| Line::from(of(kind)).right_aligned());
        Row::new([Line::from(name)].into_iter().chain(cells))
    };
    let widths = [12].into_iter().chain(summary.requests.iter().map(|_| 7));
    let rows = [
        line("", &|(name, ..)| (*name).into()).bold(),
        line("per second", &|(_, rate, _)| short(*rate)),
        line("p99 ms", &|(_, _, p99)| short_ms(*p99)),
    ];
    TableWidget::new(rows, widths.map(Constraint::Length)).column_spacing(1)
}

#[cfg(test)]
mod tests {
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    use super::*;

    fn cell(text: &str, number: Option<f64>) -> Cell {
        Cell { text: text.into(), number }
    }

    fn summary() -> Summary {
        let row = |name: &str, rate: f64| vec![cell(name, None), cell(&short(rate), Some(rate))];
        let columns = &["node", "requests/s"];
        Summary {
            headline: "cluster is healthy: nodes 2, shards 1".into(),
            requests: vec![("get", 1204.4, 430), ("scan", 0.0, 0), ("write", 311.0, 2_100)],
            tables: vec![
                Table { name: "nodes", columns, rows: vec![row("n1", 5.0), row("n2", 70.0)] },
                Table { name: "clients", columns: &["client"], rows: vec![] },
            ],
        }
    }

    fn seen(screen: &Screen, summary: Option<&Summary>) -> String {
        let mut terminal = Terminal::new(TestBackend::new(70, 11)).unwrap();
        terminal.draw(|frame| screen.draw(frame, summary)).unwrap();
        let lines = terminal.backend().to_string();
        let lines = lines.lines().map(|line| line.trim_matches('"').trim_end());
        lines.collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn screen_shows_the_chosen_table_in_the_chosen_order() {
        let summary = summary();
        let mut screen = Screen::default();
        let head = "\
cluster is healthy: nodes 2, shards 1

                 get    scan   write
per second      1204       0     311
p99 ms          0.43       -    2.10
";
        let check = |screen: &Screen, rest: &str| {
            assert_eq!(seen(screen, Some(&summary)), format!("{head}\n{rest}{KEYS}"));
        };
        check(&screen, "[nodes] clients\nnode  requests/s\nn1           5.0\nn2            70\n");
        screen.press(KeyCode::Right, Some(&summary));
        check(&screen, "[nodes] clients\nnode  requests/s\nn2            70\nn1           5.0\n");
        screen.press(KeyCode::Down, Some(&summary));
        screen.press(KeyCode::Down, Some(&summary));
        assert_eq!(screen.row, 1, "the last row");
        screen.press(KeyCode::Tab, Some(&summary));
        check(&screen, " nodes [clients]\nclient\n\n\n");
        screen.press(KeyCode::Left, None);
        assert!(seen(&screen, None).starts_with("querying nodes"));
    }
}

//! Generates bar charts from a Markdown page's tables, so that charts and tables always agree.
//!
//! The paragraph after a table has one line per chart, with 1-based columns and rows:
//! `![Title](pictures/name.svg) <!-- columns 3 4+5; rows 1 2; labels 2 -->`. Each column is a
//! panel. Columns joined by `+` share a scale and unit. If `rows` is omitted, all rows are drawn.
//! The first `labels` cells (default 1) label a row. A cell's leading numbers become bars:
//! `877/s, p50 1 ms` has one, `2 and 3 s` has two.
//!
//! Uses only `std`, because `tests/tests/lint/pictures.rs` includes this file.

/// Returns the path and the SVG of each picture. A table without a picture is an error.
pub fn pictures(page: &str) -> Result<Vec<(&str, String)>, String> {
    let paragraphs: Vec<&str> = page.split("\n\n").map(str::trim).chain([""]).collect();
    let mut pictures = vec![];
    for pair in paragraphs.windows(2) {
        let lines = pair[0].lines().filter(|line| line.starts_with('|'));
        let mut table: Vec<Vec<String>> = lines.map(cells).collect();
        if table.len() < 2 {
            continue;
        }
        // With the separator removed, the header is row 0 and data rows start at 1.
        table.remove(1);
        if !pair[1].starts_with("![") {
            return Err(format!("no line like `{EXAMPLE}` follows this table:\n{}", pair[0]));
        }
        for line in pair[1].lines() {
            let marker = marker(line, table.len()).ok_or(format!("{line}: expected {EXAMPLE}"))?;
            let svg = draw(&table, &marker).map_err(|error| format!("{}: {error}", marker.path))?;
            pictures.push((marker.path, svg));
        }
    }
    Ok(pictures)
}

const EXAMPLE: &str = "![Title](pictures/name.svg) <!-- columns 3 4+5; rows 1 2; labels 2 -->";

/// Character width in pixels, slightly above the average for wide fonts.
const CHARACTER_WIDTH: usize = 7;

/// Maximum characters per label line. Longer lines leave too little space for the bars.
const LABEL_CHARACTERS_MAX: usize = 44;

/// Combined width in pixels of each panel's longest bar. With labels and values, this fills a page.
const BARS_WIDTH: usize = 300;

/// The line that specifies a chart.
struct Marker<'a> {
    title: &'a str,
    path: &'a str,
    /// The columns of each scale.
    scales: Vec<Vec<usize>>,
    rows: Vec<usize>,
    labels: usize,
}

/// The numbers at the start of a cell.
#[derive(Default)]
struct Results<'a> {
    text: &'a str,
    values: Vec<f64>,
    unit: &'a str,
}

fn cells(line: &str) -> Vec<String> {
    let cells = line.trim().split_terminator('|').skip(1);
    cells.map(|cell| cell.trim().replace(['*', '`'], "")).collect()
}

fn marker(line: &str, rows: usize) -> Option<Marker<'_>> {
    let (title, rest) = line.strip_prefix("![")?.split_once("](")?;
    let (path, options) = rest.strip_suffix("-->")?.split_once(") <!--")?;
    let mut marker = Marker { title, path, scales: vec![], rows: (1..rows).collect(), labels: 1 };
    let numbers = |list: &str| -> Option<Vec<usize>> {
        list.split([' ', '+']).map(|it| it.parse().ok().filter(|number| *number > 0)).collect()
    };
    for option in options.split(';') {
        match option.trim().split_once(' ')? {
            ("columns", all) => {
                marker.scales = all.split(' ').map(numbers).collect::<Option<_>>()?
            }
            ("rows", list) => marker.rows = numbers(list)?,
            ("labels", count) => marker.labels = count.parse().ok()?,
            _ => return None,
        }
    }
    (!marker.scales.is_empty()).then_some(marker)
}

/// Parses numbers up to a remark or a different unit. An empty cell yields none.
fn results(cell: &str) -> Result<Results<'_>, String> {
    let head = cell.split(['(', ':', ';', '[']).next().unwrap_or(cell).trim_end();
    let (mut results, mut start) = (Results::default(), 0);
    loop {
        let rest = &head[start..];
        let gaps = [", ", " / ", " and ", " to "].map(|gap| Some((rest.find(gap)?, gap.len())));
        let (end, gap) = gaps.into_iter().flatten().min().unwrap_or((rest.len(), 0));
        let unit = rest[..end].trim_start_matches(|it| matches!(it, '0'..='9' | ',' | '.'));
        let Ok(value) = rest[..end - unit.len()].replace(',', "").parse() else { break };
        if !results.unit.is_empty() && results.unit != unit.trim() {
            break;
        }
        results.values.push(value);
        (results.text, results.unit) = (&head[..start + end], unit.trim());
        start += end + gap;
    }
    if results.values.is_empty() && !cell.is_empty() {
        return Err(format!("{cell:?} does not begin with a figure; choose other columns or rows"));
    }
    Ok(results)
}

/// Returns the greatest value of one scale.
fn greatest(panels: &[Vec<Results>]) -> Result<f64, String> {
    let cells: Vec<_> = panels.iter().flatten().filter(|cell| !cell.values.is_empty()).collect();
    if let Some([a, b]) = cells.windows(2).find(|pair| pair[0].unit != pair[1].unit) {
        return Err(format!("{:?} and {:?} differ in unit, but share a scale", a.text, b.text));
    }
    Ok(cells.iter().flat_map(|cell| &cell.values).copied().fold(f64::MIN_POSITIVE, f64::max))
}

fn draw(table: &[Vec<String>], marker: &Marker) -> Result<String, String> {
    let cell = |row: usize, column: usize| {
        let cell = table.get(row).and_then(|cells| cells.get(column - 1));
        cell.map(String::as_str).ok_or(format!("the table has no row {row} with a column {column}"))
    };
    let mut svg = format!("<g font-weight=\"bold\">{}</g>\n", text(10, 10, marker.title));
    let (mut x, mut y, mut tops) = (0, 34, vec![]);
    for &row in [0].iter().chain(&marker.rows) {
        let label: Result<Vec<_>, _> = (1..=marker.labels).map(|it| cell(row, it)).collect();
        tops.push(y);
        for line in wrap(&label?.join(" | ")) {
            svg += &text(10, y, &line);
            (x, y) = (x.max(24 + width(&line)), y + 15);
        }
        y += 6;
    }
    let length = BARS_WIDTH / marker.scales.concat().len();
    for (columns, color) in marker.scales.iter().zip(["#2a78d6", "#d9822b"].iter().cycle()) {
        let panel = |column| marker.rows.iter().map(|row| results(cell(*row, column)?)).collect();
        let panels: Vec<Vec<_>> = columns.iter().copied().map(panel).collect::<Result<_, _>>()?;
        let most = greatest(&panels)?;
        for (column, panel) in columns.iter().zip(panels) {
            let head = cell(0, *column)?;
            let mut right = x + width(head);
            svg += &format!("\n{}<path d=\"M{x} 52V{y}\" stroke=\"#bbb\"/>\n", text(x, 34, head));
            for (results, top) in panel.iter().zip(&tops[1..]) {
                let pixels = |value: &f64| (length as f64 * value / most).round() as usize;
                let lengths: Vec<usize> = results.values.iter().map(pixels).collect();
                let end = x + lengths.iter().max().unwrap_or(&0) + 5;
                svg += &format!(
                    "{}{}\n",
                    bars(x, *top, &lengths, color),
                    text(end, *top, results.text)
                );
                right = right.max(end + width(results.text));
            }
            x = right + 16;
        }
    }
    let (x, y) = (x.max(20 + width(marker.title) * 9 / 8), y + 6);
    Ok(format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" width="{x}" height="{y}" viewBox="0 0 {x} {y}"
font-family="sans-serif" font-size="12" fill="#222"><rect width="{x}" height="{y}" fill="#fff"/>
{svg}</svg>
"##
    ))
}

/// Draws the bars of one cell, one below the other, in the height of one line.
fn bars(x: usize, top: usize, lengths: &[usize], color: &str) -> String {
    let bar = |(place, length)| {
        let step = 16 / lengths.len();
        let (y, height) = (top + place * step, step.saturating_sub(1));
        format!(r#"<rect x="{x}" y="{y}" width="{length}" height="{height}" fill="{color}"/>"#)
    };
    lengths.iter().enumerate().map(bar).collect()
}

fn text(x: usize, top: usize, text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    format!(r#"<text x="{x}" y="{}">{text}</text>"#, top + 12)
}

fn width(text: &str) -> usize {
    CHARACTER_WIDTH * text.chars().count()
}

fn wrap(label: &str) -> Vec<String> {
    let mut lines: Vec<String> = vec![];
    for word in label.split(' ') {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < LABEL_CHARACTERS_MAX => {
                line.extend([" ", word]);
            }
            _ => lines.push(word.into()),
        }
    }
    lines
}

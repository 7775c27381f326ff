//! Writes SVG plots to `target/plots` that are legible on light and dark backgrounds.
//!
//! Table charts are drawn by `table_plots.rs` and written to `docs/pictures`.

use crate::failure::Failure;
use crate::table_plots;

/// Writes the charts for all tables in `docs/performance.md`.
pub fn tables() -> Result<(), Failure> {
    let page = std::fs::read_to_string("docs/performance.md")
        .map_err(|error| format!("docs/performance.md: {error}"))?;
    for (path, svg) in table_plots::pictures(&page)? {
        std::fs::write(format!("docs/{path}"), svg)?;
        println!("plot: docs/{path}");
    }
    Ok(())
}

/// Writes one panel for each series, side by side. The values of a series are at equal steps up to
/// `end`; all axes begin at 0.
pub fn write(name: &str, end: &str, series: &[(&str, Vec<f64>)]) -> Result<(), Failure> {
    let panel = |(place, (title, values)): (usize, &(&str, Vec<f64>))| {
        let (left, most) = (place * 300 + 50, values.iter().copied().fold(1.0, f64::max));
        let point = |(step, value): (usize, &f64)| {
            format!("{},{:.0} ", 230 * step / values.len(), 180.0 - 150.0 * value / most)
        };
        let points: String = (1..).zip(values).map(point).collect();
        format!(
            r##"<g transform="translate({left})"><text y="16">{title}</text><path d="M0 30V180H230" fill="none" stroke="#888"/>
<g text-anchor="end"><text x="-6" y="35">{most:.0}</text><text x="-6" y="184">0</text><text x="230" y="198">{end}</text></g>
<polyline points="{points}" fill="none" stroke="#2a78d6" stroke-width="2"/></g>
"##
        )
    };
    save(name, (series.len() * 300, 210), series.iter().enumerate().map(panel).collect())
}

/// Writes one bar for each value, with its label.
pub fn bars(name: &str, title: &str, bars: &[(String, f64)]) -> Result<(), Failure> {
    let most = bars.iter().map(|(_, value)| *value).fold(f64::MIN_POSITIVE, f64::max);
    let digits = if most < 100.0 { 2 } else { 0 };
    let mut shapes = format!(r#"<text x="320" y="16">{title}</text>"#);
    for (row, (label, value)) in (1..).zip(bars) {
        let (top, width) = (4 + 22 * row, 480.0 * value / most);
        shapes += &format!(
            r##"<g transform="translate(320 {top})"><text x="-8" y="13" text-anchor="end">{label}</text>
<rect width="{width:.0}" height="16" fill="#2a78d6"/><text x="{width:.0}" dx="6" y="13">{value:.digits$}</text></g>
"##
        );
    }
    save(name, (900, 30 + 22 * bars.len()), shapes)
}

fn save(name: &str, (width, height): (usize, usize), shapes: String) -> Result<(), Failure> {
    let svg = format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" font-family="sans-serif" font-size="13" fill="#888">
{shapes}</svg>
"##
    );
    let file = format!("target/plots/{name}.svg");
    std::fs::create_dir_all("target/plots")?;
    std::fs::write(&file, svg)?;
    println!("plot: {file}");
    Ok(())
}

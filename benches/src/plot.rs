//! SVG charts of benchmark results.

use std::fs;
use std::path::Path;

use plotters::coord::Shift;
use plotters::prelude::*;

use crate::failure::Failure;

const COLOR: RGBColor = RGBColor(0x2a, 0x78, 0xd6);
const FONT: (&str, u32) = ("sans-serif", 16);

/// A panel's title and its labeled values.
type Bars<'a> = (&'a str, Vec<(String, f64)>);

/// Draws horizontal bar charts, one below the other.
pub fn bars(path: &str, panels: &[Bars<'_>]) -> Result<(), Failure> {
    let rows = panels.iter().map(|(_, bars)| bars.len()).max();
    let rows = rows.ok_or_else(|| format!("{path}: no numeric data to plot"))?;
    let root = canvas(path, panels.len() * (50 + 24 * rows))?;
    for (area, (title, bars)) in root.split_evenly((panels.len(), 1)).iter().zip(panels) {
        let max = bars.iter().map(|bar| bar.1).fold(f64::EPSILON, f64::max);
        let mut chart = ChartBuilder::on(area)
            .caption(title, FONT)
            .margin(10)
            .build_cartesian_2d(-max..1.2 * max, rows as f64..0.0)?;
        for (row, (label, value)) in bars.iter().enumerate() {
            let top = row as f64;
            chart
                .draw_series([Rectangle::new([(0.0, top), (*value, top + 0.8)], COLOR.filled())])?;
            let rounded = (value * 100.0).round() / 100.0;
            let texts = [(label.clone(), -max), (rounded.to_string(), value + max / 50.0)];
            chart.draw_series(texts.map(|(text, x)| Text::new(text, (x, top + 0.2), FONT)))?;
        }
    }
    Ok(root.present()?)
}

/// Draws line charts side by side. Each series is sampled at equal intervals up to `x_max`.
pub fn lines(
    path: &str,
    x_label: &str,
    x_max: f64,
    series: &[(&str, Vec<f64>)],
) -> Result<(), Failure> {
    let root = canvas(path, 260)?;
    for (area, (title, values)) in root.split_evenly((1, series.len())).iter().zip(series) {
        let mut chart = ChartBuilder::on(area)
            .caption(title, FONT)
            .margin(10)
            .set_left_and_bottom_label_area_size(40)
            .build_cartesian_2d(0.0..x_max, 0.0..values.iter().copied().fold(1.0, f64::max))?;
        chart.configure_mesh().disable_mesh().x_labels(6).x_desc(x_label).draw()?;
        let xs = (1..).map(|step| x_max * f64::from(step) / values.len() as f64);
        chart.draw_series(LineSeries::new(xs.zip(values.iter().copied()), COLOR))?;
    }
    Ok(root.present()?)
}

fn canvas(path: &str, height: usize) -> Result<DrawingArea<SVGBackend<'_>, Shift>, Failure> {
    Path::new(path).parent().map_or(Ok(()), fs::create_dir_all)?;
    println!("writing {path}");
    let root = SVGBackend::new(path, (900, height as u32)).into_drawing_area();
    root.fill(&WHITE)?;
    Ok(root)
}

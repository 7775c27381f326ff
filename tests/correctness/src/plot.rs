//! Plots a workload's latency over time, with a colored band for each fault.
//!
//! Requests are grouped into a fixed number of intervals, so that the file stays small.

use std::path::Path;

use plotters::coord::Shift;
use plotters::prelude::*;

use crate::check::Result;
use crate::faults::Fault;
use crate::run::Run;
use crate::site::{Sample, Status};

const INTERVALS: usize = 400;
/// The range of the latency axis, in milliseconds. Other values are drawn at its ends.
const FASTEST: f64 = 1.0;
const SLOWEST: f64 = 30_000.0;
const GRAY: RGBColor = RGBColor(120, 120, 120);
/// Based on Paul Tol's light color scheme, which is safe for color-blind readers.
const BANDS: [(&str, RGBColor); 7] = [
    ("kill", RGBColor(238, 136, 102)),
    ("pause", RGBColor(238, 221, 136)),
    ("partition", RGBColor(153, 221, 255)),
    ("clock", RGBColor(68, 187, 153)),
    ("full disk", RGBColor(255, 170, 187)),
    ("operations", RGBColor(170, 170, 0)),
    ("combined", RGBColor(187, 187, 187)),
];
const BAND_OPACITY: f64 = 0.55;

pub fn draw(path: &Path, title: &str, run: &Run, samples: &[Sample]) -> Result<()> {
    let root = SVGBackend::new(path, (1000, 220)).into_drawing_area();
    root.fill(&WHITE)?;
    legend(&root, title)?;
    let minutes = |time: std::time::Duration| time.as_secs_f64() / 60.0;
    let end = minutes(run.elapsed);
    let mut chart = ChartBuilder::on(&root)
        .margin_top(30)
        .margin_right(25)
        .x_label_area_size(25)
        .y_label_area_size(70)
        .build_cartesian_2d(0.0..end, (FASTEST..SLOWEST).log_scale())?;
    chart
        .configure_mesh()
        .disable_x_mesh()
        .max_light_lines(0)
        .label_style(("sans-serif", 14))
        .x_label_formatter(&|it| format!("{} min", (it * 100.0).round() / 100.0))
        .y_label_formatter(&|it| format!("{it:.0} ms"))
        .draw()?;
    chart.draw_series(run.episodes.iter().map(|it| {
        let corners = [(minutes(it.time.start), SLOWEST), (minutes(it.time.end), FASTEST)];
        Rectangle::new(corners, BANDS[band(it.fault)].1.mix(BAND_OPACITY).filled())
    }))?;
    let count = INTERVALS.min(run.elapsed.as_secs() as usize);
    let time = |at| (at as f64 + 0.5) / count as f64 * end;
    let mut intervals: Vec<_> = (0..count).map(|at| (time(at), vec![], false)).collect();
    for sample in samples {
        let at = (minutes(sample.started) / end * count as f64) as usize;
        let Some((_, latencies, has_timeout)) = intervals.get_mut(at) else { continue };
        match sample.status {
            Status::Ok => latencies.push(sample.latency.as_secs_f64() * 1e3),
            Status::Unknown => *has_timeout = true,
            Status::Failed => *has_timeout |= sample.latency >= crate::hosts::TIMEOUT / 2,
        }
    }
    intervals.iter_mut().for_each(|(_, latencies, _)| latencies.sort_by(f64::total_cmp));
    for part in intervals.split(|it| it.1.is_empty()).filter(|it| !it.is_empty()) {
        for (divisor, color) in [(1, GRAY), (2, BLACK)] {
            let value = |all: &[f64]| all[(all.len() - 1) / divisor].clamp(FASTEST, SLOWEST);
            // Steps, unlike points, are visible even between two gaps.
            let steps = part
                .iter()
                .flat_map(|it| [-time(0), time(0)].map(|half| (it.0 + half, value(&it.1))));
            chart.draw_series(LineSeries::new(steps, color))?;
        }
    }
    let errors = intervals.iter().filter(|it| it.2);
    chart.draw_series(errors.map(|it| Circle::new((it.0, SLOWEST * 0.8), 2, RED.filled())))?;
    Ok(root.present()?)
}

fn band(fault: Fault) -> usize {
    use Fault::*;
    match fault {
        Kill | KillAll => 0,
        Pause => 1,
        Isolate | Split | OneWay | Bridge | Ring => 2,
        Clock => 3,
        FullDisk => 4,
        Remove | Replace | Reshard | Migrate => 5,
        Combined => 6,
    }
}

fn legend(root: &DrawingArea<SVGBackend, Shift>, title: &str) -> Result<()> {
    root.draw(&Text::new(title, (8, 8), ("sans-serif", 17, FontStyle::Bold).into_font()))?;
    let lines = [("median", BLACK), ("maximum", GRAY), ("outage", RED)];
    let lines = lines.map(|(name, color)| (name, color.mix(1.0), 1));
    let bands = BANDS.map(|(name, color)| (name, color.mix(BAND_OPACITY), 6));
    let mut x = 150;
    for (name, color, height) in lines.into_iter().chain(bands) {
        root.draw(&Rectangle::new([(x, 14 - height), (x + 12, 14 + height)], color.filled()))?;
        root.draw(&Text::new(name, (x + 16, 10), ("sans-serif", 14)))?;
        x += 32 + 7 * name.len() as i32;
    }
    Ok(())
}

//! [`plot`]: draws latency against rate as SVG.
//!
//! A *step* is one run at a fixed rate. A *series* holds the steps of one system or one kind of
//! request.

use std::io;
use std::ops::Range;

use plotters::coord::Shift;
use plotters::coord::ranged1d::{DefaultFormatting, KeyPointHint};
use plotters::prelude::*;

use crate::{Report, Step};

const WIDTH: u32 = 960;
const REPORT_HEIGHT: u32 = 330;
const HEADING_HEIGHT: u32 = 54;
/// A palette that is safe for colour-blind readers.
const COLOURS: [RGBColor; 6] = [
    RGBColor(0, 114, 178),
    RGBColor(213, 94, 0),
    RGBColor(0, 158, 115),
    RGBColor(204, 121, 167),
    RGBColor(86, 180, 233),
    RGBColor(230, 159, 0),
];
const GRID: RGBColor = RGBColor(226, 226, 226);
const FOREGROUND: RGBColor = RGBColor(40, 40, 40);

/// The name of a percentile, and the function that reads it from a step.
type Percentile = (&'static str, fn(&Step) -> f64);
const PERCENTILES: [Percentile; 3] = [
    ("p50", |step| step.p50_ms),
    ("p99", |step| step.p99_ms),
    ("p99.9", |step| step.p999_ms),
];

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;
type Drawn = Result<(), DrawingAreaErrorKind<io::Error>>;

/// Returns an SVG image with one row for each report. A row shows p50, p99 and p99.9 against the
/// offered rate, on logarithmic axes.
pub fn plot(reports: &[Report]) -> io::Result<String> {
    let mut svg = String::new();
    draw(reports, &mut svg).map_err(io::Error::other)?;
    Ok(svg)
}

fn draw(reports: &[Report], svg: &mut String) -> Drawn {
    let rows = reports.len().max(1);
    let root =
        SVGBackend::with_string(svg, (WIDTH, REPORT_HEIGHT * rows as u32)).into_drawing_area();
    root.fill(&WHITE)?;
    for (report, row) in reports.iter().zip(root.split_evenly((rows, 1))) {
        let (heading, charts) = row.split_vertically(HEADING_HEIGHT);
        draw_heading(report, &heading)?;
        for (percentile, area) in PERCENTILES
            .into_iter()
            .zip(charts.split_evenly((1, PERCENTILES.len())))
        {
            draw_chart(report, percentile, &area)?;
        }
    }
    root.present()
}

/// Draws the title and the legend.
fn draw_heading(report: &Report, area: &Area<'_>) -> Drawn {
    area.draw(&Text::new(report.title.as_str(), (14, 10), font(19)))?;
    let mut x = 20;
    // Draws the next text of the legend, and returns the position for its marker.
    let mut label = |text: &str| {
        let marker = (x, 41);
        let style = font(16);
        area.draw(&Text::new(text, (x + 10, 35), style.clone()))?;
        x += 36 + i32::try_from(area.estimate_text_size(text, &style)?.0).unwrap_or(0);
        Ok(marker)
    };
    for (series, colour) in report.series.iter().zip(COLOURS.iter().cycle()) {
        area.draw(&Circle::new(label(&series.name)?, 4, colour.filled()))?;
    }
    area.draw(&Cross::new(
        label("failed step")?,
        4,
        FOREGROUND.stroke_width(2),
    ))?;
    let (x, y) = label("latency bound")?;
    area.draw(&PathElement::new([(x - 8, y), (x + 6, y)], FOREGROUND))
}

fn draw_chart(report: &Report, (name, latency): Percentile, area: &Area<'_>) -> Drawn {
    let steps = || {
        report
            .series
            .iter()
            .flat_map(|series| &series.steps)
            .filter(|step| step.succeeded > 0)
    };
    let rates = LogAxis::around(steps().map(|step| f64::from(step.offered_per_second)));
    // All charts of a report share their axes.
    let latencies = steps()
        .flat_map(|step| [step.p50_ms, step.p999_ms])
        .chain([report.latency_bound_ms]);
    let Range { start, end } = rates.range();
    let mut chart = ChartBuilder::on(area)
        .margin(8)
        .margin_right(20)
        .x_label_area_size(42)
        .y_label_area_size(52)
        .build_cartesian_2d(rates, LogAxis::around(latencies))?;
    chart
        .configure_mesh()
        .bold_line_style(GRID)
        .axis_style(FOREGROUND)
        .x_desc("offered requests per second")
        .y_desc(format!("{name} latency in ms"))
        .x_label_formatter(&|value| format_metric(*value))
        .y_label_formatter(&|value| format_metric(*value))
        .axis_desc_style(font(16))
        .label_style(font(14))
        .draw()?;
    if name == "p99" {
        chart.draw_series(LineSeries::new(
            [start, end].map(|x| (x, report.latency_bound_ms)),
            FOREGROUND,
        ))?;
    }
    let point = |step: &&Step| (f64::from(step.offered_per_second), latency(step));
    for (series, colour) in report.series.iter().zip(COLOURS.iter().cycle()) {
        let mut steps = series.by_rate();
        steps.retain(|step| step.succeeded > 0);
        chart.draw_series(LineSeries::new(
            steps.iter().map(point),
            colour.stroke_width(2),
        ))?;
        let (failed, passed): (Vec<_>, Vec<_>) = steps.into_iter().partition(|step| step.failed);
        chart.draw_series(
            passed
                .iter()
                .map(|step| Circle::new(point(step), 3, colour.filled())),
        )?;
        chart.draw_series(
            failed
                .iter()
                .map(|step| Cross::new(point(step), 5, colour.stroke_width(2))),
        )?;
    }
    Ok(())
}

fn font(size: u32) -> TextStyle<'static> {
    ("sans-serif", size).into_font().color(&FOREGROUND)
}

/// A logarithmic axis that begins and ends at round values. It holds all round values from end to
/// end, and at least 2.
struct LogAxis(Vec<f64>);

impl LogAxis {
    /// The number of round values above which only powers of 10 get a label.
    const LABELS_MAX: usize = 7;

    /// Returns the shortest axis that covers `values`. Round values are 1, 2 and 5 times a power of
    /// 10.
    fn around(values: impl Iterator<Item = f64>) -> Self {
        let (low, high) = values.fold((f64::MAX, f64::MIN), |(low, high), it| {
            (low.min(it), high.max(it))
        });
        let (low, high) = if low <= high {
            (low, high)
        } else {
            (1.0, 10.0)
        };
        let round: Vec<f64> = (-3..11)
            .flat_map(|power| [1.0, 2.0, 5.0].map(|it| it * 10_f64.powi(power)))
            .collect();
        let first = round
            .iter()
            .rposition(|it| *it <= low)
            .unwrap_or(0)
            .min(round.len() - 2);
        let last = round
            .iter()
            .position(|it| *it >= high)
            .unwrap_or(round.len() - 1);
        Self(round[first..=last.max(first + 1)].to_vec())
    }
}

impl Ranged for LogAxis {
    type FormatOption = DefaultFormatting;
    type ValueType = f64;

    fn map(&self, value: &f64, (first, last): (i32, i32)) -> i32 {
        let Range { start, end } = self.range();
        let share = (value.clamp(start, end) / start).ln() / (end / start).ln();
        first + (share * f64::from(last - first)).round() as i32
    }

    fn key_points<Hint: KeyPointHint>(&self, hint: Hint) -> Vec<f64> {
        if hint.weight().allow_light_points() {
            return Vec::new();
        }
        let is_power_of_10 = |value: &f64| (value.log10() - value.log10().round()).abs() < 0.01;
        self.0
            .iter()
            .copied()
            .filter(|value| self.0.len() <= Self::LABELS_MAX || is_power_of_10(value))
            .collect()
    }

    fn range(&self) -> Range<f64> {
        self.0[0]..self.0[self.0.len() - 1]
    }
}

/// Formats a number with a metric suffix, such as 2000 as `2k`.
fn format_metric(value: f64) -> String {
    let (scaled, unit) = match value {
        1e6.. => (value / 1e6, "M"),
        1e3.. => (value / 1e3, "k"),
        _ => (value, ""),
    };
    // Round, because the labels are floating-point products.
    format!("{}{unit}", (scaled * 1e3).round() / 1e3)
}

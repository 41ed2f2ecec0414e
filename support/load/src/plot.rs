//! [`plot`]: draws latency against rate as SVG, and [`bar_chart`] draws medians and ranges.

use std::io;
use std::ops::Range;

use plotters::coord::Shift;
use plotters::coord::ranged1d::{DefaultFormatting, KeyPointHint};
use plotters::prelude::*;

use crate::samples::significant;
use crate::{Report, Samples, Step};

const WIDTH: u32 = 960;
const REPORT_HEIGHT: u32 = 330;
const HEADING_HEIGHT: u32 = 54;
const BAR_HEIGHT: i32 = 22;
/// The horizontal pixels from the start of each bar to the highest value.
const BARS: Range<i32> = 190..WIDTH.cast_signed() - 90;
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
type Drawn<T = ()> = Result<T, DrawingAreaErrorKind<io::Error>>;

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

/// The line of labels below a title.
struct Legend<'a, 'b> {
    area: &'a Area<'b>,
    /// The position of the next marker.
    x: i32,
}

impl<'a, 'b> Legend<'a, 'b> {
    /// Draws `title`, and returns its empty legend.
    fn below(title: &str, area: &'a Area<'b>) -> Drawn<Self> {
        area.draw(&Text::new(title, (14, 10), font(19)))?;
        Ok(Self { area, x: 20 })
    }

    /// Draws the next label, and returns the position for its marker.
    fn add(&mut self, text: &str) -> Drawn<(i32, i32)> {
        let marker = (self.x, 41);
        let style = font(16);
        self.area
            .draw(&Text::new(text, (self.x + 10, 35), style.clone()))?;
        self.x += 36 + i32::try_from(self.area.estimate_text_size(text, &style)?.0).unwrap_or(0);
        Ok(marker)
    }
}

/// Draws the title and the legend.
fn draw_heading(report: &Report, area: &Area<'_>) -> Drawn {
    let mut legend = Legend::below(&report.title, area)?;
    for (series, colour) in report.series.iter().zip(COLOURS.iter().cycle()) {
        area.draw(&Circle::new(legend.add(&series.name)?, 4, colour.filled()))?;
    }
    area.draw(&Cross::new(
        legend.add("failed step")?,
        4,
        FOREGROUND.stroke_width(2),
    ))?;
    let (x, y) = legend.add("latency bound")?;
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

/// Bars that share a label, one for each series.
pub(crate) struct BarGroup {
    pub(crate) label: String,
    pub(crate) bars: Vec<Samples>,
}

/// Returns an SVG image with a horizontal bar for each median, and a line for each range. The scale
/// is linear, and begins at 0.
pub(crate) fn bar_chart(title: &str, series: &[&str], groups: &[BarGroup]) -> io::Result<String> {
    let mut svg = String::new();
    draw_bars(title, series, groups, &mut svg).map_err(io::Error::other)?;
    Ok(svg)
}

fn draw_bars(title: &str, series: &[&str], groups: &[BarGroup], svg: &mut String) -> Drawn {
    let lines = (groups.len() * (series.len() + 1) + 1) as u32;
    let height = HEADING_HEIGHT + lines * BAR_HEIGHT.unsigned_abs();
    let root = SVGBackend::with_string(svg, (WIDTH, height)).into_drawing_area();
    root.fill(&WHITE)?;
    let mut legend = Legend::below(title, &root)?;
    for (name, colour) in series.iter().zip(COLOURS.iter().cycle()) {
        root.draw(&Circle::new(legend.add(name)?, 5, colour.filled()))?;
    }
    let ranges = groups
        .iter()
        .flat_map(|it| &it.bars)
        .filter_map(Samples::range);
    let highest = ranges.fold(f64::MIN_POSITIVE, |highest, (_, high)| highest.max(high));
    let width = f64::from(BARS.end - BARS.start);
    let x = |value: f64| BARS.start + ((value / highest).max(0.0) * width) as i32;
    let mut top = HEADING_HEIGHT.cast_signed();
    for group in groups {
        top += BAR_HEIGHT;
        root.draw(&Text::new(group.label.as_str(), (14, top + 3), font(16)))?;
        for (samples, colour) in group.bars.iter().zip(COLOURS.iter().cycle()) {
            if let (Some(median), Some((low, high))) = (samples.median(), samples.range()) {
                let corners = [(BARS.start, top), (x(median), top + BAR_HEIGHT - 2)];
                root.draw(&Rectangle::new(corners, colour.filled()))?;
                let range = [low, high].map(|value| (x(value), top + BAR_HEIGHT / 2 - 1));
                root.draw(&PathElement::new(range, FOREGROUND.stroke_width(2)))?;
                root.draw(&Text::new(
                    significant(median),
                    (x(high) + 8, top + 4),
                    font(16),
                ))?;
            }
            top += BAR_HEIGHT;
        }
    }
    root.present()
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

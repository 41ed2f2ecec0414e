//! Measures the latency of writes at rising rates, up to the knee. Then holds the highest rate
//! within the bound through a snapshot.
//!
//! A *step* is one run at a fixed rate, and a *ladder* is the sequence of these rates. The *knee*
//! is the step at which the cluster is overloaded.

use std::fs;
use std::time::Duration;

use quorate_load::{Ladder, OpenLoop, Report, Series, Step, plot};

use crate::baseline::Baseline;
use crate::cluster::Cluster;
use crate::options::Options;
use crate::program::Program;
use crate::requests::{Request, open_loop};
use crate::table::{heading, number, order};
use crate::{CONTINENT, Failure, RACK, milliseconds};

/// Each round trip, with its default bound on the p99 latency.
const NETWORKS: [(Duration, Duration); 3] = [
    (RACK, Duration::from_millis(25)),
    (Duration::from_millis(2), Duration::from_millis(25)),
    (CONTINENT, Duration::from_millis(100)),
];
/// The value is larger than in the other cases, so that the log reaches the size for a snapshot
/// within seconds.
const VALUE: &[u8] = &[7; 1024];
const FIRST_RATE: u32 = 1000;
const RATE_MAX: u32 = 1_024_000;
/// The maximum duration of the long run, as a multiple of the duration of a step.
const LONG_RUN_STEPS_MAX: u32 = 16;

/// A cluster and its results so far.
struct Contestant {
    cluster: Cluster,
    series: Series,
    /// The number of writes that the cluster has committed.
    writes: usize,
    /// The number of snapshots that the leader has completed. Snapshots that are deleted within
    /// their step are not counted.
    snapshots: usize,
}

impl Contestant {
    fn new(cluster: Cluster) -> Self {
        Self {
            series: Series::new(&cluster.program.name),
            cluster,
            writes: 0,
            snapshots: 0,
        }
    }

    /// Runs one step at `rate` for `time`, counts its snapshots, and compacts the history.
    fn run(&mut self, rate: u32, time: Duration, options: &Options) -> Result<Step, Failure> {
        let leader = self.cluster.leader()?;
        let mut load = OpenLoop::new(time);
        let before = self.cluster.snapshots(leader)?;
        load.warm_up = options.seconds / 5;
        let step = open_loop(&self.cluster, &[leader], Request::Write(VALUE), load, rate)?;
        self.snapshots += self.cluster.snapshots(leader)?.difference(&before).count();
        self.writes = self.cluster.compact()?;
        Ok(step)
    }

    /// Holds the highest rate within `bound` until the next snapshot is due, and for 2 more steps.
    /// Returns the cells of the summary.
    fn run_through_snapshot(
        &mut self,
        bound: Duration,
        options: &Options,
    ) -> Result<String, Failure> {
        let Some(best) = self.series.highest_within(bound).cloned() else {
            return Ok(format!("none | - | {} | - | - | -", self.snapshots));
        };
        let rate = best.offered_per_second;
        let in_ladder = self.snapshots;
        let interval = self.cluster.program.writes_per_snapshot(VALUE.len());
        let until_due = Duration::from_secs((interval - self.writes % interval) as u64) / rate;
        let time = (until_due + 2 * options.seconds).min(LONG_RUN_STEPS_MAX * options.seconds);
        let long = self.run(rate, time, options)?;
        let percentiles = |step: &Step| {
            [step.p50_ms, step.p99_ms, step.p999_ms]
                .map(number)
                .join("; ")
        };
        let note = match &long {
            Step { failed: true, .. } => " (failed)",
            _ if long.is_within(bound) => "",
            _ => " (above the bound)",
        };
        Ok(format!(
            "**{rate}** | {} | {in_ladder} | {:.0} | {}{note} | {}",
            percentiles(&best),
            time.as_secs_f64(),
            percentiles(&long),
            self.snapshots - in_ladder
        ))
    }
}

/// Prints a table of steps for each round trip and a summary, and writes the plot.
pub fn measure(programs: &[Program], options: &Options) -> Result<(), Failure> {
    let mut reports = Vec::new();
    let mut summary = Vec::new();
    for (round_trip, bound) in NETWORKS {
        let bound = options.bound_ms.map_or(bound, Duration::from_millis);
        let clusters = Cluster::start_each(programs, 3, round_trip)?;
        let Baseline {
            round_trip: bare,
            sync,
        } = Baseline::measure(&clusters[0].network)?;
        let mut contestants: Vec<_> = clusters.into_iter().map(Contestant::new).collect();
        climb(&mut contestants, bound, options)?;
        let round_trip = milliseconds(round_trip);
        let series = contestants.iter().map(|one| one.series.clone());
        let report = Report::new(
            format!("Writes of 1 KiB, round trip of {round_trip} ms"),
            bound,
            series.collect(),
        );
        println!(
            "\n{}, in steps of {:?}:\n\n{report}",
            report.title, options.seconds
        );
        for contestant in &mut contestants {
            let cells = contestant.run_through_snapshot(bound, options)?;
            let name = &contestant.series.name;
            let bound = report.latency_bound_ms;
            summary.push(format!(
                "| {round_trip} | {bound} | {name} | {cells} | {bare} | {sync} |"
            ));
        }
        reports.push(report);
    }
    println!(
        "\nThe highest rate within the bound, and a long run at that rate. Snapshots are those of the leader."
    );
    let columns = [
        "round trip, ms",
        "bound on p99, ms",
        "server",
        "writes/s",
        "p50; p99; p99.9, ms",
        "snapshots in the ladder",
        "long run, s",
        "long run: p50; p99; p99.9, ms",
        "snapshots in the long run",
    ];
    heading(&[&columns[..], &Baseline::COLUMNS].concat());
    println!("{}", summary.join("\n"));
    let path = options.plot.display();
    fs::write(&options.plot, plot(&reports)?)
        .map_err(|error| format!("cannot write {path}: {error}"))?;
    println!("\nThe plot is in `{path}`.");
    Ok(())
}

/// Runs the ladders of all contestants, which take turns after each step.
fn climb(
    contestants: &mut [Contestant],
    bound: Duration,
    options: &Options,
) -> Result<(), Failure> {
    let ladder = if options.short {
        Ladder::of([100, 200], bound)
    } else {
        Ladder::doubling(FIRST_RATE, RATE_MAX, bound)
    };
    let mut round = 0;
    while contestants
        .iter()
        .any(|contestant| ladder.next_rate(&contestant.series).is_some())
    {
        for index in order(contestants.len(), round) {
            let contestant = &mut contestants[index];
            if let Some(rate) = ladder.next_rate(&contestant.series) {
                let step = contestant.run(rate, options.seconds, options)?;
                contestant.series.steps.push(step);
            }
        }
        round += 1;
    }
    Ok(())
}

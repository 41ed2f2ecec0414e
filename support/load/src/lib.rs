//! Load generators for any async request, with percentiles, tables and plots.
//!
//! * [`OpenLoop`] sends requests at an offered rate. Latency counts from the intended send time, so
//!   there is no coordinated omission.
//! * [`Ladder`] raises the rate up to the knee, and collects the [`Step`]s in a [`Series`].
//! * [`Report`] prints series as a Markdown table, and [`plot`] draws latency against rate.
//! * [`closed_loop`] runs clients that each wait for a response before the next request.
//! * [`Saturation`] measures the highest rate that a server sustains within a latency bound.
//! * [`rounds`] repeats and alternates measurements, and [`Table`] prints their medians and ranges.
//!
//! ```
//! use std::time::Duration;
//! use quorate_load::{Ladder, OpenLoop, Report, Series};
//!
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let request = || async {
//!     tokio::time::sleep(Duration::from_millis(2)).await;
//!     Ok::<(), std::io::Error>(())
//! };
//! let bound = Duration::from_millis(10);
//! let (ladder, load) = (Ladder::doubling(100, 400, bound), OpenLoop::new(Duration::from_secs(1)));
//! let mut series = Series::new("writes");
//! while let Some(rate) = ladder.next_rate(&series) {
//!     series.steps.push(load.run(rate, request).await?);
//! }
//! assert_eq!(series.highest_within(bound).map(|step| step.offered_per_second), Some(400));
//!
//! let report = Report::new("A server that takes 2 ms", bound, vec![series]);
//! println!("{report}");
//! let svg = quorate_load::plot(&[report])?;
//! # assert!(svg.starts_with("<svg"));
//! # Ok(())
//! # }
//! ```

#![allow(clippy::cast_precision_loss)] // rates and latencies are approximate

mod closed_loop;
mod ladder;
mod latency;
mod open_loop;
mod plot;
mod report;
mod samples;
mod saturation;
mod table;
#[cfg(test)]
mod tests;

pub use closed_loop::{Outcome, closed_loop};
pub use ladder::{Ladder, Series};
pub use latency::Latency;
pub use open_loop::{OpenLoop, Step};
pub use plot::plot;
pub use report::Report;
pub use samples::{Samples, rounds};
pub use saturation::Saturation;
pub use table::Table;

/// Returns the output of a task that nobody aborted. Resumes the panic of a task that panicked.
fn task_output<T>(joined: Result<T, tokio::task::JoinError>) -> T {
    joined.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

fn milliseconds(time: std::time::Duration) -> f64 {
    time.as_nanos() as f64 / 1e6
}

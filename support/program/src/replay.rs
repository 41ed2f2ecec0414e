//! The flags of the commands `replay` and `rehearse`. `P` is `quorate::offline::Until`, which this
//! crate does not depend on.

use std::error::Error;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::Args;

use crate::duration;

/// A position or a time, as a flag's value.
pub trait Point: FromStr<Err: Error + Send + Sync> + Clone + Send + Sync + 'static {}

impl<P: FromStr<Err: Error + Send + Sync> + Clone + Send + Sync + 'static> Point for P {}

/// The flags of `replay`, which select a range of commands.
#[derive(Clone, Debug, Args)]
pub struct ReplayOptions<P: Point> {
    /// An archive, a backup, or the data directory of a stopped node. It is not changed.
    #[arg(value_name = "SOURCE")]
    pub source: PathBuf,
    /// Begins at this position or time, such as 17.2, 2027-01-02T08:58:44Z or '5m ago'. By default
    /// as early as possible, which is after the last gap of an archive.
    #[arg(long, value_name = "POINT", value_parser = P::from_str)]
    pub from: Option<P>,
    /// Ends before this position or time.
    #[arg(long, value_name = "POINT", value_parser = P::from_str)]
    pub until: Option<P>,
}

/// The flags of `rehearse`.
#[derive(Clone, Debug, Args)]
pub struct RehearseOptions<P: Point> {
    /// The commands to run.
    #[command(flatten)]
    pub replay: ReplayOptions<P>,
    /// For the old program: only writes digests of its responses to this new file.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["compare", "upgrade_at", "timers_for"])]
    pub record: Option<PathBuf>,
    /// For the new program: compares its responses with the file of --record.
    #[arg(long, value_name = "FILE")]
    pub compare: Option<PathBuf>,
    /// Raises the version before this position or time. By default after the last command.
    #[arg(long, value_name = "POINT", value_parser = P::from_str)]
    pub upgrade_at: Option<P>,
    /// The log time after the last command in which timers fire, without waiting; 10m by default.
    #[arg(long, value_name = "DURATION", value_parser = duration::seconds)]
    pub timers_for: Option<Duration>,
}

//! The command `archive`: keeps a continuous archive, lists its ranges, and verifies it.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use quorate::archive::{Archive, ArchiveRange, ArchiveSurvey, ArchiverConfig};
use quorate::internal::byte_size;
use quorate::machine::LogTime;
use quorate::offline::{History, Until};
use quorate_program::{Explanation, duration};
use serde_json::{Value, json};

use crate::backup::spinner;
use crate::console::print;
use crate::failure::Failure;
use crate::options::Options;
use crate::text::{printable, printable_path, table};
use crate::{archiver, exit_code};

/// The options of `archive`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(crate) struct Settings {
    /// The directory of the archive. It is created if it is missing
    #[arg(value_name = "DIR", required_unless_present = "forget")]
    directory: Option<PathBuf>,
    /// The time for which every state stays restorable, such as 36h. Older files are removed. 7d by
    /// default
    #[arg(long, value_name = "TIME", value_parser = retention, conflicts_with = "action")]
    keep: Option<Duration>,
    /// The lag above which the cluster reports a problem. 60s by default
    #[arg(long, value_name = "TIME", value_parser = duration::seconds, conflicts_with = "action")]
    lag_max: Option<Duration>,
    /// Write nothing: show the positions and the times that can be restored
    #[arg(long, group = "action")]
    list: bool,
    /// Write nothing: verify every file, and exit with 3 if a file is damaged or missing
    #[arg(long, group = "action")]
    check: bool,
    /// Make the cluster stop reporting past gaps, and the lag of archivers that no longer run.
    /// Changes no file
    #[arg(long, group = "action", conflicts_with = "directory")]
    forget: bool,
}

/// Parses `--keep`. A mistaken unit would remove files, so the unit is required.
fn retention(text: &str) -> Result<Duration, String> {
    duration::seconds(text)
        .ok()
        .filter(|_| text.contains(char::is_alphabetic))
        .ok_or_else(|| "write a time with its unit, such as 36h or 30d".to_owned())
}

/// Executes the command.
pub(crate) async fn run(settings: &Settings, options: &Options) -> Result<ExitCode, Failure> {
    match &settings.directory {
        Some(directory) if settings.list || settings.check => {
            let is_intact = survey(directory, settings.check, options)?;
            return Ok(exit_code::of_check(is_intact || settings.list));
        }
        Some(directory) => {
            let mut config = ArchiverConfig::default();
            config.keep = settings.keep.unwrap_or(config.keep);
            config.lag_max = settings.lag_max.unwrap_or(config.lag_max);
            archiver::run(directory, config, options).await?;
        }
        None => forget(options).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn forget(options: &Options) -> Result<(), Failure> {
    let forgotten = archiver::admin(options)?.forget_archives().await;
    forgotten.map_err(Failure::of_change)?;
    let text = if options.json {
        format!("{}\n", options.json_in_group(json!({ "forgotten": true })))
    } else {
        options.text_in_group("The cluster now monitors only the archivers that run.\n")
    };
    print(&text).map_err(Failure::after_change)
}

/// Prints the ranges and the faults of an archive. Returns whether it has no fault.
fn survey(directory: &Path, reads_all: bool, options: &Options) -> Result<bool, Explanation> {
    let archive = match Archive::open(directory) {
        Err(fault) if reads_all && Archive::exists(directory) => {
            print_unreadable(directory, &fault.to_string(), options)?;
            return Ok(false);
        }
        archive => archive?,
    };
    let cluster = archive.info().cluster.as_str();
    if !options.cluster.is_empty() && options.cluster != cluster {
        let cause = format!(
            "the archive is of cluster {cluster}, not of {}",
            options.cluster
        );
        return Err(Explanation::new(cause).with_remedy("name another directory or cluster"));
    }
    let bar = spinner("the archive is read");
    let mut checked_bytes = 0;
    let survey = if reads_all {
        archive.check(|bytes| {
            checked_bytes += bytes;
            bar.set_message(format!("{} checked", byte_size(checked_bytes)));
        })
    } else {
        archive.list()
    };
    bar.finish_and_clear();
    let survey = survey?;
    let id = archive.cluster_id();
    if options.json {
        let json = json!({
            "directory": directory.display().to_string(),
            "cluster": cluster,
            "cluster_id": id.to_string(),
            "ranges": survey.ranges.iter().map(range_json).collect::<Vec<_>>(),
            "faults": survey.faults,
            "missing_newest": survey.missing_newest,
        });
        print(&format!("{json}\n"))?;
    } else {
        let name = printable_path(directory);
        let cluster = printable(cluster);
        let head = format!("{name}: archive of cluster {cluster}, with cluster ID {id}");
        print(&format!("{head}\n\n{}", survey_text(&survey, reads_all)))?;
    }
    Ok(survey.faults.is_empty())
}

/// Prints the result of a check that has found no readable base.
fn print_unreadable(directory: &Path, fault: &str, options: &Options) -> Result<(), Explanation> {
    let text = if options.json {
        let directory = directory.display().to_string();
        json!({ "directory": directory, "ranges": [], "faults": [fault], "missing_newest": [] })
            .to_string()
    } else {
        format!(
            "Fault: {}\nNothing can be restored without a base. Take it from another copy.",
            printable(fault)
        )
    };
    Ok(print(&format!("{text}\n"))?)
}

/// Returns the earliest and the latest time for `--until` in `range`. A restore stops before the
/// entries of its time.
fn times(range: &ArchiveRange) -> [LogTime; 2] {
    let first = LogTime(range.first_time.0.saturating_add(1));
    [first, range.last_time.max(first)]
}

fn range_json(range: &ArchiveRange) -> Value {
    let [first_time, last_time] = times(range);
    json!({
        "first": range.first.to_string(),
        "last": range.last.to_string(),
        "first_time_ms": first_time.0,
        "last_time_ms": last_time.0,
        "bases": range.bases,
    })
}

fn survey_text(survey: &ArchiveSurvey, has_read_all: bool) -> String {
    let head = ["FROM TIME", "TO TIME", "FROM", "TO", "BASES"];
    let mut rows = vec![head.map(str::to_owned).to_vec()];
    for range in &survey.ranges {
        let mut row = times(range)
            .map(|time| Until::Time(time).to_string())
            .to_vec();
        row.extend([range.first, range.last].map(|position| position.to_string()));
        row.push(range.bases.to_string());
        rows.push(row);
    }
    let mut text = table(&rows, 2);
    for fault in &survey.faults {
        text += "\nFault: ";
        text += &printable(fault);
    }
    for missing in &survey.missing_newest {
        text += "\nNote: ";
        text += &printable(missing);
    }
    if !survey.faults.is_empty() {
        text += "\nThe ranges above can still be restored. For the rest, take these files from another copy.\n";
    } else if !survey.missing_newest.is_empty() {
        text += "\nOnly files of the archiver's last minutes are missing, as in a copy that was made while it ran. The ranges above can be restored. For the rest, copy the archive again.\n";
    } else if has_read_all {
        text += "\nAll files are intact.\n";
    }
    text
}

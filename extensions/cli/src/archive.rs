//! The command `archive`: keeps a continuous archive, lists its ranges, and verifies it.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use quorate::admin::AdminClient;
use quorate::archive::{
    Archive, ArchiveRange, ArchiveSurvey, Archiver, ArchiverConfig, ArchiverEvent,
};
use quorate::internal::byte_size;
use quorate::machine::LogTime;
use quorate::offline::{History, Loss, Until};
use quorate_program::{Explanation, duration};
use serde_json::{Value, json};

use crate::backup::{interruption, spinner, with_spinner};
use crate::console::{print, try_print};
use crate::failure::Failure;
use crate::options::Options;
use crate::text::{printable, table};
use crate::{exit_code, restore};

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
    /// Make the cluster stop reporting the lag of archivers that no longer run. Changes no file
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
        Some(directory) => follow(directory, settings, options).await?,
        None => forget(options).await?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Executes `restore` with the directory of an archive.
pub(crate) async fn restore(
    settings: &restore::Settings,
    options: &Options,
) -> Result<(), Failure> {
    let mut archive = Archive::open(&settings.file).map_err(Explanation::from)?;
    // The first use of a base verifies it, which takes long.
    let verifying = async { archive.base(settings.until.unwrap_or_default()) };
    let verified = with_spinner("the base is verified", verifying).await;
    let base = verified.map_err(Explanation::from)?;
    if let Some(service) = &options.signature {
        base.check_service(service).map_err(Explanation::from)?;
    }
    let skipped = |fault| format!("a damaged base is skipped, and an older base is used: {fault}");
    let mut warnings: Vec<String> = archive.skipped_bases().map(skipped).collect();
    let warn = |loss: &Loss| {
        warnings.extend(early_end(loss, settings.until));
        warnings
    };
    restore::from_history(archive, warn, settings, options).await
}

/// Returns the warning for a time after the last entry. It is no error, because an idle cluster
/// writes no entries.
fn early_end(loss: &Loss, until: Option<Until>) -> Option<String> {
    let time = until.filter(|until| matches!(until, Until::Time(_)))?;
    (loss.entries == 0 && loss.unreadable.is_none()).then(|| {
        format!(
            "the archive ends at {}, before {time}; any writes between these times are missing",
            Until::Time(loss.state_time)
        )
    })
}

fn admin(options: &Options) -> Result<AdminClient, Failure> {
    let credentials = options.credentials.read()?;
    Ok(options.admin(&options.endpoints()?, &credentials))
}

async fn forget(options: &Options) -> Result<(), Failure> {
    let forgotten = admin(options)?.forget_archives().await;
    forgotten.map_err(Failure::of_change)?;
    let text = if options.json {
        format!("{}\n", options.json_in_group(json!({ "forgotten": true })))
    } else {
        options.text_in_group("The cluster now monitors only the archivers that run.\n")
    };
    print(&text).map_err(Failure::after_change)
}

/// Runs the archiver until a signal arrives.
async fn follow(directory: &Path, settings: &Settings, options: &Options) -> Result<(), Failure> {
    let mut config = ArchiverConfig::default();
    config.keep = settings.keep.unwrap_or(config.keep);
    config.lag_max = settings.lag_max.unwrap_or(config.lag_max);
    let stop = interruption()
        .map_err(|error| format!("the signal handlers cannot be installed: {error}"))?;
    let archiver = Archiver::open(directory, admin(options)?, config).await;
    let archiver = archiver.map_err(Explanation::from)?;
    let bar = spinner("the archiver connects");
    let mut last_archived = None;
    let show = |event: ArchiverEvent| {
        if matches!(event, ArchiverEvent::Archived { .. }) {
            last_archived = Some(event.clone());
        }
        bar.set_message(event.to_string());
        if !event.is_progress() {
            bar.suspend(|| print_event(&event, options));
        }
    };
    let result = archiver.run(stop, show).await;
    bar.finish_and_clear();
    if let Some(event) = &last_archived {
        print_event(event, options);
    }
    Ok(result.map_err(Explanation::from)?)
}

/// Prints a line for `event`. The archive matters more than its log, so an error is ignored.
fn print_event(event: &ArchiverEvent, options: &Options) {
    let line = if options.json {
        options.json_in_group(event_json(event)).to_string()
    } else {
        options.text_in_group(&event.to_string())
    };
    let _ = try_print(&format!("{line}\n"));
}

fn event_json(event: &ArchiverEvent) -> Value {
    match event {
        ArchiverEvent::Following { address } => json!({ "event": "following", "address": address }),
        ArchiverEvent::Archived { index, time } => {
            json!({ "event": "archived", "index": index.0, "log_time_ms": time.0 })
        }
        ArchiverEvent::BaseTaken { index, state_bytes } => {
            json!({ "event": "base", "index": index.0, "state_bytes": state_bytes })
        }
        ArchiverEvent::Gap { after } => json!({ "event": "gap", "after": after.0 }),
        ArchiverEvent::Pruned { bases } => json!({ "event": "pruned", "bases": bases }),
        ArchiverEvent::Retrying { cause } => json!({ "event": "retrying", "cause": cause }),
        other => json!({ "event": "other", "text": other.to_string() }),
    }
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
        });
        print(&format!("{json}\n"))?;
    } else {
        let name = printable(&directory.display().to_string());
        let head = format!("{name}: archive of cluster {cluster}, with cluster ID {id}");
        print(&format!("{head}\n\n{}", survey_text(&survey, reads_all)))?;
    }
    Ok(survey.faults.is_empty())
}

/// Prints the result of a check that has found no readable base.
fn print_unreadable(directory: &Path, fault: &str, options: &Options) -> Result<(), Explanation> {
    let text = if options.json {
        let directory = directory.display().to_string();
        json!({ "directory": directory, "ranges": [], "faults": [fault] }).to_string()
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
    if !survey.faults.is_empty() {
        text += "\nThe ranges above can still be restored. For the rest, take these files from another copy.\n";
    } else if has_read_all {
        text += "\nAll files are intact.\n";
    }
    text
}

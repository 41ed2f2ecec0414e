//! The parts of `--until` and `--replace-in-host` that `recover` and `restore` share.

use std::path::Path;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use quorate::NodeId;
use quorate::host::GroupId;
use quorate::internal::{GroupDestination, member_list};
use quorate::machine::Index;
use quorate::offline::{Base, History, HistoryError, HistoryInfo, Loss, Until};
use quorate::storage::Entry;
use quorate_program::Explanation;
use quorate_storage_file::internal::locate_own_log;
use serde_json::{Value, json};

use crate::console::print;
use crate::failure::Failure;
use crate::options::Options;
use crate::text::printable_path;

/// The help of `--until`.
pub(crate) const HELP: &str = "Stop before a position such as 17.2, a time such as 2027-01-02T08:58:44Z, or an age such as \"5m ago\"";

/// Selects `group` in the stopped host of `--replace-in-host`.
pub(crate) async fn open_host(
    host: &Path,
    group: GroupId,
) -> Result<GroupDestination, Explanation> {
    let host = locate_own_log(host)?;
    check_no_partitions(&host).await?;
    Ok(GroupDestination::new(&host, group)?)
}

/// A group whose log a command has replaced.
pub(crate) struct ReplacedGroup<'a> {
    pub(crate) host: &'a Path,
    pub(crate) group: GroupId,
    pub(crate) members: &'a [NodeId],
    /// The new directory of a state on disk.
    pub(crate) state: Option<&'a Path>,
    /// The copy of the old log.
    pub(crate) old_log: Option<&'a Path>,
}

impl ReplacedGroup<'_> {
    /// Prints the result and the next steps, or the object `json` with the result.
    pub(crate) fn print(&self, loss: &Loss, json: Value, options: &Options) -> Result<(), Failure> {
        let shown = |path: &Path| path.display().to_string();
        let kept = self.old_log.map_or_else(String::new, |old_log| {
            format!(
                " The old log is in {}; delete it once the group serves.",
                printable_path(old_log)
            )
        });
        let text = format!(
            "Done: {} holds a new log of group {}, with the state before position {}.{kept}\n\
             Next steps:\n\
             1. Start the host as usual. Give a state on disk {}.\n\
             2. Do the same on the other hosts of the members {}, from the same source. The group serves once all have started.\n",
            printable_path(self.host),
            self.group,
            loss.from,
            self.state.map_or_else(
                || "of this group an empty directory".to_owned(),
                |state| format!("the directory {}", printable_path(state))
            ),
            member_list(self.members),
        );
        let new = json!({
            "initial_members": self.members.iter().map(ToString::to_string).collect::<Vec<_>>(),
            "log_directory": shown(self.host),
            "state_directory": self.state.map(shown),
            "old_log_directory": self.old_log.map(shown),
        });
        print_done(&text, json, new, options)
    }
}

/// Prints the description of a source and of the loss, unless the output is JSON.
pub(crate) fn print_description(description: &str, options: &Options) -> Result<(), Failure> {
    if !options.json {
        print(&format!("{}\n", description.trim_end()))?;
    }
    Ok(())
}

/// Prints `text`, or the object `json` with the field `new`.
pub(crate) fn print_done(
    text: &str,
    mut json: Value,
    new: Value,
    options: &Options,
) -> Result<(), Failure> {
    json["new"] = new;
    let json = format!("{}\n", options.json_in_group(json));
    print(if options.json { &json } else { text }).map_err(Failure::after_change)
}

/// Returns `loss` as a JSON object.
pub(crate) fn loss_json(loss: &Loss) -> Value {
    json!({
        "from": loss.from.to_string(),
        "entries": loss.entries,
        "commands": loss.commands,
        "uncounted_entries": loss.uncounted_entries,
        "state_time_ms": loss.state_time.0,
        "first_time_ms": loss.times.map(|(first, _)| first.0),
        "last_time_ms": loss.times.map(|(_, last)| last.0),
    })
}

/// Refuses the directory of a host of partitions.
#[cfg(feature = "partitions")]
pub(crate) async fn check_no_partitions(directory: &Path) -> Result<(), Explanation> {
    use quorate_partitions::internal::{holds_map, is_log_of_recovered_map};

    let mut first = quorate::offline::Survivor::open_group(directory, GroupId::ZERO).await?;
    let groups = first.log().storage().groups();
    if !groups.into_iter().any(is_log_of_recovered_map) && !holds_map(&mut first) {
        return Ok(());
    }
    let cause = format!(
        "{} belongs to a host of partitions; their logs have no common position, so one partition cannot go back without losing keys or breaking transactions",
        directory.display()
    );
    Err(Explanation::new(cause).with_remedy(
        "restore a backup of all partitions, or after a lost majority run `quorate partitions recover --lost HOSTS`",
    ))
}

/// Refuses the directory of every host, because this build cannot recognise partitions. A service
/// refuses the flags that lead here.
#[cfg(not(feature = "partitions"))]
#[expect(clippy::unused_async, reason = "the signature of the full check")]
pub(crate) async fn check_no_partitions(directory: &Path) -> Result<(), Explanation> {
    let cause = format!("{} may belong to a host of partitions", directory.display());
    Err(Explanation::new(cause).with_remedy("use the program `quorate`"))
}

/// A history that shows on a progress bar how far it has been read.
pub(crate) struct WithProgress<H> {
    history: H,
    bar: ProgressBar,
    /// The entry of the last base. The indexes of a restored cluster begin far above 0.
    base: Index,
}

impl<H: History> WithProgress<H> {
    pub(crate) fn new(history: H) -> Self {
        let style = ProgressStyle::with_template("{wide_bar} {pos} of {len} entries");
        let bar = ProgressBar::new(0)
            .with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
            .with_finish(ProgressFinish::AndClear);
        Self {
            history,
            bar,
            base: Index::ZERO,
        }
    }
}

impl<H: History> History for WithProgress<H> {
    fn info(&self) -> &HistoryInfo {
        self.history.info()
    }

    fn base(&mut self, until: Until) -> Result<Base, HistoryError> {
        let base = self.history.base(until)?;
        self.base = base.index();
        self.bar
            .set_length(self.info().last.0.saturating_sub(self.base.0));
        Ok(base)
    }

    fn entries(&mut self, first: Index) -> Result<Vec<Entry>, HistoryError> {
        self.bar
            .set_position(first.prev().0.saturating_sub(self.base.0));
        self.history.entries(first)
    }

    fn warnings(&self) -> Vec<String> {
        self.history.warnings()
    }
}

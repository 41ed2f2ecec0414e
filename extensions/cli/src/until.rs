//! The parts of `--until` and `--replace-in-host` that `recover` and `restore` share.

use std::path::Path;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use quorate::admin::EngineKind;
use quorate::host::GroupId;
use quorate::machine::Index;
use quorate::offline::{
    self, Base, DatabaseCopy, History, HistoryError, HistoryInfo, Loss, NewMember, Until,
};
use quorate::storage::Entry;
use quorate_program::Explanation;
use quorate_storage_file::internal::locate_own_log;
use serde_json::{Value, json};

use crate::console::print;
use crate::failure::Failure;
use crate::new_member::{self, NewMemberOptions};
use crate::options::Options;
use crate::text::printable_lines;

/// The help of `--until`.
pub(crate) const HELP: &str = "Stop before a position such as 17.2, a time such as 2027-01-02T08:58:44Z, or an age such as \"5m ago\"";

/// A restore of a past state, whose loss is known.
pub(crate) struct PastState<'a, H> {
    pub(crate) history: H,
    pub(crate) loss: Loss,
    /// The description of the source and of the loss, which is printed first.
    pub(crate) description: String,
    /// The same description as a JSON object.
    pub(crate) json: Value,
    /// The database to copy, if the history needs it.
    pub(crate) database: Option<DatabaseCopy>,
    /// The new directory of a state on disk.
    pub(crate) state: Option<&'a Path>,
    pub(crate) options: &'a Options,
}

impl<H: History + 'static> PastState<'_, H> {
    /// Creates the directory of `member`, an initial member of a new cluster.
    pub(crate) async fn into_cluster(
        self,
        member: &NewMember,
        engine: EngineKind,
    ) -> Result<(), Failure> {
        self.print_description()?;
        let history = WithProgress::new(self.history);
        let until = self.loss.from.into();
        offline::restore_until_deferred(history, until, engine, member, self.database.as_ref())
            .await
            .map_err(Explanation::from)?;
        let text = new_member::done_text(
            member,
            engine,
            self.loss.last_kept().0,
            self.state,
            self.options,
        );
        let new = new_member::done_json(member, engine, self.state);
        print_done(&text, self.json, new, self.options)
    }

    /// Replaces the log of `--group` in the directory `host`.
    pub(crate) async fn into_host(
        self,
        host: &Path,
        new: &NewMemberOptions,
    ) -> Result<(), Failure> {
        let Some(group) = self.options.group.map(GroupId) else {
            let cause = "--replace-in-host replaces one group of a host";
            return Err(Explanation::new(cause)
                .with_remedy("name the group with --group")
                .into());
        };
        let host = locate_own_log(host).map_err(Explanation::from)?;
        check_no_partitions(&host).await?;
        self.print_description()?;
        let history = WithProgress::new(self.history);
        let members = &new.initial_members;
        let until = self.loss.from.into();
        offline::restore_group_until(
            history,
            until,
            (&host, group),
            members,
            self.database.as_ref(),
        )
        .await
        .map_err(Explanation::from)?;
        let text = printable_lines(&format!(
            "Done: {} holds a new log of group {group}, with the state before position {}.\n\
             Next steps:\n\
             1. Start the host as usual. Give a state on disk {}.\n\
             2. Do the same on the other hosts of the members {}, from the same source. The group serves once all have started.",
            host.display(),
            self.loss.from,
            self.state.map_or_else(
                || "of this group an empty directory".to_owned(),
                |state| format!("the directory {}", state.display())
            ),
            new_member::list(members),
        ));
        let new = json!({
            "initial_members": members.iter().map(ToString::to_string).collect::<Vec<_>>(),
            "log_directory": host.display().to_string(),
            "state_directory": self.state.map(|state| state.display().to_string()),
        });
        print_done(&text, self.json, new, self.options)
    }

    fn print_description(&self) -> Result<(), Failure> {
        if !self.options.json {
            print(&printable_lines(&self.description))?;
        }
        Ok(())
    }
}

/// Prints `text`, or the object `json` with the field `new`.
fn print_done(text: &str, mut json: Value, new: Value, options: &Options) -> Result<(), Failure> {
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
        "first_time_ms": loss.times.map(|(first, _)| first.0),
        "last_time_ms": loss.times.map(|(_, last)| last.0),
    })
}

/// Refuses the directory of a host of partitions.
#[cfg(feature = "standalone")]
pub(crate) async fn check_no_partitions(directory: &Path) -> Result<(), Explanation> {
    use quorate_partitions::internal::{holds_map, is_log_of_recovered_map};

    let mut first = offline::Survivor::open_group(directory, GroupId::ZERO).await?;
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
#[cfg(not(feature = "standalone"))]
#[expect(clippy::unused_async, reason = "the signature of the full check")]
pub(crate) async fn check_no_partitions(directory: &Path) -> Result<(), Explanation> {
    let cause = format!("{} may belong to a host of partitions", directory.display());
    Err(Explanation::new(cause).with_remedy("use the program `quorate`"))
}

/// A history that shows on a progress bar how far it has been read.
pub(crate) struct WithProgress<H> {
    history: H,
    bar: ProgressBar,
}

impl<H: History> WithProgress<H> {
    pub(crate) fn new(history: H) -> Self {
        let style = ProgressStyle::with_template("{wide_bar} entry {pos} of {len}");
        let bar = ProgressBar::new(history.info().last.0)
            .with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
            .with_finish(ProgressFinish::AndClear);
        Self { history, bar }
    }
}

impl<H: History> History for WithProgress<H> {
    fn info(&self) -> &HistoryInfo {
        self.history.info()
    }

    fn base(&mut self, until: Until) -> Result<Base, HistoryError> {
        self.history.base(until)
    }

    fn entries(&mut self, first: Index) -> Result<Vec<Entry>, HistoryError> {
        self.bar.set_position(first.prev().0);
        self.history.entries(first)
    }
}

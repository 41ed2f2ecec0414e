//! The command `recover`: bootstraps a new cluster from the data directory of a surviving member,
//! without the service.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use quorate::host::GroupId;
use quorate::internal::{
    Destination, RecoveryInternals, acceptance_flags, check_survivor_cluster, commands_of_others,
    member_list, nothing_done, path_word, program_name, shell_word,
};
use quorate::offline::{DatabaseCopy, Loss, NewMember, OfflineError, Survivor, Until};
use quorate::storage::StorageError;
use quorate::{NodeId, StartError};
use quorate_program::{Explain, Explanation};
use quorate_storage_file::StoppedLog;
use quorate_storage_file::internal::recover_command;
use serde_json::{Value, json};

use crate::console::print;
use crate::failure::Failure;
use crate::new_member::{self, NewMemberOptions};
use crate::options::Options;
use crate::until::{self, ReplacedGroup, WithProgress};

/// The subdirectory for a state on disk, in a data directory whose log is in a subdirectory too.
const STATE: &str = "state";
/// The file beside the log of a member of `quorate-etcd`.
const ETCD_ORIGIN: &str = "origin.json";

/// The options of `recover`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(mut_arg("into", |into| into.requires("accept_loss_of")))]
#[command(mut_arg("replace_in_host", |host| host.requires("accept_loss_of")))]
pub(crate) struct Settings {
    /// The data directory of a stopped node, on this machine. It is not changed
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    #[arg(long, value_name = "POSITION|TIME", help = until::HELP)]
    until: Option<Until>,
    #[command(flatten)]
    new: NewMemberOptions,
    /// Accept the possible loss of data, for the disk with this store ID only. Without this option,
    /// the possible loss is only shown
    #[arg(long, value_name = "STORE", requires = "destination")]
    accept_loss_of: Option<String>,
    /// The survivor's directory of a state on disk, unless the log is in DIR/log and the state in
    /// DIR/state
    #[arg(long, value_name = "DIR", requires = "state_into")]
    state: Option<PathBuf>,
    /// The new node's directory of a state on disk. It must be empty or missing
    #[arg(long, value_name = "DIR", requires_all = ["state", "destination"])]
    state_into: Option<PathBuf>,
}

/// Prints what the survivor holds and what may be lost. Creates the new member's directory if the
/// operator has accepted the loss.
pub(crate) async fn run(settings: &Settings, options: &Options) -> Result<(), Failure> {
    // Opening the survivor reads its whole log, so the new directory gets its mark first.
    let destination = settings.begin(options)?;
    let survivor = open(&settings.directory, options).await?;
    if settings.until.is_some() || is_group(options) || settings.new.replace_in_host.is_some() {
        return recover_until(survivor, destination, settings, options).await;
    }
    let json = describe(&survivor);
    let description = format!("{survivor}\n");
    let (Some(destination), Some(into), Some(accepted)) =
        (destination, &settings.new.into, &settings.accept_loss_of)
    else {
        let description = description + &stop_advice(&survivor, settings);
        let remedy = etcd_remedy(settings, None);
        let remedy = remedy.unwrap_or_else(|| acceptance_flags(&survivor));
        return print_nothing_done(&description, &remedy, json, options);
    };
    check_not_of_etcd(settings, None)?;
    let (log, state) = settings.layout(&survivor, into, options)?;
    let engine = survivor.engine();
    let last = survivor.log().last().0;
    let member = settings
        .new
        .member(survivor.cluster(), &log, survivor.node())?;
    let recovering = destination.recover(&survivor, &member, accepted);
    recovering.await.map_err(Explanation::from)?;
    let state = state.as_ref().map(|(_, to)| to.as_path());
    let group = survivor.group().map(|group| format!(" --group {group}"));
    let command = format!(
        "{}{} recover {}",
        program_name(),
        group.unwrap_or_default(),
        path_word(&settings.directory)
    );
    let others = settings.commands_of_others(command, &member, into, accepted);
    let text = description + &new_member::done_text(&member, engine, last, state, &others, options);
    let new = new_member::done_json(&member, engine, state);
    until::print_done(&text, json, new, options)
}

/// Opens the survivor in `directory`, or its group `--group`.
async fn open(directory: &Path, options: &Options) -> Result<Survivor, Explanation> {
    let opened = match options.group {
        Some(group) => {
            until::check_no_partitions(directory).await?;
            Survivor::open_group(directory, GroupId(group)).await
        }
        None => Survivor::open(directory).await,
    };
    let survivor = opened.map_err(|error| describe_error(&error))?;
    if !options.cluster.is_empty() {
        check_survivor_cluster(&survivor, &options.cluster)?;
    }
    Ok(survivor)
}

/// Prints what a recovery up to `--until` loses, and recovers if the operator has accepted that.
async fn recover_until(
    survivor: Survivor,
    destination: Option<Destination>,
    settings: &Settings,
    options: &Options,
) -> Result<(), Failure> {
    let host = settings.new.replace_in_host.as_ref();
    let target = host.or(settings.new.into.as_ref());
    let (Some(target), Some(accepted), false) =
        (target, &settings.accept_loss_of, is_of_etcd(settings))
    else {
        let (loss, description, json) = find_loss(&survivor, settings)?;
        if target.is_some() {
            check_not_of_etcd(settings, Some(&loss))?;
        }
        let remedy = etcd_remedy(settings, Some(&loss));
        let remedy = remedy.unwrap_or_else(|| complete_command(&survivor, &loss, settings));
        return print_nothing_done(&description, &remedy, json, options);
    };
    survivor
        .check_acceptance(accepted)
        .map_err(Explanation::from)?;
    let (log, state) = settings.layout(&survivor, target, options)?;
    // A log that holds the whole state can also reach the positions that the database has passed.
    let copied = state.as_ref().filter(|_| survivor.log().needs_database());
    let database = copied.map(|(from, to)| DatabaseCopy::new(from, to));
    let state = state.as_ref().map(|(_, to)| to.as_path());
    let Some(mut destination) = destination else {
        return replace_in_host(
            survivor,
            target,
            database.as_ref(),
            state,
            settings,
            options,
        )
        .await;
    };
    if database.is_none() {
        destination.omit_database();
    }
    let engine = survivor.engine();
    let member = settings
        .new
        .member(survivor.cluster(), &log, survivor.node())?;
    let (loss, description, json) = find_loss(&survivor, settings)?;
    until::print_description(&description, options)?;
    let command = recover_command(&settings.directory, survivor.group(), loss.from);
    let history = WithProgress::new(survivor);
    let restoring = destination.restore_deferred(history, loss.from.into(), engine, &member);
    restoring.await.map_err(Explanation::from)?;
    let others = settings.commands_of_others(command, &member, target, accepted);
    let last = loss.last_kept().0;
    let text = new_member::done_text(&member, engine, last, state, &others, options);
    let new = new_member::done_json(&member, engine, state);
    until::print_done(&text, json, new, options)
}

/// Replaces the log of the survivor's group in the directory `host`. `state` is the new directory
/// of a state on disk.
async fn replace_in_host(
    survivor: Survivor,
    host: &Path,
    database: Option<&DatabaseCopy>,
    state: Option<&Path>,
    settings: &Settings,
    options: &Options,
) -> Result<(), Failure> {
    check_other_directory(&survivor, host)?;
    let group = new_member::replaced_group(options)?;
    let destination = until::open_host(host, group).await?;
    if options.cluster.is_empty() {
        check_survivor_cluster(&survivor, destination.cluster())?;
    }
    let (loss, description, json) = find_loss(&survivor, settings)?;
    until::print_description(&description, options)?;
    let members = &settings.new.initial_members;
    let history = WithProgress::new(survivor);
    let restoring = destination.restore(history, loss.from.into(), members, database);
    let old_log = restoring.await.map_err(Explanation::from)?;
    let replaced = ReplacedGroup {
        host,
        group,
        members,
        state,
        old_log: old_log.as_deref(),
    };
    replaced.print(&loss, json, options)
}

/// Returns what `--until` loses, with its description as text and as a JSON object.
fn find_loss(
    survivor: &Survivor,
    settings: &Settings,
) -> Result<(Loss, String, Value), Explanation> {
    let loss = survivor.loss(settings.until.unwrap_or_default())?;
    let description = describe_loss(survivor, &loss, settings);
    let mut json = describe(survivor);
    json["loss"] = until::loss_json(&loss);
    Ok((loss, description, json))
}

/// Describes the survivor, and what `loss` means for acknowledged writes.
fn describe_loss(survivor: &Survivor, loss: &Loss, settings: &Settings) -> String {
    let mut text = String::new();
    // Writing to a string cannot fail.
    let _ = survivor.log().describe(&mut text);
    let (acknowledged, advice) = match survivor.log().stop_record() {
        Some(stop) if stop.position == loss.from => (
            "if every member has stopped at this position, none of it was acknowledged. If a member has got past it,\n  \
             later writes may have been acknowledged: then keep the cluster, and replace this member",
            String::new(),
        ),
        Some(stop) if stop.position < loss.from => (
            "the new cluster applies the command at which this member has stopped",
            stop_advice(survivor, settings),
        ),
        _ => (
            "acknowledged writes are lost too, and other members may hold more of them",
            String::new(),
        ),
    };
    format!("{text}{loss}\n* {acknowledged}\n{advice}")
}

/// Returns the line that names the recovery to the position at which the survivor has stopped.
fn stop_advice(survivor: &Survivor, settings: &Settings) -> String {
    let Some(stop) = survivor.log().stop_record() else {
        return String::new();
    };
    let command = recover_command(&settings.directory, survivor.group(), stop.position);
    format!("To go back to the state before the command at which it has stopped: {command}\n")
}

/// Returns the command that accepts `loss`. Scripts read the store ID from its last word.
fn complete_command(survivor: &Survivor, loss: &Loss, settings: &Settings) -> String {
    let command = recover_command(&settings.directory, survivor.group(), loss.from);
    let members = member_list(survivor.log().membership().voters());
    if survivor.group().is_some_and(|group| group != GroupId::ZERO) {
        let store = survivor.log().store();
        return format!(
            "{command} --replace-in-host HOST-DIRECTORY --initial-members {members} --accept-loss-of {store}"
        );
    }
    format!("{command} {}", acceptance_flags(survivor))
}

/// Prints the description of the survivor, and the `remedy` that bootstraps a cluster from it.
fn print_nothing_done(
    description: &str,
    remedy: &str,
    json: Value,
    options: &Options,
) -> Result<(), Failure> {
    Ok(print(&if options.json {
        format!("{}\n", options.json_in_group(json))
    } else {
        format!("{description}{}\n", nothing_done(remedy))
    })?)
}

/// Returns how `quorate-etcd` recovers its own directory, or `None` for any other directory.
fn etcd_remedy(settings: &Settings, loss: Option<&Loss>) -> Option<String> {
    is_of_etcd(settings).then(|| match loss {
        // `--force-new-cluster` would keep the commands that the operator wants to undo.
        Some(loss) => format!(
            "run `quorate-etcd restore` on it with --until {}, and a new --data-dir",
            loss.from
        ),
        None => "start quorate-etcd on it with --force-new-cluster".to_owned(),
    })
}

fn check_not_of_etcd(settings: &Settings, loss: Option<&Loss>) -> Result<(), Explanation> {
    let Some(remedy) = etcd_remedy(settings, loss) else {
        return Ok(());
    };
    let directory = settings.directory.display();
    let cause = format!("{directory} belongs to quorate-etcd, which has its own recovery");
    Err(Explanation::new(cause).with_remedy(remedy))
}

/// Refuses to replace the log that is being read, which would be lost after a failure.
fn check_other_directory(survivor: &Survivor, host: &Path) -> Result<(), Explanation> {
    let host = StoppedLog::locate(host).and_then(|host| fs::canonicalize(host).ok());
    if host != fs::canonicalize(survivor.directory()).ok() {
        return Ok(());
    }
    Err(
        Explanation::new("--replace-in-host would replace the log that is recovered")
            .with_remedy("copy the directory with `cp -a`, and recover from the copy"),
    )
}

/// The survivor's and the new member's directory of a state on disk.
type StateDirectories = (PathBuf, PathBuf);

impl Settings {
    /// Returns the lines with the commands of the other initial members. `command` names the
    /// survivor and the end.
    fn commands_of_others(
        &self,
        command: String,
        member: &NewMember,
        into: &Path,
        accepted: &str,
    ) -> String {
        let state = match (&self.state, &self.state_into) {
            (Some(from), Some(to)) => format!(
                " --state {} --state-into {}",
                path_word(from),
                path_word(to)
            ),
            _ => String::new(),
        };
        let command = command + &state + " --accept-loss-of " + &shell_word(accepted.trim());
        commands_of_others(member, &command, into, "--id")
    }

    /// Marks the directory of `--into`, if that is given.
    fn begin(&self, options: &Options) -> Result<Option<Destination>, Explanation> {
        let Some(into) = &self.new.into else {
            return Ok(None);
        };
        // Opening the survivor reports a missing log.
        let old_log = StoppedLog::locate(&self.directory).unwrap_or_else(|| self.directory.clone());
        let (log, state) = self.directories(&old_log, into, options);
        let database = state.map(|(from, to)| DatabaseCopy::new(from, to));
        let destination = Destination::begin_within(into, &log, database.as_ref())?;
        Ok(Some(destination))
    }

    /// Returns the directory of the new log, and the directories of a state on disk. `into` gets
    /// the layout of the service, or else that of the survivor, whose log is in `old_log`.
    fn directories(
        &self,
        old_log: &Path,
        into: &Path,
        options: &Options,
    ) -> (PathBuf, Option<StateDirectories>) {
        let log = match (options.service, old_log.file_name()) {
            (Some(service), _) => service.log_directory(into),
            // The survivor's log is in a subdirectory of its data directory.
            (None, Some(name)) if old_log != self.directory => into.join(name),
            _ => into.to_owned(),
        };
        let data = match options.service {
            Some(service) => service.data_directory(old_log),
            None => &self.directory,
        };
        let usual_state = data.join(STATE);
        let has_usual_state = !is_group(options) && DatabaseCopy::holds_database(&usual_state);
        let state = match (&self.state, &self.state_into) {
            (Some(from), Some(to)) => Some((from.clone(), to.clone())),
            _ if has_usual_state => Some((usual_state, into.join(STATE))),
            _ => None,
        };
        (log, state)
    }

    /// Returns the [`directories`](Self::directories), unless they lack a database that `survivor`
    /// needs.
    fn layout(
        &self,
        survivor: &Survivor,
        into: &Path,
        options: &Options,
    ) -> Result<(PathBuf, Option<StateDirectories>), Explanation> {
        let (log, state) = self.directories(survivor.directory(), into, options);
        if state.is_none() && survivor.log().needs_database() {
            let cause = format!(
                "{} holds only the log of a state on disk",
                survivor.directory().display()
            );
            let remedy = "name the directory that contains both log and state";
            let flags = match options.service {
                Some(_) => "",
                None => ", or the state directories with --state and --state-into",
            };
            return Err(Explanation::new(cause).with_remedy(format!("{remedy}{flags}")));
        }
        Ok((log, state))
    }
}

/// Explains the error of opening a survivor. A host with several groups has other remedies than a
/// single node.
fn describe_error(error: &OfflineError) -> Explanation {
    if let OfflineError::Log(StartError::Storage(StorageError::DirectoryOfHost { path })) = error {
        let cause = format!("{} belongs to a host with several groups", path.display());
        return Explanation::new(cause).with_remedy(
            "name the group with --group. For partitions, start the surviving hosts, and run \
             `quorate partitions recover --lost HOSTS`",
        );
    }
    error.explain()
}

/// Returns whether the survivor is a member of `quorate-etcd`, whose directory holds more than the
/// log.
fn is_of_etcd(settings: &Settings) -> bool {
    let directory = &settings.directory;
    directory.join(ETCD_ORIGIN).exists()
        || (directory.ends_with("log") && directory.with_file_name(ETCD_ORIGIN).exists())
}

/// Returns whether `--group` names a group other than 0.
fn is_group(options: &Options) -> bool {
    options.group.is_some_and(|group| group != 0)
}

/// Returns the survivor's identity and log position as a JSON object.
fn describe(survivor: &Survivor) -> Value {
    let log = survivor.log();
    json!({
        "cluster": survivor.cluster(),
        "node": survivor.node().to_string(),
        "engine": survivor.engine().name.0,
        "store": log.store().to_string(),
        "last_index": log.last().0,
        "committed_index": log.committed().0,
        "voters": log.membership().voters().iter().map(NodeId::to_string).collect::<Vec<_>>(),
        "is_copy": survivor.is_copy(),
        "stopped": log.stop_record().map(|stop| json!({ "position": stop.position.to_string(), "cause": stop.cause })),
    })
}

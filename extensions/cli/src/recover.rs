//! The command `recover`: bootstraps a new cluster from the data directory of a surviving member,
//! without the service.
//!
//! A *store ID* is a random number that identifies a node's log, and so its disk.

use std::path::{Path, PathBuf};

use clap::Args;
use program::{Explain, Explanation};
use quorate::internal::{acceptance_flags, check_survivor_cluster, nothing_done};
use quorate::offline::{DatabaseCopy, OfflineError, Survivor};
use quorate::{NodeId, StartError};
use serde_json::{Value, json};
use storage_file::internal::DirectoryOfHost;

use crate::console::print;
use crate::failure::Failure;
use crate::new_member::{self, NewMemberOptions};
use crate::options::Options;
use crate::text::printable_lines;

/// The subdirectory for a state on disk, in a data directory whose log is in a subdirectory too.
const STATE: &str = "state";
/// The file beside the log of a member of `quorate-etcd`.
const ETCD_ORIGIN: &str = "origin.json";
const ETCD_REMEDY: &str = "start quorate-etcd on it with --force-new-cluster";

/// The options of `recover`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(mut_arg("into", |into| into.requires("accept_loss_of")))]
pub(crate) struct Settings {
    /// The data directory of a stopped member, on this machine. It is not changed
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    #[command(flatten)]
    new: NewMemberOptions,
    /// Accept the possible loss of data, for the disk with this store ID only. Without this option,
    /// the possible loss is only shown
    #[arg(long, value_name = "STORE", requires = "into")]
    accept_loss_of: Option<String>,
    /// The survivor's directory of a state on disk, unless the log is in DIR/log and the state in
    /// DIR/state
    #[arg(long, value_name = "DIR", requires = "state_into")]
    state: Option<PathBuf>,
    /// The new member's directory of a state on disk. It must be empty or missing
    #[arg(long, value_name = "DIR", requires_all = ["state", "into"])]
    state_into: Option<PathBuf>,
}

/// Prints what the survivor holds and what may be lost. Creates the new member's directory if the
/// operator has accepted the loss.
pub(crate) async fn run(settings: &Settings, options: &Options) -> Result<(), Failure> {
    new_member::check_no_group(options)?;
    let survivor = Survivor::open(&settings.directory)
        .await
        .map_err(|error| describe_error(&error))?;
    if !options.cluster.is_empty() {
        check_survivor_cluster(&survivor, &options.cluster)?;
    }
    let mut json = describe(&survivor);
    let description = printable_lines(&survivor.to_string());
    let (Some(into), Some(accepted)) = (&settings.new.into, &settings.accept_loss_of) else {
        let remedy = if is_of_etcd(&survivor) {
            ETCD_REMEDY.to_owned()
        } else {
            acceptance_flags(&survivor)
        };
        let text = format!("{description}{}\n", nothing_done(&remedy));
        return Ok(print(&if options.json {
            format!("{json}\n")
        } else {
            text
        })?);
    };
    if is_of_etcd(&survivor) {
        let directory = survivor.directory().display();
        let cause = format!("{directory} belongs to quorate-etcd, which recovers in place");
        return Err(Explanation::new(cause).with_remedy(ETCD_REMEDY).into());
    }
    let (log, state) = settings.layout(&survivor, into)?;
    let engine = survivor.engine();
    let last = survivor.log().last().0;
    let member = settings
        .new
        .member(&log, survivor.node(), engine, survivor.log().membership())?;
    let database = state.as_ref().map(|(from, to)| DatabaseCopy::new(from, to));
    let recovered = survivor
        .unsafe_bootstrap_deferred(&member, accepted, database.as_ref())
        .await;
    recovered.map_err(Explanation::from)?;
    let state = state.as_ref().map(|(_, to)| to.as_path());
    json["new"] = new_member::done_json(&member, engine, state);
    let text = description + &new_member::done_text(&member, engine, last, state);
    print(&if options.json {
        format!("{json}\n")
    } else {
        text
    })
    .map_err(Failure::after_change)
}

/// The survivor's and the new member's directory of a state on disk.
type StateDirectories = (PathBuf, PathBuf);

impl Settings {
    /// Returns the directory of the new log, and the directories of a state on disk. `into` gets
    /// the layout of the survivor's directory.
    fn layout(
        &self,
        survivor: &Survivor,
        into: &Path,
    ) -> Result<(PathBuf, Option<StateDirectories>), Explanation> {
        let log = match survivor.directory().file_name() {
            // The survivor's log is in a subdirectory of its data directory.
            Some(name) if survivor.directory() != self.directory => into.join(name),
            _ => into.to_owned(),
        };
        let usual_state = self.directory.join(STATE);
        let has_usual_state = DatabaseCopy::holds_database(&usual_state);
        let state = match (&self.state, &self.state_into) {
            (Some(from), Some(to)) => Some((from.clone(), to.clone())),
            _ if has_usual_state => Some((usual_state, into.join(STATE))),
            _ => None,
        };
        if state.is_none() && survivor.log().needs_database() {
            let cause = format!(
                "{} holds only the log of a state on disk",
                survivor.directory().display()
            );
            return Err(Explanation::new(cause).with_remedy(
                "name the directory that contains both log and state, or the state directories with --state \
                 and --state-into",
            ));
        }
        Ok((log, state))
    }
}

/// Explains the error of opening a survivor. A host with several groups has other remedies than a
/// single node.
fn describe_error(error: &OfflineError) -> Explanation {
    if let OfflineError::Log(StartError::Storage(error)) = error
        && let Some(DirectoryOfHost { path }) = DirectoryOfHost::from_error(error)
    {
        let cause = format!(
            "{} belongs to a host with several groups, and this command recovers only a single node",
            path.display()
        );
        return Explanation::new(cause).with_remedy(
            "for partitions, start the surviving hosts, and run `quorate partitions recover --lost HOSTS`. \
             For another group, start this host, run `quorate --group NUMBER backup --local FILE`, and \
             restore that backup",
        );
    }
    error.explain()
}

/// Returns whether the survivor is a member of `quorate-etcd`, whose directory holds more than the
/// log.
fn is_of_etcd(survivor: &Survivor) -> bool {
    survivor.directory().ends_with("log")
        && survivor.directory().with_file_name(ETCD_ORIGIN).exists()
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
    })
}

//! The command `change-engine`: changes the engine of a stopped node, in its data directory.

use std::path::PathBuf;

use clap::Args;
use quorate::NodeId;
use quorate::admin::EngineKind;
use quorate::internal::{check_directory_cluster, member_list};
use quorate::offline::{EngineChange, change_member_engine};
use quorate_program::{Explain, Explanation};
use quorate_storage_file::StoppedLog;
use quorate_storage_file::internal::{LogReplacement, locate_own_log};
use serde_json::json;

use crate::console::print;
use crate::failure::Failure;

use crate::options::Options;
use crate::restore;
use crate::text::{printable, printable_path};

/// The options of `change-engine`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(crate) struct Settings {
    /// The data directory of this machine's node. Its log is replaced
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Copies of the other voters' directories, made after all nodes have stopped. They need only
    /// the log, and are not changed
    #[arg(value_name = "COPY")]
    copies: Vec<PathBuf>,
    /// The new engine: raft, multi-paxos or paxos
    #[arg(long, value_parser = restore::engine)]
    engine: EngineKind,
}

/// Changes the member's engine, and prints the next steps.
pub(crate) async fn run(settings: &Settings, options: &Options) -> Result<(), Failure> {
    if options.group.is_some_and(|group| group != 0) {
        let cause = "all groups of a host have the same engine";
        let remedy = "restore a backup on the new engine";
        return Err(Explanation::new(cause).with_remedy(remedy).into());
    }
    let log = locate_own_log(&settings.directory).map_err(|error| error.explain())?;
    // An interrupted run has checked the name, and its log cannot be opened.
    if !options.cluster.is_empty() && !LogReplacement::is_interrupted(&log) {
        let stopped = StoppedLog::open(&log).map_err(|error| error.explain())?;
        check_directory_cluster(&log, stopped.cluster(), &options.cluster)?;
    }
    let changed = change_member_engine(&log, &settings.copies, settings.engine).await;
    let change = changed.map_err(|error| Failure {
        earlier_lines: Vec::new(),
        explanation: error.explain(),
        may_have_happened: LogReplacement::is_interrupted(&log),
    })?;
    let text = if options.json {
        let ids = |ids: &[NodeId]| ids.iter().map(NodeId::to_string).collect::<Vec<_>>();
        let json = json!({
            "cluster": change.cluster,
            "node": change.node.to_string(),
            "engine": settings.engine.name.0,
            "last_index": change.last.0,
            "voters": ids(change.members.voters()),
            "learners": ids(change.members.learners()),
            "fingerprint": format!("{:032x}", change.fingerprint),
            "old_log_directory": change.old_log.display().to_string(),
        });
        format!("{json}\n")
    } else {
        done_text(&change, settings.engine) + "\n"
    };
    print(&text).map_err(Failure::after_change)
}

fn done_text(change: &EngineChange, engine: EngineKind) -> String {
    let EngineChange {
        cluster,
        node,
        last,
        fingerprint,
        ..
    } = change;
    let cluster = printable(cluster);
    let engine = engine.name;
    let members: Vec<_> = change.members.members().collect();
    format!(
        "Done: node {node} of cluster {cluster} has the engine {engine}, and every entry up to {last}.\n\
         Next steps:\n\
         1. Run this command on each member ({}). Each must print the fingerprint {fingerprint:032x}.\n\
         2. Configure the engine {engine}, also for future members, and start the members. The cluster serves once all voters have started.\n\
         3. Then delete the copies, and the old log in {}.",
        member_list(&members),
        printable_path(&change.old_log)
    )
}

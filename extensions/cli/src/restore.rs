//! The options of `restore`, and `restore --into`: creates the data directory of a new cluster's
//! member from a backup, without the service.

use std::path::{Path, PathBuf};

use clap::Args;
use program::Explanation;
use quorate::NodeId;
use quorate::admin::EngineKind;
use quorate::backup::OpenBackup;
use quorate::internal::NamedBackup;
use quorate::offline::{self, ENGINES};

use crate::backup;
use crate::console::print;
use crate::failure::Failure;
use crate::new_member::{self, NewMemberOptions};
use crate::options::Options;

/// The options of `restore`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(crate) struct Settings {
    /// The file with the backup, or - for standard input
    pub(crate) file: PathBuf,
    #[command(flatten)]
    pub(crate) new: NewMemberOptions,
    /// The engine that the service runs: raft, multi-paxos or paxos. By default the engine of the
    /// backup
    #[arg(long, value_parser = engine, requires = "into")]
    engine: Option<EngineKind>,
}

fn engine(name: &str) -> Result<EngineKind, String> {
    offline::engine_named(name.trim()).ok_or_else(|| format!("the engines are {}", engine_names()))
}

fn engine_names() -> String {
    ENGINES
        .iter()
        .map(|engine| engine.name.0)
        .collect::<Vec<_>>()
        .join(", ")
}

/// Creates the log of the new member in the directory `into`.
pub(crate) async fn into_directory(
    settings: &Settings,
    into: &Path,
    options: &Options,
) -> Result<(), Failure> {
    new_member::check_no_group(options)?;
    let file = &settings.file;
    let opened = OpenBackup::open(backup::open(file).await?).await;
    let source = NamedBackup::new(backup::name_of(file), opened)?;
    if !options.cluster.is_empty() {
        source.check_cluster(&options.cluster)?;
    }
    let described = source.info();
    let engine = settings
        .engine
        .or_else(|| offline::engine_named(&described.engine))
        .ok_or_else(|| {
            Explanation::new(format!("the backup names the engine {}", described.engine))
                .with_remedy(format!("choose one of {} with --engine", engine_names()))
        })?;
    let member = settings
        .new
        .member(into, NodeId(1), engine, &described.membership)?;
    let info = source.restore_unchecked(engine, &member).await?;
    let text = if options.json {
        let mut json = backup::json(&info, file);
        json["new"] = new_member::done_json(&member, engine, None);
        format!("{json}\n")
    } else {
        backup::text(&info, file) + &new_member::done_text(&member, engine, info.index.0, None)
    };
    print(&text).map_err(Failure::after_change)
}

//! The options of `restore`, and `restore --into`: creates the data directory of a new cluster's
//! member from a backup, without the service.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate::NodeId;
use quorate::admin::EngineKind;
use quorate::backup::{BackupInfo, OpenBackup};
use quorate::internal::NamedBackup;
use quorate::offline::{self, BackupHistory, ENGINES, History, Loss, Until};
use quorate_program::Explanation;
use serde_json::json;

use crate::backup;
use crate::console::{confirm, print};
use crate::failure::Failure;
use crate::new_member::{self, NewMemberOptions};
use crate::options::Options;
use crate::until::{self, PastState, WithProgress};

/// The help of `--into`. Unlike the program of a service, `quorate` does not know the layout of a
/// data directory.
const INTO_HELP: &str = "The directory to create for the log of a new cluster's node, on this \
    machine. It must be empty or missing. That is the data directory, or DATA/log for a service \
    with a state on disk. Needs --new-cluster";

/// The options of `restore`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(mut_arg("into", |into| into.help(INTO_HELP)))]
pub(crate) struct Settings {
    /// The file with the backup, - for standard input, or the directory of an archive
    pub(crate) file: PathBuf,
    #[command(flatten)]
    pub(crate) new: NewMemberOptions,
    #[arg(long, value_parser = engine, requires = "into", help = engine_help())]
    engine: Option<EngineKind>,
    #[arg(long, value_name = "POSITION|TIME", requires = "destination", help = until::HELP)]
    pub(crate) until: Option<Until>,
}

pub(crate) fn engine(name: &str) -> Result<EngineKind, String> {
    offline::engine_named(name.trim()).ok_or_else(|| format!("the engines are {}", engine_names()))
}

fn engine_help() -> String {
    let names = engine_names();
    format!("The engine that the service runs ({names}). By default the engine of the backup")
}

fn engine_names() -> String {
    ENGINES
        .iter()
        .map(|engine| engine.name.0)
        .collect::<Vec<_>>()
        .join(", ")
}

impl Settings {
    /// Returns the engine of `--engine`, or else the engine that the source has `named`.
    fn engine_or(&self, named: &str) -> Result<EngineKind, Explanation> {
        let engine = self.engine.or_else(|| offline::engine_named(named));
        engine.ok_or_else(|| {
            Explanation::new(format!("the backup names the engine {named}"))
                .with_remedy(format!("choose one of {} with --engine", engine_names()))
        })
    }
}

/// Replaces the log of a group in a stopped host with the state of a backup.
pub(crate) async fn into_host(settings: &Settings, options: &Options) -> Result<(), Failure> {
    if backup::is_stream(&settings.file) {
        let cause = "--replace-in-host cannot read standard input";
        return Err(Explanation::new(cause)
            .with_remedy("save the backup in a file")
            .into());
    }
    // The old log is deleted before the state is copied, so the whole backup is verified first.
    let file = backup::open(&settings.file).await?;
    BackupInfo::read(file).await.map_err(Explanation::from)?;
    let history = BackupHistory::open(&settings.file).map_err(Explanation::from)?;
    from_history(history, |_| Vec::new(), settings, options).await
}

/// Prints what `--until` leaves out of `history`, and restores the rest with `--into` or
/// `--replace-in-host`. `warn` returns the warnings about the source.
pub(crate) async fn from_history(
    mut history: impl History + 'static,
    warn: impl FnOnce(&Loss) -> Vec<String>,
    settings: &Settings,
    options: &Options,
) -> Result<(), Failure> {
    let info = history.info().clone();
    if !options.cluster.is_empty() && options.cluster != info.cluster.as_str() {
        let file = settings.file.display();
        let cause = format!(
            "{file} is of cluster {}, not of {}",
            info.cluster, options.cluster
        );
        return Err(Explanation::new(cause)
            .with_remedy("name another source, or correct --cluster")
            .into());
    }
    let until = settings.until.unwrap_or_default();
    let loss = Loss::of(&mut WithProgress::new(&mut history), until).map_err(Explanation::from)?;
    let warnings = warn(&loss);
    let mut description = loss.to_string();
    for warning in &warnings {
        description.extend(["\nWarning: ", warning]);
    }
    let past = PastState {
        history,
        description,
        json: json!({
            "file": settings.file.display().to_string(),
            "cluster": info.cluster.as_str(),
            "engine": info.engine,
            "index": loss.last_kept().0,
            "loss": until::loss_json(&loss),
            "warnings": warnings,
        }),
        loss,
        database: None,
        state: None,
        options,
    };
    match (&settings.new.replace_in_host, &settings.new.into) {
        (Some(host), _) => {
            // `recover` has `--accept-loss-of` for the same purpose.
            let warning = options.group.map(|group| {
                format!(
                    "This deletes the log of group {group} in {}, and replaces it with {} of cluster {}. Check that the source is of that group.",
                    host.display(),
                    settings.file.display(),
                    info.cluster
                )
            });
            confirm(warning.as_deref(), options)?;
            past.into_host(host, &settings.new).await
        }
        (None, Some(into)) => {
            let engine = settings.engine_or(&info.engine)?;
            let log = options.log_directory(into);
            let member = settings
                .new
                .member(info.cluster.as_str(), &log, NodeId(1))?;
            past.into_cluster(&member, engine).await
        }
        (None, None) => Err("name the new directory with --into".to_owned().into()),
    }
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
    if let Some(service) = &options.signature {
        source.check_service(service)?;
    }
    let described = source.info();
    described
        .check_until(settings.until.unwrap_or_default())
        .map_err(Explanation::from)?;
    let engine = settings.engine_or(&described.engine)?;
    let log = options.log_directory(into);
    let member = settings
        .new
        .member(described.cluster.as_str(), &log, NodeId(1))?;
    let info = source.restore_unchecked(engine, &member).await?;
    let text = if options.json {
        let mut json = backup::json(&info, file);
        json["new"] = new_member::done_json(&member, engine, None);
        format!("{json}\n")
    } else {
        backup::text(&info, file)
            + &new_member::done_text(&member, engine, info.index.0, None, options)
    };
    print(&text).map_err(Failure::after_change)
}

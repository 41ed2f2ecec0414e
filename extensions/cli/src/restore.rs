//! The options of `restore`, and its work on directories: it creates the log of a new cluster's
//! member or of a host's group from a backup or an archive, without the service.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate::NodeId;
use quorate::admin::EngineKind;
use quorate::backup::{BackupInfo, OpenBackup};
use quorate::host::GroupId;
use quorate::internal::{Destination, RestoreSource, commands_of_others, path_word, program_name};
use quorate::offline::{self, ENGINES, Loss, Until};
use quorate_program::Explanation;
use serde_json::{Value, json};

use crate::backup;
use crate::console::confirm;
use crate::failure::Failure;
use crate::new_member::{self, NewMemberOptions};
use crate::options::Options;
use crate::until::{self, ReplacedGroup, WithProgress};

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
    /// The group that the source is of. Needed only if that differs from --group, or if the source
    /// is a backup of a release before 0.1.4
    #[arg(long, value_name = "GROUP", requires = "replace_in_host")]
    source_group: Option<u32>,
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
    /// Returns whether the command works without nodes that wait for a backup.
    pub(crate) fn is_offline(&self) -> bool {
        self.new.into.is_some() || self.new.replace_in_host.is_some() || self.file.is_dir()
    }

    /// Returns the engine of `--engine`, or else the engine that the source has `named`.
    fn engine_or(&self, named: &str) -> Result<EngineKind, Explanation> {
        let engine = self.engine.or_else(|| offline::engine_named(named));
        engine.ok_or_else(|| {
            Explanation::new(format!("the backup names the engine {named}"))
                .with_remedy(format!("choose one of {} with --engine", engine_names()))
        })
    }

    /// Opens the backup or the archive, and checks it against `--cluster`.
    async fn open_source(&self, options: &Options) -> Result<RestoreSource, Explanation> {
        let source = if self.file.is_dir() {
            RestoreSource::archive(&self.file)?.wrap(WithProgress::new)
        } else {
            let opened = OpenBackup::open(backup::open(&self.file).await?).await;
            RestoreSource::backup(backup::name_of(&self.file), opened)?
        };
        if !options.cluster.is_empty() {
            source.check_cluster(&options.cluster)?;
        }
        Ok(source)
    }

    /// Prints what `--until` leaves out of `source`. Also returns that as a JSON object.
    async fn show_loss(
        &self,
        source: &mut RestoreSource,
        options: &Options,
    ) -> Result<(Loss, Value), Failure> {
        // The first use of an archive's base verifies it, which takes long.
        let checking = async { source.loss(self.until, options.signature.as_ref()) };
        let loss = backup::with_spinner("the source is verified", checking).await?;
        until::print_description(&loss.to_string(), options)?;
        let info = source.info();
        let json = json!({
            "file": self.file.display().to_string(),
            "cluster": info.cluster.as_str(),
            "engine": info.engine,
            "index": loss.last_kept().0,
            "loss": until::loss_json(&loss),
            "warnings": loss.warnings,
        });
        Ok((loss, json))
    }
}

/// Executes `restore` with a destination on this machine, or with an archive.
pub(crate) async fn run(settings: &Settings, options: &Options) -> Result<(), Failure> {
    match (&settings.new.replace_in_host, &settings.new.into) {
        (Some(host), _) => into_host(settings, host, options).await,
        (None, Some(into)) => into_directory(settings, into, options).await,
        (None, None) => {
            settings.open_source(options).await?;
            Err("name the new directory with --into".to_owned().into())
        }
    }
}

/// Replaces the log of `--group` in the directory `host`.
async fn into_host(settings: &Settings, host: &Path, options: &Options) -> Result<(), Failure> {
    let file = &settings.file;
    if backup::is_stream(file) {
        let cause = "--replace-in-host cannot read standard input";
        return Err(Explanation::new(cause)
            .with_remedy("save the backup in a file")
            .into());
    }
    let group = new_member::replaced_group(options)?;
    let destination = until::open_host(host, group).await?;
    if !file.is_dir() {
        // The old log is replaced before the state is copied, so the whole backup is verified first.
        let verified = BackupInfo::read(backup::open(file).await?).await;
        verified.map_err(Explanation::from)?;
    }
    let mut source = settings.open_source(options).await?;
    if options.cluster.is_empty() {
        source.check_cluster(destination.cluster())?;
    }
    source.check_group(settings.source_group.map_or(group, GroupId))?;
    if source.info().group.is_none() && settings.source_group.is_none() {
        let cause = format!("{} does not name its group", file.display());
        return Err(Explanation::new(cause)
            .with_remedy("find out which group it is of, and name that with --source-group")
            .into());
    }
    let (loss, json) = settings.show_loss(&mut source, options).await?;
    // `recover` has `--accept-loss-of` for the same purpose.
    let warning = format!(
        "This replaces the log of group {group} in {} with {}.",
        host.display(),
        file.display()
    );
    confirm(Some(&warning), options)?;
    let members = &settings.new.initial_members;
    let restoring = source.restore_group(loss.from.into(), destination, members);
    let old_log = restoring.await?;
    let replaced = ReplacedGroup {
        host,
        group,
        members,
        state: None,
        old_log: old_log.as_deref(),
    };
    replaced.print(&loss, json, options)
}

/// Creates the log of the new member in the directory `into`.
async fn into_directory(
    settings: &Settings,
    into: &Path,
    options: &Options,
) -> Result<(), Failure> {
    let file = &settings.file;
    if !file.is_dir() {
        new_member::check_no_group(options)?;
    }
    let log = options.log_directory(into);
    let destination = Destination::begin_within(into, &log, None).map_err(Explanation::from)?;
    let mut source = settings.open_source(options).await?;
    let info = source.info();
    let engine = settings.engine_or(&info.engine)?;
    let member = settings
        .new
        .member(info.cluster.as_str(), &log, NodeId(1))?;
    let (loss, mut json) = settings.show_loss(&mut source, options).await?;
    let restoring = source.restore_deferred(loss.from.into(), destination, engine, &member);
    let mut text = String::new();
    if let Some(info) = restoring.await? {
        text = backup::text(&info, file);
        if let (Value::Object(json), Value::Object(fields)) = (&mut json, backup::json(&info, file))
        {
            json.extend(fields);
        }
    }
    let command = format!(
        "{} restore {} --until {} --engine {}",
        program_name(),
        path_word(file),
        loss.from,
        engine.name
    );
    let others = commands_of_others(&member, &command, into, "--id");
    text += &new_member::done_text(&member, engine, loss.last_kept().0, None, &others, options);
    let new = new_member::done_json(&member, engine, None);
    until::print_done(&text, json, new, options)
}

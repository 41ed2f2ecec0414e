//! The command `partitions`: shows and changes the partitions of a cluster.

mod backup;
mod change;
mod cluster;
mod key;
mod readiness;
mod recover;
mod settings;
mod show;

use std::process::ExitCode;

use quorate_partitions::Error;
use quorate_program::{Explain, Explanation};

use self::cluster::Cluster;
pub use self::key::parse as parse_key;
pub(crate) use self::readiness::Readiness;
pub(crate) use self::settings::Settings;
use self::settings::{Action, Filter};
use crate::failure::Failure;
use crate::options::Options;

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self {
            earlier_lines: Vec::new(),
            explanation: error.explain(),
            may_have_happened: error.may_have_happened(),
        }
    }
}

/// Executes the command.
pub(crate) async fn run(settings: &Settings, options: &Options) -> Result<ExitCode, Failure> {
    if options.group.is_some_and(|group| group != 0) {
        return Err(Explanation::new("`partitions` addresses all groups")
            .with_remedy("leave out --group")
            .into());
    }
    let action = match &settings.action {
        None => return show::run(&Cluster::new(options)?, &settings.filter, settings.hex).await,
        Some(_) if settings.filter != Filter::default() => {
            let cause = "the options that select partitions apply only without a subcommand";
            return Err(Explanation::new(cause).with_remedy("leave them out").into());
        }
        Some(Action::Backup {
            file, check: true, ..
        }) => {
            backup::check(file, options).await?;
            return Ok(ExitCode::SUCCESS);
        }
        Some(action) => action,
    };
    execute(Cluster::new(options)?, action, settings).await?;
    Ok(ExitCode::SUCCESS)
}

/// Executes a subcommand that connects to the hosts.
async fn execute(
    cluster: Cluster<'_>,
    action: &Action,
    settings: &Settings,
) -> Result<(), Failure> {
    match action {
        Action::Split { key } => change::split(&cluster, key::parse(key, settings.hex)?).await,
        Action::Move { group, from, to } => {
            change::move_replica(&cluster, *group, *from, *to).await
        }
        Action::Transfer { group, host } => change::transfer(&cluster, *group, *host).await,
        Action::AddHost { id, address } => change::add_host(&cluster, *id, address).await,
        Action::Drain { id } => change::drain(&cluster, *id).await,
        Action::RemoveHost { id } => change::remove_host(&cluster, *id).await,
        Action::ReplaceHost { old, new, address } => {
            change::replace_host(&cluster, *old, *new, address).await
        }
        Action::Copies { count } => change::copies(&cluster, *count).await,
        Action::Plan { run } => change::plan(&cluster, *run).await,
        Action::Wait { timeout } => change::wait(&cluster, *timeout).await,
        Action::Backup {
            file, overwrite, ..
        } => backup::write(&cluster, file, *overwrite).await,
        Action::Restore { file, abort } => backup::restore(&cluster, file, *abort).await,
        Action::Locks { resolve: false } => recover::list_locks(&cluster).await,
        Action::Locks { resolve: true } => recover::resolve_locks(&cluster).await,
        Action::Recover { lost } => recover::rebuild(&cluster, lost).await,
    }
}

//! The command `partitions`: shows and changes the partitions of a cluster.

mod backup;
mod change;
mod key;
mod recover;
mod settings;
mod show;

use program::{Explain, Explanation};
use quorate::client::ClientCredentials;
use quorate_partitions::{Error, PartitionsAdmin, RemotePartitions};
use quorate_transactions::{Table, Tablet};
use serde_json::json;

pub(crate) use self::settings::Settings;
use self::settings::{Action, Filter};
use crate::failure::Failure;
use crate::options::Options;
use crate::print;

/// The client ports of a cluster with partitions.
struct Cluster<'a> {
    admin: PartitionsAdmin,
    endpoints: Vec<&'a str>,
    credentials: ClientCredentials,
    options: &'a Options,
}

impl<'a> Cluster<'a> {
    fn new(options: &'a Options) -> Result<Self, Explanation> {
        let (credentials, endpoints) = (options.credentials.read()?, options.endpoints()?);
        let admin = PartitionsAdmin::remote(&options.cluster, endpoints.iter().copied(), credentials.clone());
        Ok(Self { admin, endpoints, credentials, options })
    }

    /// Opens the cluster's table, or returns `None` for plain partitions.
    async fn table(&self) -> Result<Option<Table>, Failure> {
        if !self.admin.is_table().await? {
            return Ok(None);
        }
        let builder =
            RemotePartitions::<Tablet>::builder(&self.options.cluster, self.endpoints.iter().copied());
        let partitions = builder.credentials(self.credentials.clone()).connect().await?;
        Ok(Some(Table::remote(partitions).map_err(|error| error.to_string())?))
    }

    /// Prints the result of a change.
    fn print_done(&self, done: &str) -> Result<(), Failure> {
        let line = if self.options.json { json!({ "done": done }).to_string() } else { done.to_owned() };
        print(&format!("{line}\n")).map_err(Failure::after_change)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self { explanation: error.explain(), may_have_happened: error.may_have_happened() }
    }
}

/// Executes the command.
pub(crate) async fn run(settings: &Settings, options: &Options) -> Result<(), Failure> {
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
        Some(Action::Backup { file, check: true, .. }) => return backup::check(file, options).await,
        Some(action) => action,
    };
    let cluster = Cluster::new(options)?;
    match action {
        Action::Split { key } => change::split(&cluster, key::parse(key, settings.hex)?).await,
        Action::Move { group, from, to } => change::move_replica(&cluster, *group, *from, *to).await,
        Action::Transfer { group, host } => change::transfer(&cluster, *group, *host).await,
        Action::AddHost { id, address } => change::add_host(&cluster, *id, address).await,
        Action::Drain { id } => change::drain(&cluster, *id).await,
        Action::RemoveHost { id } => change::remove_host(&cluster, *id).await,
        Action::ReplaceHost { old, new, address } => {
            change::replace_host(&cluster, *old, *new, address).await
        }
        Action::Plan { run } => change::plan(&cluster, *run).await,
        Action::Wait { timeout } => change::wait(&cluster, *timeout).await,
        Action::Backup { file, overwrite, .. } => backup::write(&cluster, file, *overwrite).await,
        Action::Restore { file, abort } => backup::restore(&cluster, file, *abort).await,
        Action::Locks { resolve: false } => recover::list_locks(&cluster).await,
        Action::Locks { resolve: true } => recover::resolve_locks(&cluster).await,
        Action::Recover { lost } => recover::rebuild(&cluster, lost).await,
    }
}

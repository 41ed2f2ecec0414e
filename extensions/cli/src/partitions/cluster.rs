//! [`Cluster`]: the clients with which the subcommands of `partitions` reach the hosts.

use quorate::client::ClientCredentials;
use quorate_partitions::{PartitionsAdmin, RemotePartitions};
use quorate_program::Explanation;
use quorate_transactions::{Table, Tablet};
use serde_json::json;

use crate::console::print;
use crate::failure::Failure;
use crate::options::Options;

/// The client ports of a cluster with partitions.
pub(super) struct Cluster<'a> {
    pub(super) admin: PartitionsAdmin,
    pub(super) endpoints: Vec<&'a str>,
    pub(super) credentials: ClientCredentials,
    pub(super) options: &'a Options,
}

impl<'a> Cluster<'a> {
    /// Creates the clients for the endpoints that `options` name.
    pub(super) fn new(options: &'a Options) -> Result<Self, Explanation> {
        let credentials = options.credentials.read()?;
        let endpoints = options.endpoints()?;
        let admin = PartitionsAdmin::remote(
            &options.cluster,
            endpoints.iter().copied(),
            credentials.clone(),
        );
        Ok(Self {
            admin,
            endpoints,
            credentials,
            options,
        })
    }

    /// Opens the cluster's table, or returns `None` for plain partitions.
    pub(super) async fn table(&self) -> Result<Option<Table>, Failure> {
        if !self.admin.is_table().await? {
            return Ok(None);
        }
        let builder = RemotePartitions::<Tablet>::builder(
            &self.options.cluster,
            self.endpoints.iter().copied(),
        );
        let partitions = builder
            .credentials(self.credentials.clone())
            .connect()
            .await?;
        Ok(Some(
            Table::remote(partitions).map_err(|error| error.to_string())?,
        ))
    }

    /// Prints the result of a change.
    pub(super) fn print_done(&self, done: &str) -> Result<(), Failure> {
        let line = if self.options.json {
            json!({ "done": done }).to_string()
        } else {
            done.to_owned()
        };
        print(&format!("{line}\n")).map_err(Failure::after_change)
    }
}

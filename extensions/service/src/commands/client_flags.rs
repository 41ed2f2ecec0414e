//! [`ClientFlags`]: the flags with which a subcommand reaches a running cluster.

use clap::{ArgMatches, Args, Command, FromArgMatches};
use quorate::config::ClientConfig;
use quorate::{Client, Queryable};
use quorate_cli::internal::{Options, with_shared_flags};
#[cfg(feature = "partitions")]
use quorate_partitions::{Partition, RemoteConfig, RemotePartitions};
#[cfg(feature = "partitions")]
use quorate_program::Explain;
use quorate_program::Explanation;

/// The flags and the environment variables that the built-in commands have for the endpoints and
/// the credentials. Flatten them into the flags of your own
/// [subcommand](crate::Service::subcommand).
#[derive(Debug)]
pub struct ClientFlags(Options);

impl ClientFlags {
    /// Reads the credentials, and returns a client that follows the members.
    pub fn connect<S: Queryable>(&self, config: ClientConfig) -> Result<Client<S>, Explanation> {
        let Self(options) = self;
        let credentials = options.read_credentials()?;
        Ok(Client::connect(
            options.cluster(),
            options.endpoints()?,
            credentials,
            config,
        ))
    }

    /// Reads the credentials, and connects to the hosts of partitions. For a table, pass the result
    /// to `Table::remote`.
    #[cfg(feature = "partitions")]
    pub async fn connect_to_partitions<S: Partition>(
        &self,
        config: RemoteConfig,
    ) -> Result<RemotePartitions<S>, Explanation> {
        let Self(options) = self;
        let builder = RemotePartitions::builder(options.cluster(), options.endpoints()?)
            .credentials(options.read_credentials()?)
            .config(config);
        builder.connect().await.map_err(|error| error.explain())
    }
}

impl FromArgMatches for ClientFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Options::from_arg_matches(matches).map(Self)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.update_from_arg_matches(matches)
    }
}

impl Args for ClientFlags {
    fn augment_args(command: Command) -> Command {
        with_shared_flags(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        with_shared_flags(command)
    }
}

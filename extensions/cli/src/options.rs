//! [`Options`]: the options that all commands share.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate::NodeId;
use quorate::admin::AdminClient;
use quorate::client::ClientCredentials;
use quorate::internal::{ServiceSignature, program_name};
use quorate_program::{address, name};
use serde_json::Value;

use crate::credentials::Credentials;

/// The options that apply to every command: the cluster, the credentials and the form of the
/// output.
#[derive(Args, Debug)]
pub struct Options {
    /// The client ports of some nodes, separated by commas. A single reachable node is enough
    #[arg(
        short,
        long = "endpoint",
        value_parser = |text: &str| Ok::<_, String>(address::connect_or_verbatim(text)),
        value_name = "HOST:PORT",
        env = "QUORATE_ENDPOINTS",
        value_delimiter = ',',
        default_value = "127.0.0.1:6400",
        global = true
    )]
    pub(crate) endpoints: Vec<String>,
    /// The cluster's name, which the nodes' cluster name must then match
    #[arg(
        long,
        value_name = "NAME",
        env = "QUORATE_CLUSTER",
        value_parser = |text: &str| Ok::<_, String>(name::parse(text)),
        default_value = "",
        hide_default_value = true,
        global = true
    )]
    pub(crate) cluster: String,
    /// The group to address, if the hosts run several groups; 0 by default
    #[arg(short, long, value_name = "NUMBER", env = "QUORATE_GROUP", value_parser = clap::value_parser!(u32).range(..i64::from(u32::MAX)), global = true)]
    pub(crate) group: Option<u32>,
    #[command(flatten)]
    pub(crate) credentials: Credentials,
    /// Print JSON, also for errors
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Do not ask for confirmation of a change that may lose data, or after which the next failure
    /// would stop the cluster
    #[arg(short, long, global = true)]
    pub(crate) yes: bool,
    /// The service that offers the command, or `None` in the program `quorate`.
    #[arg(skip)]
    pub(crate) service: Option<ServiceKind>,
    /// The signature of that service, whose `restore` refuses the backups of other services.
    #[arg(skip)]
    pub(crate) signature: Option<ServiceSignature>,
    /// The further flags that the `serve` of that service requires, each after a space.
    #[arg(skip)]
    pub(crate) serve_flags: String,
}

/// The layout of the data directory of a service that is built on `quorate-service`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ServiceKind {
    /// The data directory holds the log.
    InMemory,
    /// The data directory has the subdirectories `log` and `state`.
    OnDisk,
}

/// The subdirectory for the log of a state on disk.
const LOG: &str = "log";

impl ServiceKind {
    /// Returns the directory of the log in the data directory `data`.
    pub(crate) fn log_directory(self, data: &Path) -> PathBuf {
        match self {
            Self::InMemory => data.to_owned(),
            Self::OnDisk => data.join(LOG),
        }
    }

    /// Returns the data directory that has its log in `log`.
    pub(crate) fn data_directory(self, log: &Path) -> &Path {
        match log.parent() {
            Some(data) if self == Self::OnDisk && log.ends_with(LOG) => data,
            _ => log,
        }
    }
}

impl Options {
    /// Returns whether `--json` was given.
    pub const fn is_json(&self) -> bool {
        self.json
    }

    /// Returns the value of `--cluster`, which is empty for any cluster.
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// Loads the secret and the certificates from their files.
    pub fn read_credentials(&self) -> Result<ClientCredentials, quorate_program::Explanation> {
        self.credentials.read()
    }

    /// Returns the directory of the log of a new member with the data directory `data`.
    pub(crate) fn log_directory(&self, data: &Path) -> PathBuf {
        let service = self.service.unwrap_or(ServiceKind::InMemory);
        service.log_directory(data)
    }

    /// Returns the endpoints. Fails if there is no endpoint.
    pub fn endpoints(&self) -> Result<Vec<&str>, quorate_program::Explanation> {
        let endpoints = self
            .endpoints
            .iter()
            .map(|endpoint| endpoint.trim())
            .filter(|endpoint| !endpoint.is_empty());
        let endpoints: Vec<&str> = endpoints.collect();
        if endpoints.is_empty() {
            return Err(quorate_program::Explanation::new("no node is given")
                .with_remedy("name some with --endpoint HOST:PORT"));
        }
        Ok(endpoints)
    }

    /// Returns a client for the selected group on `endpoints`.
    pub fn admin(&self, endpoints: &[&str], credentials: &ClientCredentials) -> AdminClient {
        AdminClient::with_credentials(
            self.cluster.clone(),
            endpoints.iter().copied(),
            credentials.clone(),
        )
        .in_group(self.group.unwrap_or(0))
    }

    /// Returns the start of a command line that addresses the same group.
    pub(crate) fn program(&self) -> String {
        match self.group {
            Some(group) => format!("{} --group {group}", program_name()),
            None => program_name().to_owned(),
        }
    }

    /// Prefixes `text` with the group, if `--group` was given.
    pub(crate) fn text_in_group(&self, text: &str) -> String {
        match self.group {
            Some(group) => format!("Group {group}: {text}"),
            None => text.to_owned(),
        }
    }

    /// Adds the field `group` to a JSON object, if `--group` was given.
    pub(crate) fn json_in_group(&self, mut object: Value) -> Value {
        if let (Some(fields), Some(group)) = (object.as_object_mut(), self.group) {
            fields.insert("group".to_owned(), group.into());
        }
        object
    }
}

/// Parses the ID of a node.
pub(crate) fn node_id(text: &str) -> Result<NodeId, &'static str> {
    quorate_program::node_id(text).map(NodeId)
}

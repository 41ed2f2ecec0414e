//! [`Options`]: the options that all commands share.
//!
//! A *group* is one of several logs in a process, which is called a *host*.

use clap::Args;
use program::{address, name};
use quorate::NodeId;
use quorate::admin::AdminClient;
use quorate::client::ClientCredentials;
use quorate::internal::program_name;
use serde_json::Value;

use crate::credentials::Credentials;

/// The options that apply to every command: the cluster, the credentials and the form of the
/// output.
#[derive(Args, Debug)]
pub(crate) struct Options {
    /// The client ports of some nodes, separated by commas. A single reachable node is enough
    #[arg(
        short,
        long = "endpoint",
        alias = "endpoints",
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
}

impl Options {
    /// Returns the endpoints. Fails if there is no endpoint.
    pub(crate) fn endpoints(&self) -> Result<Vec<&str>, program::Explanation> {
        let endpoints = self
            .endpoints
            .iter()
            .map(|endpoint| endpoint.trim())
            .filter(|endpoint| !endpoint.is_empty());
        let endpoints: Vec<&str> = endpoints.collect();
        if endpoints.is_empty() {
            return Err(program::Explanation::new("no node is given")
                .with_remedy("name some with --endpoint HOST:PORT"));
        }
        Ok(endpoints)
    }

    /// Returns a client for the selected group on `endpoints`.
    pub(crate) fn admin(&self, endpoints: &[&str], credentials: &ClientCredentials) -> AdminClient {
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

/// Parses the ID of a node, which is at least 1.
pub(crate) fn node_id(text: &str) -> Result<NodeId, String> {
    match text.trim().parse() {
        Ok(0) | Err(_) => Err("a node's ID is a number from 1 on".to_owned()),
        Ok(id) => Ok(NodeId(id)),
    }
}

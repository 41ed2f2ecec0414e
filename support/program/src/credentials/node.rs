//! [`Node`]: a node of `--node`, with the names for its certificate.

use std::net::IpAddr;

use quorate_consensus_api::Address;

use super::{Program, file_name};
use crate::{Explanation, address, list};

/// A node that gets a certificate.
pub(super) struct Node {
    /// The ID, or another name.
    pub(super) name: String,
    /// The name by which other members identify the node, unless they verify its host.
    pub(super) member_name: Option<String>,
    /// The host names and IP addresses at which the node is dialled.
    pub(super) hosts: Vec<String>,
}

/// Parses the values of `--node`, which may be those of `--peer`. A host alone belongs to the
/// previous node.
pub(super) fn parse_all(
    values: &[String],
    program: Program,
    cluster: Option<&str>,
) -> Result<Vec<Node>, Explanation> {
    let mut nodes: Vec<Node> = Vec::new();
    for value in values {
        let items = list::split(value);
        if items.is_empty() {
            return Err(invalid("--node is empty"));
        }
        for (position, item) in items.iter().enumerate() {
            if let Some((name, host)) = item.split_once('=') {
                let mut node = Node::new(name, program, cluster)?;
                node.hosts.push(parse_host(host)?);
                nodes.push(node);
            } else if item.parse::<u64>().is_ok() {
                nodes.push(Node::new(item, program, cluster)?);
            } else {
                let previous = nodes.last_mut().filter(|_| position > 0);
                let node =
                    previous.ok_or_else(|| invalid(format!("{item:?} has no ID or no host")))?;
                node.hosts.push(parse_host(item)?);
            }
        }
    }
    let is_nameless = |node: &&Node| node.member_name.is_none() && node.hosts.is_empty();
    match nodes.iter().find(is_nameless) {
        Some(node) => Err(invalid(format!("node {} has no host", node.name))),
        None => Ok(nodes),
    }
}

impl Node {
    fn new(name: &str, program: Program, cluster: Option<&str>) -> Result<Self, Explanation> {
        let id = name
            .parse::<u64>()
            .ok()
            .filter(|_| program != Program::Etcd);
        let Some(id) = id else {
            return Ok(Self {
                name: file_name(name)?,
                member_name: None,
                hosts: Vec::new(),
            });
        };
        let cluster = cluster.ok_or_else(|| {
            Explanation::new("the certificate of a node names its cluster")
                .with_remedy("add --cluster NAME")
        })?;
        Ok(Self {
            name: id.to_string(),
            member_name: Some(format!("node-{id}.{cluster}.quorate")),
            hosts: Vec::new(),
        })
    }
}

/// Returns the host of an address with or without a port and a scheme.
fn parse_host(text: &str) -> Result<String, Explanation> {
    let text = text.split_once("://").map_or(text, |(_, rest)| rest);
    let bare = text.trim_start_matches('[').trim_end_matches(']');
    let with_port = match bare.parse::<IpAddr>() {
        Ok(IpAddr::V6(address)) => format!("[{address}]:1"),
        _ if text.contains(':') => text.to_owned(),
        _ => format!("{}:1", text.trim_end_matches('/')),
    };
    let address = address::advertised(&with_port)
        .and_then(|it| it.parse::<Address>().map_err(|error| error.to_string()));
    let address =
        address.map_err(|_| invalid(format!("{text:?} is no host that others can dial")))?;
    let host = address.host().trim_end_matches('.').to_ascii_lowercase();
    match host.parse::<IpAddr>() {
        Ok(address) if address.is_unspecified() => {
            Err(invalid(format!("{text:?} is only an address to listen on")))
        }
        Ok(address) => Ok(address.to_string()),
        Err(_) => Ok(host),
    }
}

fn invalid(cause: impl std::fmt::Display) -> Explanation {
    Explanation::new(cause).with_remedy("write --node as in 1=10.0.0.1,2=10.0.0.2,db2.example.com")
}

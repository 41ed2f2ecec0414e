//! [`MemberOptions`]: the flags of a member that runs in its own process.

use std::path::PathBuf;

use clap::Args;
use quorate_program::{address, node_id};

use crate::credentials::CredentialOptions;
use crate::member::common_options::CommonOptions;
use crate::member::discovery::DiscoveryOptions;
use crate::member::exposure_options::ExposureOptions;
use crate::member::page::PageOptions;
use crate::member::peer::Peer;

/// The flags of a member, to be flattened into a program's options.
///
/// `--cluster` is required unless the program gives it a default:
/// `#[command(mut_arg("cluster", |arg| arg.required(false).default_value("orders")))]`.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Node")]
#[non_exhaustive]
pub struct MemberOptions {
    /// The ID of this node, a number from 0 on.
    #[arg(long, value_parser = node_id, required_unless_present = "seeds")]
    pub id: Option<u64>,
    /// The data directory. It is created if it is missing.
    #[arg(long, value_name = "DIR")]
    pub data: PathBuf,
    /// The initial members and the addresses at which this node reaches them, such as
    /// 1=10.0.0.1:7000,2=10.0.0.2:7000. May be repeated. A node that is not in this list waits to
    /// be added to the running cluster.
    #[arg(
        long = "peer",
        value_name = "ID=ADDR",
        value_delimiter = ',',
        required_unless_present = "seeds"
    )]
    pub peers: Vec<Peer>,
    /// The address to listen on for the other members, such as 0.0.0.0:7000. By default this node's
    /// address in --peer.
    #[arg(long, value_name = "ADDR", value_parser = address::listen_or_port)]
    pub peer_listen: Option<String>,
    /// Waits to be added to the running cluster although --peer lists this node, for example
    /// because the node has lost its disk. With --seeds, use --no-bootstrap instead.
    #[arg(long, conflicts_with = "seeds")]
    pub join: bool,
    /// The address of the client port, for clients and for the operator's commands, such as
    /// 0.0.0.0:6400.
    #[arg(long, value_name = "ADDR", value_parser = address::listen_or_port)]
    pub client_listen: Option<String>,
    /// Keeps a continuous archive in this directory, from which the state at any time of the last 7
    /// days can be restored. Use another disk than for --data.
    #[arg(long, value_name = "DIR")]
    pub archive: Option<PathBuf>,
    /// The flags that do not depend on the member's ID and addresses.
    #[command(flatten)]
    pub common: CommonOptions,
    /// The flags for TLS and the members' secret.
    #[command(flatten)]
    pub credentials: CredentialOptions,
    /// The flags that let a port serve other machines without protection.
    #[command(flatten)]
    pub exposure: ExposureOptions,
    /// The flags of the status page.
    #[command(flatten)]
    pub page: PageOptions,
    /// The flags for discovery.
    #[command(flatten)]
    pub discovery: DiscoveryOptions,
}

impl MemberOptions {
    /// Returns the options of member `id` with no port for clients, and with no peers yet.
    pub fn new(id: u64, data: PathBuf, common: CommonOptions) -> Self {
        Self {
            id: Some(id),
            data,
            peers: Vec::new(),
            peer_listen: None,
            join: false,
            client_listen: None,
            archive: None,
            common,
            credentials: CredentialOptions::default(),
            exposure: ExposureOptions::default(),
            page: PageOptions::default(),
            discovery: DiscoveryOptions::default(),
        }
    }

    /// Returns whether discovery assigns the ID and finds the peers.
    pub const fn uses_discovery(&self) -> bool {
        !self.discovery.seeds.is_empty()
    }

    /// Returns whether `--peer` lists this member.
    pub fn is_listed(&self) -> bool {
        self.peers.iter().any(|peer| Some(peer.id) == self.id)
    }

    /// Returns each flag that opens a TCP port, with its address.
    pub(crate) fn ports(&self) -> impl Iterator<Item = (&'static str, String)> {
        let own_entry = self.peers.iter().find(|peer| Some(peer.id) == self.id);
        let peer_port = match &self.peer_listen {
            Some(address) => ("--peer-listen", Some(address)),
            None => ("--peer", own_entry.map(|peer| &peer.address)),
        };
        let ports = [
            peer_port,
            ("--client-listen", self.client_listen.as_ref()),
            ("--http", self.page.http.as_ref()),
            ("--https", self.page.https.as_ref()),
        ];
        ports
            .into_iter()
            .filter_map(|(flag, address)| Some((flag, address?.clone())))
    }
}

//! [`CommonOptions`]: the flags of a member that do not depend on its ID and its addresses.

use clap::Args;
use quorate::config::{CopyId, RecoveryMode};

use crate::configs::Configs;
use crate::credentials::ClientSecretOptions;
use crate::engine::{Engine, EngineParser};

/// The flags that apply to every member, whether it runs alone or with others in one process.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Cluster")]
#[non_exhaustive]
pub struct CommonOptions {
    /// The cluster's name. Nodes of different clusters reject each other.
    #[arg(long, value_name = "NAME", value_parser = name)]
    pub cluster: String,
    /// The consensus engine of a new cluster, the same on every node. An existing log keeps its
    /// engine.
    #[arg(long, value_parser = EngineParser::<Engine>::default(), ignore_case = true)]
    pub engine: Option<Engine>,
    /// This node's zone, for the placement of the leader. With --seeds, the voters are spread over
    /// the zones.
    #[arg(long, value_name = "NAME", value_parser = name)]
    pub zone: Option<String>,
    /// Labels of this node, which all members can read, such as rack=4,role=reports.
    #[arg(long = "label", value_name = "KEY=VALUE", value_delimiter = ',', value_parser = label)]
    pub labels: Vec<(String, String)>,
    /// Quarantines a damaged log and rejoins the cluster. The node does not vote until it has been
    /// readmitted and has caught up. Without this option, a node with a damaged log does not start.
    #[arg(long, help_heading = "Recovery")]
    pub rejoin_if_damaged: bool,
    /// Rejoins the cluster if the data directory is empty. The node does not vote until a majority
    /// has readmitted it and it has caught up. Without this option, an operator must remove and add
    /// the node, because an empty directory can be a volume that failed to mount.
    #[arg(long, help_heading = "Recovery")]
    pub rejoin_if_empty: bool,
    /// Confirms that the data directory was copied or moved here, that it has the node's newest
    /// state, and that the original will never be used again. Not for a backup if the node has run
    /// since: the backup lacks its later votes and acknowledgements. The refusal prints the copy ID,
    /// which admits no later copy.
    #[arg(
        long,
        value_name = "COPY-ID",
        conflicts_with = "rejoin_if_damaged",
        help_heading = "Recovery"
    )]
    pub accept_moved_data: Option<CopyId>,
    /// The secrets of the client port.
    #[command(flatten)]
    pub client_secrets: ClientSecretOptions,
}

impl CommonOptions {
    /// Sets the library's options that these flags stand for.
    pub(crate) fn apply_to(&self, configs: &mut Configs) {
        configs.node.labels.extend(self.labels.iter().cloned());
        if let Some(zone) = &self.zone {
            configs.node = configs.node.clone().zone(zone);
        }
        configs.node.rejoin_if_empty |= self.rejoin_if_empty;
        configs.discovery.rejoin_if_empty |= configs.node.rejoin_if_empty;
        if self.rejoin_if_damaged {
            configs.log.confirmed = RecoveryMode::Quarantine;
        } else if let Some(copy) = self.accept_moved_data {
            configs.log.confirmed = RecoveryMode::AcceptMoved(copy);
        }
    }
}

#[allow(clippy::unnecessary_wraps, reason = "the signature of a value parser")]
fn name(text: &str) -> Result<String, String> {
    Ok(quorate_program::name::parse(text))
}

fn label(text: &str) -> Result<(String, String), &'static str> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("write it as KEY=VALUE, such as rack=4"),
    }
}

//! [`DiscoveryOptions`]: discovery of the members by gossip, instead of a static list of peers.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use quorate_discovery::{Discovery, DiscoveryConfig};
use quorate_program::{Explanation, address, duration};

use crate::credentials::Credentials;
use crate::member::common_options::CommonOptions;

/// The flags for discovery.
#[derive(Clone, Default, Debug, Args)]
#[command(next_help_heading = "Discovery, instead of a list of members")]
#[non_exhaustive]
#[allow(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct DiscoveryOptions {
    /// Finds the nodes by gossip, instead of --id and --peer. Lists the --peer-listen addresses of
    /// three or more machines of the cluster, the same on every machine. Gossip uses UDP on those
    /// ports.
    #[arg(long, value_name = "ADDR", value_delimiter = ',', value_parser = address::connect, requires_all = ["expect", "peer_listen"], conflicts_with_all = ["id", "peers"])]
    pub seeds: Vec<String>,
    /// The number of machines with which a new cluster bootstraps. The same on every machine.
    #[arg(long, value_name = "COUNT", requires = "seeds")]
    pub expect: Option<usize>,
    /// The number of voters, from 1 to 15. Further machines stand by. The same on every machine. By
    /// default, standbys are promoted up to --expect (at most 7), and no voter is demoted.
    #[arg(long, value_name = "COUNT", requires = "seeds")]
    pub voters: Option<usize>,
    /// Makes this machine a permanent learner: it has all data, never gets a vote, and does not
    /// count for --expect.
    #[arg(long, requires = "seeds")]
    pub learner: bool,
    /// Never bootstraps a new, empty cluster: the machine joins an existing cluster, or runs the
    /// log in --data. Set it on every machine for a restore or a recovery, and once a cluster
    /// exists. Also works with --peer.
    #[arg(long)]
    pub no_bootstrap: bool,
    /// On SIGTERM or Ctrl-C, removes this node from the membership once a standby has its vote. For
    /// machines that an autoscaler replaces. Without this option, the machine stays a member.
    #[arg(long, requires = "seeds")]
    pub leave_on_stop: bool,
    /// The time for which a node must be dead before a standby machine replaces it.
    #[arg(long, value_name = "SECONDS", requires = "seeds", value_parser = replace_after)]
    pub replace_after: Option<Duration>,
    /// Follows a node to a new address, instead of waiting for the command `address`. A machine that
    /// runs on an older disk image can then lose acknowledged writes. The same on every machine.
    #[arg(long, requires = "seeds")]
    pub follow_moves: bool,
    /// The address at which the other machines reach this machine, if it differs from
    /// --peer-listen, such as behind a port mapping.
    #[arg(long, value_name = "ADDR", value_parser = address::advertised, requires = "seeds")]
    pub peer_advertise: Option<String>,
}

impl DiscoveryOptions {
    /// Starts gossip. An error names the faulty option, port or file.
    pub(crate) async fn start(
        &self,
        config: DiscoveryConfig,
        common: &CommonOptions,
        listen: SocketAddr,
        directory: &Path,
        credentials: &Credentials,
    ) -> Result<Discovery, Explanation> {
        let config = config
            .secret(credentials.secret.clone())
            .secret_optional(credentials.is_secret_optional)
            .replace_after(self.replace_after)
            .expected(self.expect.unwrap_or_default())
            .advertised(self.peer_advertise.clone())
            .follow_moves(self.follow_moves)
            .voters(self.voters)
            .learner(self.learner)
            .zone(common.zone.clone())
            .bootstrap(!self.no_bootstrap)
            .leave_on_stop(self.leave_on_stop);
        let discovery = config.start(&common.cluster, &self.seeds, listen, directory);
        discovery.await.map_err(Explanation::new)
    }
}

/// Parses `--replace-after`.
fn replace_after(text: &str) -> Result<Duration, &'static str> {
    let range = Duration::from_secs(10)..=Duration::from_hours(365 * 24);
    duration::seconds(text)
        .ok()
        .filter(|time| range.contains(time))
        .ok_or("write it in seconds, 10 to 31536000, or with a unit, such as 1h30m")
}

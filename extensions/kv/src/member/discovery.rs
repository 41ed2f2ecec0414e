//! [`DiscoveryOptions`]: discovery of the members by gossip, instead of a static list of peers.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use program::Explanation;
use quorate_discovery::{Assignment, Discovery, DiscoveryConfig};

use crate::console;
use crate::credentials::LoadedCredentials;
use crate::member::options::MemberOptions;
use crate::member::waiting::Waiting;
use crate::units::{connect_address, seconds};

/// The command-line options for discovery.
#[derive(Clone, Debug, Args)]
pub(crate) struct DiscoveryOptions {
    /// Finds the members by gossip, instead of --id and --peer. Lists the --peer-listen addresses
    /// of 3 or more machines of the cluster, the same on every machine. Gossip uses UDP on those
    /// ports.
    #[arg(long, value_name = "ADDR", value_delimiter = ',', value_parser = connect_address, requires = "expect", conflicts_with_all = ["id", "peers"])]
    pub seeds: Vec<String>,
    /// The number of machines with which a new cluster bootstraps. The same on every machine.
    #[arg(long, value_name = "COUNT", requires = "seeds")]
    pub expect: Option<usize>,
    /// The number of voters, from 1 to 15. Further machines stand by. The same on every machine. By
    /// default, standbys are promoted up to --expect (at most 7), and no voter is demoted.
    #[arg(long, value_name = "COUNT", requires = "seeds")]
    pub voters: Option<usize>,
    /// Never bootstraps a new, empty cluster: the machine joins an existing cluster, or runs the
    /// log in --data. Set it on every machine for a restore or a recovery, and once a cluster
    /// exists.
    #[arg(long, requires = "seeds")]
    pub no_bootstrap: bool,
    /// On SIGTERM or Ctrl-C, removes this member once a standby has its vote. For machines that an
    /// autoscaler replaces. Without this option, the machine stays a member.
    #[arg(long, requires = "seeds")]
    pub leave_on_stop: bool,
    /// The time for which a member must be dead before a standby machine replaces it.
    #[arg(long, value_name = "SECONDS", requires = "seeds", value_parser = |text: &str| seconds(text, 10..=31_536_000))]
    pub replace_after: Option<u64>,
    /// Waits for `quorate address` instead of following a member to a new address, where the
    /// machine may run on an older disk image. The same on every machine.
    #[arg(long, requires = "seeds")]
    pub no_follow_moves: bool,
    /// The address at which the other machines reach this machine, if it differs from
    /// --peer-listen, such as behind a port mapping.
    #[arg(long, value_name = "ADDR", value_parser = program::address::advertised, requires = "seeds")]
    pub peer_advertise: Option<String>,
}

impl DiscoveryOptions {
    /// Starts gossip, and waits until this machine is assigned a node ID. Returns `None` without
    /// `--seeds`. An error names the faulty option, port or file.
    pub(crate) async fn find(
        &self,
        common: &MemberOptions,
        listen: SocketAddr,
        directory: &Path,
        credentials: &LoadedCredentials,
        waiting: &Waiting,
    ) -> Result<Option<(Discovery, Assignment)>, Explanation> {
        if self.seeds.is_empty() {
            return Ok(None);
        }
        if credentials.are_required() && credentials.secret.is_none() {
            return Err(
                Explanation::new("certificates do not protect the gossip of --seeds")
                    .with_remedy("set --secret-file, too"),
            );
        }
        let replace_after = self.replace_after.map(Duration::from_secs);
        let config = DiscoveryConfig::default()
            .secret(credentials.secret.clone())
            .replace_after(replace_after);
        let config = config
            .expected(self.expect.unwrap_or_default())
            .advertised(self.peer_advertise.clone());
        let config = config
            .follow_moves(!self.no_follow_moves)
            .voters(self.voters)
            .zone(common.zone.clone());
        let config = config
            .bootstrap(!self.no_bootstrap)
            .leave_on_stop(self.leave_on_stop);
        let cluster = &common.cluster;
        let discovery = config.start(cluster, &self.seeds, listen, directory).await;
        let discovery = discovery.map_err(|error| error.to_string())?;
        waiting.show(discovery.clone());
        console::print(format_args!(
            "looks for cluster {cluster} at {}",
            self.seeds.join(", ")
        ));
        let assignment = discovery
            .assignment()
            .await
            .map_err(|error| error.to_string())?;
        Ok(Some((discovery, assignment)))
    }
}

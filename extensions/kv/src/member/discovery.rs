//! [`DiscoveryOptions`]: members that find each other, without a list of peers.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use quorate_discovery::{Assignment, Discovery, DiscoveryConfig};

use crate::console;
use crate::credentials::Shown;
use crate::units::seconds;

/// How a member finds the others.
#[derive(Clone, Debug, Args)]
pub struct DiscoveryOptions {
    /// Finds the members by gossip, in place of --id and --peer. These are the addresses of some machines of the cluster, three or more, the
    /// same on each machine: what --peer-listen says there. It needs that port for UDP, too.
    #[arg(long, value_name = "ADDR", value_delimiter = ',', requires = "expect", conflicts_with_all = ["id", "peers"])]
    pub seeds: Vec<String>,
    /// A new cluster begins once so many machines are there. The same on each.
    #[arg(long, value_name = "COUNT", requires = "seeds")]
    pub expect: Option<usize>,
    /// A standby machine replaces a member that has been dead for so long.
    #[arg(long, value_name = "SECONDS", requires = "seeds", value_parser = |text: &str| seconds(text, (10, 31_536_000)))]
    pub replace_after: Option<u64>,
    /// Does not follow a member to a new address, but waits for `quorate address`: the machine there may run on an older disk image. The same
    /// on each machine.
    #[arg(long, requires = "seeds")]
    pub no_follow_moves: bool,
    /// Where the other machines reach this one, if that is not what --peer-listen says, such as behind a port mapping.
    #[arg(long, value_name = "ADDR", requires = "seeds")]
    pub peer_advertise: Option<String>,
}

impl DiscoveryOptions {
    /// Finds the others, and waits for a place among them. `None` without seeds.
    ///
    /// # Errors
    /// A sentence that says what is wrong with an option, a port or a file.
    pub async fn find(
        &self,
        cluster: &str,
        listen: SocketAddr,
        folder: &Path,
        shown: &Shown,
    ) -> Result<Option<(Discovery, Assignment)>, String> {
        if self.seeds.is_empty() {
            return Ok(None);
        }
        if shown.are_asked_for() && shown.secret.is_none() {
            return Err(
                "certificates do not protect the gossip of --seeds; set --secret-file, too".to_owned()
            );
        }
        let replace_after = self.replace_after.map(Duration::from_secs);
        let config = DiscoveryConfig::default().secret(shown.secret.clone()).replace_after(replace_after);
        let config = config.expected(self.expect.unwrap_or_default()).advertised(self.peer_advertise.clone());
        let config = config.follow_moves(!self.no_follow_moves);
        let discovery = config.start(cluster, &self.seeds, listen, folder).await;
        let discovery = discovery.map_err(|error| error.to_string())?;
        console::print(format_args!("looks for cluster {cluster} at {}", self.seeds.join(", ")));
        let assignment = discovery.assignment().await.map_err(|error| error.to_string())?;
        Ok(Some((discovery, assignment)))
    }
}

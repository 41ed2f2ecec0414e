//! [`StoreOptions`]: the flags that kv adds to those of every member.

use std::time::Duration;

use clap::Args;
use quorate::config::LeaderPlacement;
use quorate_program::address::listen_or_port;
use quorate_service::Configs;

use crate::protocol::limits::Limits;
use crate::server::passwords::PasswordOptions;
use crate::units::{bytes, milliseconds, name, seconds};

/// The default Redis port of the first of the three local nodes.
pub(crate) const FIRST_PORT: u16 = 6401;

/// The place at which a member serves Redis clients.
#[derive(Clone, Debug)]
pub(crate) enum Listen {
    /// `--listen` of `serve`.
    Address(String),
    /// `--port` of `dev`.
    Local(u16),
}

/// kv's own flags for `serve` and `dev`.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Leadership and scrub")]
pub(crate) struct StoreOptions {
    /// The address for Redis clients, such as 0.0.0.0:6379.
    #[arg(long, value_name = "ADDR", value_parser = |text: &str| listen_or_port(text).map(Listen::Address), help_heading = "Redis clients")]
    pub listen: Listen,
    /// The address for Redis clients with TLS, such as 0.0.0.0:6380. --listen stays unencrypted,
    /// and may then be a loopback address.
    #[arg(long, value_name = "ADDR", value_parser = listen_or_port, help_heading = "Redis clients")]
    pub tls_listen: Option<String>,
    /// Lets a leader serve queries at the read level LEASE locally. The value bounds the clock
    /// drift between any two nodes, in parts per million; 1000 is ample. The same on every node.
    /// Without this option, such a query contacts a majority.
    #[arg(long, hide_short_help = true, value_name = "PPM", requires = "engine")]
    pub lease_drift_ppm: Option<u32>,
    /// The maximum election timeout. The minimum is half of it. The same on every node.
    #[arg(long, hide_short_help = true, default_value_t = 2000, value_name = "MS", value_parser = election_timeout)]
    pub election_timeout_ms: u64,
    /// The zone that should have the leader. The same on every node.
    #[arg(long, hide_short_help = true, value_name = "NAME", value_parser = name)]
    pub preferred_zone: Option<String>,
    /// This node's priority as a leader, from 0 to 255. Leadership moves to the member with the
    /// highest priority. The preferred zone ranks above any priority.
    #[arg(long, hide_short_help = true, default_value_t = 0, value_name = "N")]
    pub leader_priority: u8,
    /// With `rank`, only zone and priority move leadership. With `latency`, it also moves to where
    /// writes are quickest. The same on every node.
    #[arg(long, hide_short_help = true, default_value = "rank", value_name = "RULE", value_parser = |text: &str| text.trim().parse::<LeaderPlacement>())]
    pub leader_placement: LeaderPlacement,
    /// The bytes per second that the scrub reads to find damage in the log and the snapshot. 0
    /// disables the scrub.
    #[arg(long, hide_short_help = true, default_value = "8MiB", value_name = "BYTES", value_parser = bytes)]
    pub scrub_rate: usize,
    /// The pause between two passes of the scrub, in seconds or with a unit.
    #[arg(long, hide_short_help = true, default_value = "6h", value_name = "TIME", value_parser = scrub_interval)]
    pub scrub_interval: u64,
    #[command(flatten)]
    pub passwords: PasswordOptions,
    #[command(flatten)]
    pub limits: Limits,
}

impl StoreOptions {
    /// Sets the library's options that these flags stand for. The request timeout is longer than an
    /// election.
    pub(crate) fn apply_to(&self, configs: &mut Configs) {
        let election_timeout_max = Duration::from_millis(self.election_timeout_ms);
        let request_timeout = configs
            .node
            .request_timeout
            .max(election_timeout_max * 5 / 2);
        configs.node = configs
            .node
            .clone()
            .preferred_zone(self.preferred_zone.clone())
            .leader_priority(self.leader_priority)
            .leader_placement(self.leader_placement)
            .election_timeout_max(election_timeout_max)
            .election_timeout_min(election_timeout_max / 2)
            .request_timeout(request_timeout);
        configs.log.scrub_bytes_per_second = self.scrub_rate as u64;
        configs.log.scrub_interval = Duration::from_secs(self.scrub_interval);
        configs.client_port.connections_max = self.limits.effective().0.connections_max;
        #[cfg(feature = "raft")]
        {
            configs.raft.lease_drift_ppm_max = self.lease_drift_ppm;
        }
        #[cfg(feature = "multi-paxos")]
        {
            configs.multi_paxos.lease_drift_ppm_max = self.lease_drift_ppm;
        }
    }
}

fn election_timeout(text: &str) -> Result<u64, String> {
    milliseconds(text, 400..=600_000)
}

fn scrub_interval(text: &str) -> Result<u64, String> {
    seconds(text, 1..=31_536_000)
}

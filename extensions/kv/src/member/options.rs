//! [`MemberOptions`]: the command-line options that configure a member's node, log and ports.

use std::time::Duration;

use clap::{Args, ValueEnum};
use program::LogOptions;
use quorate::NodeConfig;
use quorate::config::{FileLogConfig, LeaderPlacement, RecoveryMode};

use crate::member::client_port::ClientSecrets;
use crate::protocol::limits::Limits;
use crate::server::passwords::PasswordOptions;
use crate::units::{bytes, milliseconds, name, seconds};

/// The engines that are compiled in.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum EngineChoice {
    #[cfg(feature = "__raft")]
    Raft,
    #[cfg(feature = "__multi-paxos")]
    MultiPaxos,
    #[cfg(feature = "__paxos")]
    Paxos,
}

impl EngineChoice {
    /// Returns the engine of a new log. The library's default would follow the features that other
    /// crates of the same build enable.
    pub(crate) fn default_of_features() -> Option<Self> {
        Self::value_variants().last().copied()
    }
}

/// The options that apply to every member, whether it runs alone or in a 3-node process.
#[derive(Clone, Debug, Args)]
pub(crate) struct MemberOptions {
    /// The consensus engine. By default the engine of the log, or for a new log the last of the
    /// possible values.
    #[arg(long, value_enum, ignore_case = true)]
    pub engine: Option<EngineChoice>,
    /// Lets a leader serve queries at the read level LEASE locally. The value bounds the clock
    /// drift between any 2 members, in parts per million; 1000 is ample. The same on every member.
    /// Without this option, such a query contacts a majority.
    #[arg(long, value_name = "PPM", requires = "engine")]
    pub lease_drift_ppm: Option<u32>,
    /// The cluster's name. Nodes of different clusters reject each other.
    #[arg(long, default_value = "kv", value_name = "NAME")]
    pub cluster: String,
    /// The maximum election timeout. The minimum is half of it. The same on every member.
    #[arg(long, default_value_t = 2000, value_name = "MS", value_parser = election_timeout)]
    pub election_timeout_ms: u64,
    /// This member's zone, for --preferred-zone. With --seeds, the voters are spread over the
    /// zones.
    #[arg(long, value_name = "NAME", value_parser = name)]
    pub zone: Option<String>,
    /// The zone that should have the leader. The same on every member.
    #[arg(long, value_name = "NAME", value_parser = name)]
    pub preferred_zone: Option<String>,
    /// This member's priority as a leader, from 0 to 255. Leadership moves to the member with the
    /// highest priority. The preferred zone ranks above any priority.
    #[arg(long, default_value_t = 0, value_name = "N")]
    pub leader_priority: u8,
    /// With `rank`, only zone and priority move leadership. With `latency`, it also moves to where
    /// writes are quickest. The same on every member.
    #[arg(long, default_value = "rank", value_name = "RULE", value_parser = |text: &str| text.trim().parse::<LeaderPlacement>())]
    pub leader_placement: LeaderPlacement,
    /// Quarantines a damaged log and rejoins the cluster. The member does not vote until it has
    /// been readmitted and has caught up. Without this option, a member with a damaged log does not
    /// start.
    #[arg(long, alias = "quarantine")]
    pub rejoin_if_damaged: bool,
    /// Confirms that the data directory was copied or moved here, that it has the member's newest
    /// state, and that the original will never be used again. Not for a backup if the member has
    /// run since: the backup lacks its later votes and acknowledgements.
    #[arg(long, alias = "moved", conflicts_with = "rejoin_if_damaged")]
    pub accept_moved_data: bool,
    /// The bytes per second that the scrub reads to find damage in the log and the snapshot. 0
    /// disables the scrub.
    #[arg(long, default_value = "8MiB", value_name = "BYTES", value_parser = bytes)]
    pub scrub_rate: usize,
    /// The pause between 2 passes of the scrub, in seconds or with a unit.
    #[arg(long, default_value = "6h", value_name = "TIME", value_parser = scrub_interval)]
    pub scrub_interval: u64,
    #[command(flatten)]
    pub passwords: PasswordOptions,
    #[command(flatten)]
    pub client_secrets: ClientSecrets,
    #[command(flatten)]
    pub limits: Limits,
    #[command(flatten)]
    pub log: LogOptions,
}

impl MemberOptions {
    /// Returns the configuration of the log.
    pub(crate) fn log_config(&self) -> FileLogConfig {
        let confirmed = match (self.rejoin_if_damaged, self.accept_moved_data) {
            (true, _) => RecoveryMode::Quarantine,
            (_, true) => RecoveryMode::AcceptMoved,
            _ => RecoveryMode::Strict,
        };
        FileLogConfig::default()
            .confirmed(confirmed)
            .scrub_bytes_per_second(self.scrub_rate as u64)
            .scrub_interval(Duration::from_secs(self.scrub_interval))
    }

    /// Returns the configuration of the node. The request deadline is longer than an election.
    pub(crate) fn node_config(&self) -> NodeConfig {
        let election_timeout_max = Duration::from_millis(self.election_timeout_ms);
        let mut config = NodeConfig::default();
        let request_deadline = config.request_deadline.max(election_timeout_max * 5 / 2);
        if let Some(zone) = &self.zone {
            config = config.zone(zone);
        }
        config
            .preferred_zone(self.preferred_zone.clone())
            .leader_priority(self.leader_priority)
            .leader_placement(self.leader_placement)
            .election_timeout_max(election_timeout_max)
            .election_timeout_min(election_timeout_max / 2)
            .request_deadline(request_deadline)
    }
}

fn election_timeout(text: &str) -> Result<u64, String> {
    milliseconds(text, 400..=600_000)
}

fn scrub_interval(text: &str) -> Result<u64, String> {
    seconds(text, 1..=31_536_000)
}

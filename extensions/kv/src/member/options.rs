//! [`StoreOptions`]: the flags that kv adds to those of every member.

use std::time::Duration;

use clap::builder::TypedValueParser;
use clap::{Arg, Args, ValueEnum, value_parser};
use quorate::config::LeaderPlacement;
use quorate::engine::EngineName;
use quorate_program::LogOptions;
use quorate_service::internal::{EngineParser, describe_engine_flag};
use quorate_service::{Configs, Engine};

use crate::protocol::limits::Limits;
use crate::server::passwords::PasswordOptions;
use crate::units::{bytes, milliseconds, name, seconds};

/// The engines that are compiled in.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum EngineChoice {
    #[cfg(feature = "raft")]
    Raft,
    #[cfg(feature = "multi-paxos")]
    MultiPaxos,
    #[cfg(feature = "paxos")]
    Paxos,
}

impl EngineChoice {
    pub(crate) fn name(self) -> EngineName {
        EngineName(Engine::from(self).name())
    }
}

impl Default for EngineChoice {
    /// Returns the engine of a new log: the last engine that is compiled in.
    fn default() -> Self {
        let engine = Self::value_variants().last();
        *engine.expect("this crate is empty without an engine")
    }
}

impl From<EngineChoice> for Engine {
    fn from(choice: EngineChoice) -> Self {
        match choice {
            #[cfg(feature = "raft")]
            EngineChoice::Raft => Self::Raft,
            #[cfg(feature = "multi-paxos")]
            EngineChoice::MultiPaxos => Self::MultiPaxos,
            #[cfg(feature = "paxos")]
            EngineChoice::Paxos => Self::Paxos,
        }
    }
}

/// Limits `--engine` to the engines of kv's features, and names the default in its help.
pub(crate) fn engine_flag(flag: Arg) -> Arg {
    describe_engine_flag(flag, EngineChoice::default().name())
        .value_parser(EngineParser::<EngineChoice>::default().map(Engine::from))
}

/// Gives `--cluster` its default. The module `cluster_name` parses the name.
pub(crate) fn cluster_flag(flag: Arg) -> Arg {
    flag.required(false)
        .default_value("kv")
        .value_parser(value_parser!(String))
}

/// kv's own flags for every member, whether it runs alone or in a three-node process.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Leadership and scrub")]
pub(crate) struct StoreOptions {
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
    #[command(flatten, next_help_heading = "Logging")]
    pub log: LogOptions,
}

impl StoreOptions {
    /// Returns the library's options for these flags and the effective `limits`. The request
    /// deadline is longer than an election.
    pub(crate) fn configs(&self, limits: &Limits) -> Configs {
        let mut configs = Configs::default();
        let election_timeout_max = Duration::from_millis(self.election_timeout_ms);
        let request_timeout = configs
            .node
            .request_timeout
            .max(election_timeout_max * 5 / 2);
        configs.node = configs
            .node
            .preferred_zone(self.preferred_zone.clone())
            .leader_priority(self.leader_priority)
            .leader_placement(self.leader_placement)
            .election_timeout_max(election_timeout_max)
            .election_timeout_min(election_timeout_max / 2)
            .request_timeout(request_timeout);
        configs.log.scrub_bytes_per_second = self.scrub_rate as u64;
        configs.log.scrub_interval = Duration::from_secs(self.scrub_interval);
        configs.client_port.connections_max = limits.connections_max;
        #[cfg(feature = "raft")]
        {
            configs.raft.lease_drift_ppm_max = self.lease_drift_ppm;
        }
        #[cfg(feature = "multi-paxos")]
        {
            configs.multi_paxos.lease_drift_ppm_max = self.lease_drift_ppm;
        }
        configs
    }
}

fn election_timeout(text: &str) -> Result<u64, String> {
    milliseconds(text, 400..=600_000)
}

fn scrub_interval(text: &str) -> Result<u64, String> {
    seconds(text, 1..=31_536_000)
}

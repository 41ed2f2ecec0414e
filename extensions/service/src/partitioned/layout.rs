//! [`LayoutOptions`]: the flags for the first partitions of a cluster.

use clap::Args;
use quorate::runtime::EngineChoice;
use quorate_cli::internal::parse_key;
use quorate_partitions::{Key, Partition, PartitionsBuilder};
use quorate_program::{name, node_id};

use crate::member::Placement;

/// The flags that apply when a cluster is bootstrapped. Afterwards the map determines the layout.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Partitions of a new cluster (the same on all initial hosts)")]
pub(crate) struct LayoutOptions {
    /// A key at which the first ranges are cut, in which \xNN is any byte. May be repeated. By
    /// default, the cluster begins with a single range.
    #[arg(long = "cut", value_name = "KEY", value_parser = |text: &str| parse_key(text, false))]
    cuts: Vec<Key>,
    /// Partitions the keys by hash instead of by range. The number never changes, so choose about 10
    /// times the highest expected number of hosts.
    #[arg(long, value_name = "COUNT", conflicts_with = "cuts")]
    hash_partitions: Option<u32>,
    /// The number of replicas of each partition. By default 3, or the number of hosts if that is
    /// lower.
    #[arg(long, value_name = "COUNT")]
    copies: Option<usize>,
    /// The zone of each initial host, such as 1=a,2=b,3=c, so that the first replicas are spread
    /// over the zones.
    #[arg(long = "peer-zone", value_name = "ID=NAME", value_delimiter = ',', value_parser = peer_zone)]
    peer_zones: Vec<(u64, String)>,
}

impl LayoutOptions {
    /// Gives `builder` the initial layout, or lets the host join.
    pub(super) fn apply<S: Partition, D: 'static, E: EngineChoice + 'static>(
        self,
        mut builder: PartitionsBuilder<S, D, E>,
        placement: Placement,
    ) -> PartitionsBuilder<S, D, E> {
        if placement.joins {
            return builder.join();
        }
        if let Some(copies) = self.copies {
            builder = builder.copies(copies);
        }
        if !self.peer_zones.is_empty() {
            builder = builder.zones(self.peer_zones);
        }
        let builder = builder.hosts(placement.members);
        match self.hash_partitions {
            Some(count) => builder.by_hash(count),
            None => builder.by_range(self.cuts),
        }
    }

    /// Returns the flag that sets `option` of the builder.
    pub(super) fn flag_of(option: &str) -> Option<&'static str> {
        Some(match option {
            "hosts" => "--peer",
            "zones" => "--peer-zone",
            "copies" => "--copies",
            "by_hash" => "--hash-partitions",
            "by_range" => "--cut",
            _ => return None,
        })
    }
}

fn peer_zone(text: &str) -> Result<(u64, String), &'static str> {
    let (id, zone) = text
        .split_once('=')
        .ok_or("write it as ID=NAME, such as 1=east")?;
    Ok((node_id(id)?, name::parse(zone)))
}

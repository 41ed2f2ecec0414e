//! [`PartitionsBuilder`]: configures the initial layout of a cluster, and starts the partitions of
//! one host.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use quorate_consensus_api::{Engine, NodeId, OptionError, StartError};
use quorate_node::internal::{GroupBuilderInternals, HostInternals};
use quorate_node::{Choice, Host};
use tokio::runtime::Handle;

use crate::config::PartitionsConfig;
use crate::erased::partition_type;
use crate::handle::Partitions;
use crate::key::Key;
use crate::launch::Launch;
use crate::map::layout::{Layout, Scheme};
use crate::map::machine::MapMachine;
use crate::map::zones::Zones;
use crate::map_group::MAP_GROUP;
use crate::map_manager::StartMap;
use crate::partition::Partition;
use crate::replica_manager::{Configure, TypedShards};
use crate::service_versions::ServiceVersions;
use crate::shard::Shard;
use crate::shard::factory::Factory;
use crate::statistics::Statistics;

/// Default replication factor. Lowered if there are fewer hosts.
const COPIES: usize = 3;

impl<S: Partition> Partitions<S> {
    /// Returns a builder for the partitions of this host. Each partition starts as `S::default()`.
    /// The partitions use the host's group 0, and the groups from
    /// [`Map::FIRST_GROUP`](crate::Map::FIRST_GROUP) on.
    pub fn open<D: 'static, E: 'static>(host: &Host<D, E>) -> PartitionsBuilder<S, D, E>
    where
        S: Default,
    {
        Self::open_with(host, S::default)
    }

    /// Returns a builder like [`open`](Self::open), with a function that creates an empty state
    /// machine. Use the same function on all hosts.
    pub fn open_with<D: 'static, E: 'static>(
        host: &Host<D, E>,
        empty: impl Fn() -> S + Send + Sync + 'static,
    ) -> PartitionsBuilder<S, D, E> {
        Self::with_factory(host, Factory::Memory(Arc::new(empty)))
    }

    pub(crate) fn with_factory<D: 'static, E: 'static>(
        host: &Host<D, E>,
        factory: Factory<S>,
    ) -> PartitionsBuilder<S, D, E> {
        PartitionsBuilder {
            host: host.clone(),
            factory,
            hosts: Vec::new(),
            zones: None,
            scheme: None,
            copies: None,
            joins: false,
            config: PartitionsConfig::default(),
            configure_map: Box::new(|map_replica| map_replica),
            configure_shard: Box::new(|shard| shard),
        }
    }
}

/// A builder for [`Partitions`]. Hosts, scheme and replication factor apply only when the cluster
/// is bootstrapped; afterwards the map determines them.
pub struct PartitionsBuilder<S, D, E> {
    host: Host<D, E>,
    factory: Factory<S>,
    hosts: Vec<NodeId>,
    zones: Option<Zones>,
    scheme: Option<Scheme>,
    copies: Option<usize>,
    /// True if this host joins an existing cluster instead of bootstrapping it.
    joins: bool,
    config: PartitionsConfig,
    configure_map: Configure<MapMachine, D, E>,
    configure_shard: Configure<Shard<S>, D, E>,
}

impl<S: Partition, D: 'static, E: Choice + 'static> PartitionsBuilder<S, D, E> {
    /// Sets the initial hosts, including this host. Use the same list on each of them, and at every
    /// start. The hosts with the lowest ids are the voters of the map: three, or
    /// [`copies`](Self::copies) if that is higher.
    #[must_use]
    pub fn hosts(mut self, hosts: impl IntoIterator<Item = impl Into<NodeId>>) -> Self {
        self.hosts = hosts.into_iter().map(Into::into).collect();
        self.hosts.sort_unstable();
        self
    }

    /// Sets the zone of each initial host, so that the initial partitions and the voters of the map
    /// are spread over the zones. Use the same list on each initial host. A host that
    /// [joins](Self::join) later sets [`NodeConfig::zone`](quorate_node::NodeConfig::zone) instead.
    #[must_use]
    pub fn zones(
        mut self,
        zones: impl IntoIterator<Item = (impl Into<NodeId>, impl Into<String>)>,
    ) -> Self {
        self.zones = Some(Zones(
            zones
                .into_iter()
                .map(|(host, zone)| (host.into(), zone.into()))
                .collect(),
        ));
        self
    }

    /// Partitions keys by their [hash](crate::stable_hash) into `count` fixed partitions. The count
    /// never changes, so choose about 10 times the highest expected number of hosts.
    #[must_use]
    pub fn by_hash(mut self, count: u32) -> Self {
        self.scheme = Some(Scheme::Hash(count));
        self
    }

    /// Partitions keys by range, with `cuts` as the initial boundaries. `["g", "p"]` gives three
    /// ranges, and so does `["", "g", "p"]`.
    #[must_use]
    pub fn by_range(mut self, cuts: impl IntoIterator<Item = impl Into<Key>>) -> Self {
        let cuts: BTreeSet<Key> = cuts
            .into_iter()
            .map(Into::into)
            .filter(|cut| !cut.0.is_empty())
            .collect();
        self.scheme = Some(Scheme::Range(cuts.into_iter().collect()));
        self
    }

    /// Sets the replication factor: the number of replicas of each partition. The default is three,
    /// or the number of hosts if that is lower. A running cluster changes it with
    /// [`set_copies`](Partitions::set_copies).
    #[must_use]
    pub fn copies(mut self, copies: usize) -> Self {
        self.copies = Some(copies);
        self
    }

    /// Joins an existing cluster. The host waits until another host calls
    /// [`add_host`](Partitions::add_host), and needs neither a host list nor a scheme. Call `join`
    /// at every start of this host.
    #[must_use]
    pub fn join(mut self) -> Self {
        self.joins = true;
        self
    }

    /// Sets the options.
    #[must_use]
    pub fn config(mut self, config: PartitionsConfig) -> Self {
        self.config = config;
        self
    }

    /// Sets the options of the host's engine, for the map and for all partitions.
    #[must_use]
    pub fn engine_options(mut self, options: E::Options) -> Self
    where
        E: Engine<Options: Sync>,
    {
        let map_options = options.clone();
        self.configure_map =
            Box::new(move |map_replica| map_replica.engine_options(map_options.clone()));
        self.configure_shard = Box::new(move |shard| shard.engine_options(options.clone()));
        self
    }

    /// Starts the partitions as tasks of the current tokio runtime, and returns at once. Requests
    /// wait until this host has a map, and has asked the other hosts for a newer map.
    ///
    /// # Errors
    /// [`StartError`], whose message names the remedy.
    pub fn start(self) -> Result<Partitions<S>, StartError> {
        let runtime = Handle::try_current().map_err(|_| StartError::NoRuntime)?;
        self.config.check()?;
        let layout = self.layout()?;
        let statistics = self.statistics(layout.as_ref())?;
        let Self {
            host,
            factory,
            zones,
            config,
            configure_map,
            configure_shard,
            ..
        } = self;
        let program_version = factory.check()?;
        let launch = Launch {
            host: host.erased(),
            config,
            layout,
            zones,
            statistics,
            partition_type: partition_type::<S>(),
            disk: factory.host_disk(),
            lock_release: factory.lock_release(),
            versions: ServiceVersions::new(host.group_config().manual_finalize, program_version),
            idempotency_keys_max: host.group_config().idempotency_keys_max,
            start_map: start_map(host.clone(), configure_map),
            shards: Arc::new(TypedShards {
                host,
                factory,
                configure: configure_shard,
            }),
        };
        Ok(launch.start(&runtime)?.with_type())
    }

    /// Checks the zones of the initial hosts, and returns this host's statistics, which know these
    /// zones.
    fn statistics(&self, layout: Option<&Layout>) -> Result<Statistics, OptionError> {
        let statistics = Statistics::new(self.host.id(), self.host.group_config());
        if let Some((layout, zones)) = layout.zip(self.zones.as_ref()) {
            zones.check(layout)?;
            let mut known = statistics.zones();
            if let Some((_, own)) = known
                .iter()
                .find(|(host, zone)| zones.0.get(host) != Some(zone))
            {
                let problem = format!("must give this host the zone {own:?} of its `group_config`");
                return Err(OptionError::new("zones", problem));
            }
            known.clone_from(&zones.0);
        }
        Ok(statistics)
    }

    /// Returns the validated initial layout, or `None` on a host that joins.
    fn layout(&self) -> Result<Option<Layout>, OptionError> {
        if self.joins {
            return Ok(None);
        }
        if !self.hosts.contains(&self.host.id()) {
            let problem = "must name the initial hosts, including this host; a host that is added later starts with `join()`";
            return Err(OptionError::new("hosts", problem));
        }
        let scheme = self
            .scheme
            .clone()
            .ok_or_else(|| OptionError::new("by_hash", "or by_range must be given"))?;
        let copies = self.copies.unwrap_or(COPIES.min(self.hosts.len()));
        let layout = Layout {
            scheme,
            hosts: self.hosts.clone(),
            copies,
        };
        layout.check().map(|()| Some(layout))
    }
}

/// Returns the function that starts this host's replica of the map, and hides the engine's type.
fn start_map<D: 'static, E: Choice + 'static>(
    host: Host<D, E>,
    configure: Configure<MapMachine, D, E>,
) -> StartMap {
    Box::new(move |voters, machine, log, lineage| {
        let builder = host.group(MAP_GROUP, voters.iter().copied(), machine);
        let builder = configure(builder)
            // The operator finalizes the version of the service, and not that of the map.
            .allowed_version(Some(u32::MAX))
            .replacement_log(log)
            .continue_lineage(lineage);
        let replica = if voters.contains(&host.id()) {
            builder.start()
        } else {
            builder.join().start()
        }?;
        Ok(replica.of_any_engine())
    })
}

impl<S, D, E> fmt::Debug for PartitionsBuilder<S, D, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { hosts, scheme, .. } = self;
        f.debug_struct("PartitionsBuilder")
            .field("hosts", hosts)
            .field("scheme", scheme)
            .finish_non_exhaustive()
    }
}

//! [`PartitionTable`]: the content of `/partitions.json`, and the metrics of partitions. The
//! crate's README documents the fields.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_consensus_api::NodeId;
use quorate_consensus_api::health::Condition;
use quorate_node::{HealthCheckGuard, Status};
use quorate_partitions::internal::map_replica;
use quorate_partitions::{
    GroupHealth, GroupReport, HostReport, HostState, Partition, PartitionReport, Partitions,
    ReplicaReport, Report, Span,
};
use serde::Serialize;
use tokio::net::ToSocketAddrs;
use tokio::sync::Mutex;

use crate::config::StatusPageConfig;
use crate::host_readiness::HostReadiness;
use crate::server::StatusPage;
use crate::source::{
    Gauge, HealthFuture, MetricsFuture, PartitionsFuture, PartitionsSource, PartitionsState,
    ReadFuture, StatusSource, Task,
};

/// Time for which a table is cached. A table costs a request to every host.
const CACHE_TTL: Duration = Duration::from_secs(2);

/// The hosts and partitions of a cluster, as the status page and the program `quorate` show them.
/// IDs of hosts are strings, because they may exceed the integers that JavaScript represents
/// exactly.
#[derive(Clone, PartialEq, Serialize, Debug)]
#[non_exhaustive]
pub struct PartitionTable {
    /// The host that has collected the data.
    pub reporter: String,
    /// The epoch of the reporter's map.
    pub epoch: u64,
    /// The problems of the partitions, each with its cause and remedy.
    pub problems: Vec<String>,
    /// The hosts, sorted by ID.
    pub hosts: Vec<HostRow>,
    /// The group of the map.
    pub map: GroupRow,
    /// The partitions, sorted by range or slot.
    pub partitions: Vec<PartitionRow>,
    /// The planner's last actions, the reasons why it waits, and its last error.
    pub planner: Vec<String>,
}

/// A host in a [`PartitionTable`].
#[derive(Clone, PartialEq, Eq, Serialize, Debug)]
#[non_exhaustive]
pub struct HostRow {
    /// The host's ID.
    pub host: String,
    /// The host's address for other hosts, if known.
    pub address: Option<String>,
    /// The host's zone.
    pub zone: Option<String>,
    /// `up`, `no_statistics` or `unreachable`.
    pub state: &'static str,
    /// Whether the host's replicas are to be moved away.
    pub draining: bool,
    /// The number of replicas.
    pub replicas: usize,
    /// The number of partitions that the host leads.
    pub leaders: usize,
    /// The size of the host's replicas, in bytes.
    pub bytes: u64,
}

/// A group in a [`PartitionTable`].
#[derive(Clone, PartialEq, Eq, Serialize, Debug)]
#[non_exhaustive]
pub struct GroupRow {
    /// The group's ID.
    pub group: u32,
    /// `healthy`, `unknown`, `under_replicated`, `no_leader` or `no_quorum`.
    pub health: &'static str,
    /// The leader's ID.
    pub leader: Option<String>,
    /// The highest lag of a replica, in entries.
    pub lag_entries: Option<u64>,
    /// The replicas.
    pub replicas: Vec<ReplicaRow>,
}

/// A replica in a [`GroupRow`].
#[derive(Clone, PartialEq, Eq, Serialize, Debug)]
#[non_exhaustive]
pub struct ReplicaRow {
    /// The host's ID.
    pub host: String,
    /// `leader`, `follower`, `candidate`, `learner`, `down` or `unknown`.
    pub role: String,
    /// Whether a move adds the replica.
    pub joining: bool,
    /// Whether a move removes the replica.
    pub leaving: bool,
    /// The number of committed entries that the replica has not applied.
    pub lag_entries: Option<u64>,
    /// The reason why the replica does not run.
    pub problem: Option<String>,
}

/// A partition in a [`PartitionTable`].
#[derive(Clone, PartialEq, Serialize, Debug)]
#[non_exhaustive]
pub struct PartitionRow {
    /// The range or slot as ASCII text, with `\xNN` for other bytes.
    pub keys: String,
    /// The lowest key of a range, in hexadecimal digits.
    pub start_hex: Option<String>,
    /// The exclusive end of a bounded range, in hexadecimal digits.
    pub end_hex: Option<String>,
    /// The partition's group.
    #[serde(flatten)]
    pub group: GroupRow,
    /// The size in bytes.
    pub bytes: Option<u64>,
    /// The rate of commands.
    pub writes_per_second: f64,
    /// The rate of queries.
    pub reads_per_second: f64,
    /// The number of locks that the table cannot resolve.
    pub stuck_locks: u64,
    /// The split or move in progress.
    pub work: Option<String>,
    /// The sort key for "problems first": 0 without a problem or work, and higher for a worse
    /// state.
    pub attention: u8,
}

impl PartitionTable {
    /// Creates the table of a report.
    pub fn new(report: &Report) -> Self {
        let planner = report
            .planner
            .iter()
            .flat_map(|it| it.last_error.iter().chain(&it.waits).chain(&it.actions));
        let sentences = |it: Condition| {
            format!(
                "{} {}",
                quorate_node::internal::sentence(&it.cause),
                quorate_node::internal::sentence(&it.remedy)
            )
        };
        Self {
            reporter: report.reporter.to_string(),
            epoch: report.epoch,
            problems: report.problems().into_iter().map(sentences).collect(),
            hosts: report.hosts.iter().map(HostRow::new).collect(),
            map: GroupRow::new(&report.map),
            partitions: report.partitions.iter().map(PartitionRow::new).collect(),
            planner: planner.cloned().collect(),
        }
    }

    /// Returns the gauges of the cluster, and those of the host `own`. No label names a partition,
    /// so the number of series is constant.
    fn gauges(&self, own: NodeId) -> Vec<Gauge> {
        let count = |holds: &dyn Fn(&PartitionRow) -> bool| {
            self.partitions.iter().filter(|it| holds(it)).count() as u64
        };
        let by_health =
            HEALTHS.map(|(_, name)| (vec![("health", name)], count(&|it| it.group.health == name)));
        let host = self.hosts.iter().find(|host| host.host == own.to_string());
        let stuck_locks = self
            .partitions
            .iter()
            .fold(0_u64, |sum, it| sum.saturating_add(it.stuck_locks));
        let plain = [
            (
                "quorate_partitions_changing",
                "Partitions with a split or a move in progress.",
                Some(count(&|it| it.work.is_some())),
            ),
            (
                "quorate_partition_bytes_max",
                "Size of the largest partition.",
                self.partitions.iter().filter_map(|it| it.bytes).max(),
            ),
            (
                "quorate_stuck_locks",
                "Locks that the table cannot resolve.",
                Some(stuck_locks),
            ),
            (
                "quorate_host_replicas",
                "Replicas of partitions on this host.",
                host.map(|host| host.replicas as u64),
            ),
            (
                "quorate_host_leaders",
                "Partitions that this host leads.",
                host.map(|host| host.leaders as u64),
            ),
        ];
        let mut gauges = vec![Gauge {
            name: "quorate_partitions",
            help: "Partitions of the cluster, by health.",
            samples: by_health.into(),
        }];
        for (name, help, value) in plain {
            if let Some(value) = value {
                let samples = vec![(Vec::new(), value)];
                gauges.push(Gauge {
                    name,
                    help,
                    samples,
                });
            }
        }
        gauges
    }
}

/// Each health of a group, with its name in JSON and in labels.
const HEALTHS: [(GroupHealth, &str); 5] = [
    (GroupHealth::Healthy, "healthy"),
    (GroupHealth::Unknown, "unknown"),
    (GroupHealth::UnderReplicated, "under_replicated"),
    (GroupHealth::NoLeader, "no_leader"),
    (GroupHealth::NoQuorum, "no_quorum"),
];

impl HostRow {
    fn new(host: &HostReport) -> Self {
        Self {
            host: host.id.to_string(),
            address: Some(host.address.clone()).filter(|address| !address.is_empty()),
            zone: host.zone.clone(),
            state: match host.state {
                HostState::Up => "up",
                HostState::Unreachable => "unreachable",
                _ => "no_statistics",
            },
            draining: host.is_draining,
            replicas: host.replicas,
            leaders: host.leaders,
            bytes: host.bytes,
        }
    }
}

impl GroupRow {
    fn new(group: &GroupReport) -> Self {
        let replica = |replica: &ReplicaReport| ReplicaRow {
            host: replica.host.to_string(),
            role: replica.role.to_string(),
            joining: replica.is_joining,
            leaving: replica.is_leaving,
            lag_entries: replica.lag_entries,
            problem: replica.problem.clone(),
        };
        Self {
            group: group.id.0,
            health: HEALTHS
                .iter()
                .find(|(health, _)| *health == group.health)
                .map_or("unknown", |(_, name)| name),
            leader: group.leader.map(|leader| leader.to_string()),
            lag_entries: group
                .replicas
                .iter()
                .filter_map(|replica| replica.lag_entries)
                .max(),
            replicas: group.replicas.iter().map(replica).collect(),
        }
    }
}

impl PartitionRow {
    fn new(partition: &PartitionReport) -> Self {
        let hex = |key: &quorate_partitions::Key| {
            key.0
                .iter()
                .fold(String::new(), |hex, byte| hex + &format!("{byte:02x}"))
        };
        let range = Span::range(&partition.span);
        let work = partition.work();
        // A worse state sorts higher. Level 1 is a healthy partition with work in progress, so
        // `has_problem` begins at 2.
        let attention = match partition.group.health {
            GroupHealth::NoQuorum => 6,
            GroupHealth::NoLeader => 5,
            _ if partition.stuck_locks > 0 => 4,
            GroupHealth::UnderReplicated => 3,
            GroupHealth::Healthy => u8::from(work.is_some()),
            _ => 2,
        };
        Self {
            keys: partition.span.to_string(),
            start_hex: range.map(|range| hex(&range.start)),
            end_hex: range.and_then(|range| range.end.as_ref()).map(hex),
            group: GroupRow::new(&partition.group),
            bytes: partition.bytes,
            writes_per_second: partition.writes_per_second,
            reads_per_second: partition.reads_per_second,
            stuck_locks: partition.stuck_locks,
            work,
            attention,
        }
    }

    /// Returns true if the partition is not known to be healthy, or has stuck locks.
    pub const fn has_problem(&self) -> bool {
        self.attention > 1
    }
}

/// The partitions of a host, with the last table.
struct CachedPartitions<S: Partition> {
    partitions: Partitions<S>,
    readiness: HostReadiness<S>,
    /// The last state, and the time of its collection.
    cached: Mutex<Option<(Instant, Arc<PartitionsState>)>>,
}

impl<S: Partition> CachedPartitions<S> {
    fn start(partitions: &Partitions<S>) -> Box<dyn PartitionsSource> {
        Box::new(Self {
            partitions: partitions.clone(),
            readiness: HostReadiness::start(partitions),
            cached: Mutex::new(None),
        })
    }
}

impl<S: Partition> PartitionsSource for CachedPartitions<S> {
    fn check_ready(&self) -> ReadFuture<'_> {
        Box::pin(self.readiness.check())
    }

    fn state(&self) -> PartitionsFuture<'_> {
        Box::pin(async {
            // Held during the collection, so that concurrent requests share it.
            let mut cached = self.cached.lock().await;
            if let Some((_, state)) = cached.as_ref().filter(|(at, _)| at.elapsed() < CACHE_TTL) {
                return Ok(state.clone());
            }
            let table = PartitionTable::new(
                &self
                    .partitions
                    .report()
                    .await
                    .map_err(|error| error.to_string())?,
            );
            let json = serde_json::to_vec(&table)
                .map_err(|error| error.to_string())?
                .into();
            let state = Arc::new(PartitionsState {
                json,
                gauges: table.gauges(self.partitions.id()),
            });
            *cached = Some((Instant::now(), state.clone()));
            Ok(state)
        })
    }
}

/// The host's replica of the map. Each call looks the replica up, because a recovery of the map
/// replaces it.
struct MapReplica<S: Partition>(Partitions<S>);

impl<S: Partition> StatusSource for MapReplica<S> {
    fn cluster(&self) -> String {
        StatusSource::cluster(&map_replica(&self.0))
    }

    fn health(&self) -> HealthFuture<'_> {
        Box::pin(async { map_replica(&self.0).health().await })
    }

    fn metric_families(&self) -> MetricsFuture<'_> {
        Box::pin(async { StatusSource::metric_families(&map_replica(&self.0)).await })
    }

    fn status(&self) -> Status {
        map_replica(&self.0).status()
    }

    fn report(&self, condition: Condition) -> Option<HealthCheckGuard> {
        StatusSource::report(&map_replica(&self.0), condition)
    }

    fn read(&self) -> ReadFuture<'_> {
        Box::pin(async { StatusSource::read(&map_replica(&self.0)).await })
    }

    fn supervise(&self, task: Task) -> Task {
        StatusSource::supervise(&map_replica(&self.0), task)
    }
}

impl StatusPageConfig {
    /// Opens a status page for a host with partitions. The page shows the group of the map, the
    /// hosts and the partitions. It holds a clone of `partitions`, and so keeps them running.
    ///
    /// # Errors
    /// As for [`open`](Self::open).
    pub async fn open_for_partitions<S: Partition>(
        self,
        address: impl ToSocketAddrs,
        partitions: &Partitions<S>,
    ) -> io::Result<StatusPage> {
        StatusPage::open_for_source(
            self,
            address,
            Arc::new(MapReplica(partitions.clone())),
            Some(CachedPartitions::start(partitions)),
        )
        .await
    }
}

impl StatusPage {
    /// Turns a [waiting](StatusPageConfig::open_waiting) page into the page of a host, like
    /// [`show`](Self::show).
    ///
    /// # Errors
    /// As for [`show`](Self::show); another error outside a tokio runtime.
    pub fn show_partitions<S: Partition>(
        &mut self,
        config: StatusPageConfig,
        partitions: &Partitions<S>,
    ) -> io::Result<()> {
        tokio::runtime::Handle::try_current().map_err(io::Error::other)?;
        let source = Arc::new(MapReplica(partitions.clone()));
        self.show_source(config, source, Some(CachedPartitions::start(partitions)))
    }
}

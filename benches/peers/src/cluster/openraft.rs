//! The parts of the openraft harness that versions 0.9 and 0.10 share.

use std::collections::VecDeque;
use std::fmt::{self, Debug, Display};
use std::ops::{Bound, RangeBounds};

use bytes::Bytes;

/// A command with a reference-counted payload.
// hiqlite enables the feature `serde` of openraft.
#[derive(Clone)]
#[cfg_attr(feature = "hiqlite", derive(serde::Serialize, serde::Deserialize))]
pub struct Command(pub Bytes);

impl Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Debug::fmt(self, f)
    }
}

/// An in-memory log that retains the newest `max` entries.
pub(super) struct Entries<E> {
    first: u64,
    entries: VecDeque<E>,
    max: usize,
}

impl<E: Clone> Entries<E> {
    pub(super) fn new(max: usize) -> Self {
        Self { first: 0, entries: VecDeque::new(), max }
    }

    fn position(&self, index: u64) -> usize {
        (index.saturating_sub(self.first) as usize).min(self.entries.len())
    }

    /// Returns the entries in `range`, or `None` if the first entry of the range was dropped.
    pub(super) fn read(&self, range: impl RangeBounds<u64>) -> Option<Vec<E>> {
        let begin = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index + 1,
            Bound::Unbounded => self.first,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => self.position(*index + 1),
            Bound::Excluded(index) => self.position(*index),
            Bound::Unbounded => self.entries.len(),
        };
        let position = self.position(begin);
        (begin >= self.first).then(|| self.entries.range(position..end.max(position)).cloned().collect())
    }

    pub(super) fn last(&self) -> Option<&E> {
        self.entries.back()
    }

    pub(super) fn append(&mut self, entries: impl IntoIterator<Item = E>) {
        self.entries.extend(entries);
        let old = self.entries.len().saturating_sub(self.max);
        self.entries.drain(..old);
        self.first += old as u64;
    }

    /// Removes the entry at index `from` and all later entries.
    pub(super) fn truncate(&mut self, from: u64) {
        self.entries.truncate(from.saturating_sub(self.first) as usize);
    }

    /// Removes all entries up to and including index `upto`.
    pub(super) fn purge(&mut self, upto: u64) {
        self.entries.drain(..self.position(upto + 1));
        self.first = self.first.max(upto + 1);
    }
}

/// Defines the log, the network and the `Cluster` implementation for one version of openraft. The calling module provides the type aliases,
/// and passes its method `write_many`.
macro_rules! cluster_of_openraft {
    ($write_many:item) => {
        struct LogData {
            vote: Option<Vote>,
            purged: Option<LogId>,
            entries: Entries<Entry>,
        }

        /// The log of one node.
        #[derive(Clone)]
        struct Log(Arc<Mutex<LogData>>);

        impl Log {
            fn new(entries_max: usize) -> Self {
                let entries = Entries::new(entries_max);
                Self(Arc::new(Mutex::new(LogData { vote: None, purged: None, entries })))
            }

            fn with<T>(&self, what: impl FnOnce(&mut LogData) -> T) -> T {
                what(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
            }
        }

        /// All nodes by id. The map is set after all nodes have started.
        type NodeMap = Arc<OnceLock<BTreeMap<u64, Node>>>;

        /// The factory of [`Link`]s.
        struct LinkFactory(NodeMap);

        /// A connection to another node, which sends each RPC as a direct function call.
        struct Link {
            target: u64,
            nodes: NodeMap,
        }

        impl RaftNetworkFactory<Types> for LinkFactory {
            type Network = Link;

            async fn new_client(&mut self, target: u64, _node: &BasicNode) -> Link {
                Link { target, nodes: self.0.clone() }
            }
        }

        /// A cluster of 3 openraft nodes, with a handle of the leader.
        #[derive(Clone)]
        pub struct Nodes {
            all: Arc<BTreeMap<u64, Node>>,
            leader: Node,
        }

        impl Cluster for Nodes {
            async fn start(log_entries_max: usize) -> Result<Self, Failure> {
                let config = Config {
                    heartbeat_interval: 100,
                    election_timeout_min: 1000,
                    election_timeout_max: 2000,
                    max_payload_entries: 4096,
                    snapshot_policy: SnapshotPolicy::Never,
                    ..Config::default()
                };
                let config = Arc::new(config.validate()?);
                let node_map = NodeMap::default();
                let mut all = BTreeMap::new();
                for id in 1..=3 {
                    let network = LinkFactory(node_map.clone());
                    let (log, machine) = (Log::new(log_entries_max), Sink::default());
                    all.insert(id, Raft::new(id, config.clone(), network, log, machine).await?);
                }
                node_map.set(all.clone()).map_err(|_| "the node map was already set")?;
                let members: BTreeMap<u64, BasicNode> =
                    (1..=3).map(|id| (id, BasicNode::default())).collect();
                all[&1].initialize(members).await?;
                all[&1].wait(None).metrics(|metrics| metrics.current_leader.is_some(), "a leader").await?;
                let leader = all[&1].current_leader().await.ok_or("no leader was elected")?;
                let nodes = Self { leader: all[&leader].clone(), all: Arc::new(all) };
                // On several threads, version 0.10 reports a leader before that leader accepts writes.
                let deadline = std::time::Instant::now() + CATCH_UP_TIMEOUT;
                while let Err(error) = nodes.write(Bytes::from_static(b"first")).await {
                    if std::time::Instant::now() > deadline {
                        return Err(error);
                    }
                    tokio::time::sleep(std::time::Duration::from_millis(1)).await;
                }
                Ok(nodes)
            }

            async fn write(&self, command: Bytes) -> Result<(), Failure> {
                Ok(self.leader.client_write(Command(command)).await.map(drop)?)
            }

            $write_many

            async fn stop(self) -> Result<(), Failure> {
                let last = Some(self.leader.client_write(Command(Bytes::new())).await?.log_id);
                for node in self.all.values() {
                    node.wait(Some(CATCH_UP_TIMEOUT))
                        .metrics(|metrics| metrics.last_applied >= last, "all writes")
                        .await?;
                }
                for node in self.all.values() {
                    let _ = node.shutdown().await;
                }
                Ok(())
            }
        }
    };
}

pub(super) use cluster_of_openraft;

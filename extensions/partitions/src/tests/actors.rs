//! The tasks that run on each simulated host besides its partitions: a client, an auditor, and an
//! operator.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use quorate_consensus_api::{Engine, GroupId, NodeId};
use quorate_node::internal::HostInternals;
use quorate_node::{Host, NodeConfig};
use quorate_storage_file::SharedFileLog;
use quorate_testkit::Random;
use quorate_testkit::hosts::{Boot, BootError, Process};
use quorate_testkit::linearizability::Call;
use quorate_tests::simulation::nemesis::FaultState;
use quorate_tests::simulation::partitions::HostProgram;

use super::properties::{History, LOG_RETAINED, ONCE, Write, WriteOutcome};
use super::table::{Append, Lookup, Rows, Table};
use super::votes::VoteChecker;
use crate::{Error, Key, KeyRange, Partition, Partitions, PartitionsBuilder, Span};

const KEYS: u8 = 16;

/// Returns the keys `a` to `p`.
pub(crate) fn all_keys() -> impl Iterator<Item = Key> {
    (0..KEYS).map(|letter| vec![b'a' + letter].into())
}

fn any_key(random: &mut Random) -> Key {
    all_keys().nth(random.below(KEYS.into()) as usize).unwrap()
}

/// The tests' handle to one incarnation of a host.
pub(crate) struct Actor<S: Partition = Table> {
    pub(crate) partitions: Partitions<S>,
    pub(crate) process: Process,
    pub(crate) history: Arc<Mutex<History>>,
    pub(crate) fault_state: FaultState,
    pub(crate) host: Host<(), ()>,
}

impl<S: Partition> Clone for Actor<S> {
    fn clone(&self) -> Self {
        Self {
            partitions: self.partitions.clone(),
            process: self.process.clone(),
            history: self.history.clone(),
            fault_state: self.fault_state.clone(),
            host: self.host.clone(),
        }
    }
}

impl<S: Partition> Actor<S> {
    fn partitions(&self) -> &Partitions<S> {
        &self.partitions
    }

    fn keys() -> Vec<Vec<u8>> {
        all_keys().map(|key| key.as_ref().to_vec()).collect()
    }
}

impl<S: Partition> HostProgram for Actor<S> {
    fn quiescent_groups(&self) -> usize {
        self.host.status().quiescent
    }

    quorate_tests::partition_methods!();
}

impl<S: Partition<Query = Lookup, Answer = Rows>> Actor<S> {
    /// Starts a host, and the partitions that `open` describes.
    pub(crate) async fn start<E: Engine>(
        boot: Boot<SharedFileLog>,
        history: Arc<Mutex<History>>,
        fault_state: FaultState,
        group_config: NodeConfig,
        open: impl FnOnce(&Host<(), E>) -> PartitionsBuilder<S, (), E>,
    ) -> Result<Self, BootError> {
        let process = boot.process.clone();
        let map = Arc::new(OnceLock::new());
        let check_votes = |storage| VoteChecker {
            storage,
            host: process.id(),
            history: history.clone(),
            map: map.clone(),
        };
        let host = fault_state
            .start_host(boot, group_config, check_votes)
            .await?;
        let partitions = open(&host).start()?;
        map.get_or_init(|| partitions.context().latest.clone());
        Ok(Self {
            partitions,
            process,
            history,
            fault_state,
            host: host.erased(),
        })
    }

    pub(crate) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap()
    }

    /// Scans all keys, and records the reads.
    pub(crate) async fn scan(&self) -> Result<Rows, Error> {
        let invoked = self.process.stamp();
        let parts = self
            .partitions
            .scan(KeyRange::all(), |span: &Span| Lookup::Rows(span.bounds()))
            .await?;
        Ok(self.record_reads(invoked, parts))
    }

    /// Records the rows of all partitions as a read of each key, so that a missed or stale key is
    /// detected. Returns the rows.
    pub(crate) fn record_reads(&self, invoked: u64, parts: Vec<Rows>) -> Rows {
        let count: usize = parts.iter().map(Rows::len).sum();
        let rows: Rows = parts.into_iter().flatten().collect();
        if count != rows.len() {
            self.history()
                .record_violation(ONCE, "a key is in two partitions".to_owned());
        }
        for key in all_keys() {
            let last_value = rows.get(&key).and_then(|values| values.last()).copied();
            self.history()
                .reads
                .push((key, Call::read(invoked, self.process.stamp(), last_value)));
        }
        rows
    }

    /// Removes the log of `group` with its votes, as if the disk had lost it.
    pub(crate) async fn lose_log(&self, group: GroupId) {
        self.host.remove(group).await.unwrap();
        self.history()
            .votes_by_replica
            .remove(&(self.process.id(), group));
    }
}

impl Actor {
    pub(crate) async fn write(&self, keys: Vec<Key>) -> Result<(), Error> {
        let value = {
            let writes = &mut self.history().writes;
            writes.push(Write {
                keys: keys.clone(),
                invoked: self.process.stamp(),
                outcome: WriteOutcome::Unknown,
            });
            writes.len() - 1
        };
        let outcome = self.partitions.propose(Append(keys, value as u64)).await;
        self.history().writes[value].outcome = match &outcome {
            Ok(position) => WriteOutcome::Acknowledged {
                at: self.process.stamp(),
                position: *position,
            },
            Err(error) if error.may_have_happened() => WriteOutcome::Unknown,
            Err(_) => WriteOutcome::Refused,
        };
        outcome.map(drop)
    }

    pub(crate) async fn read(&self, key: Key) -> Result<Option<u64>, Error> {
        let invoked = self.process.stamp();
        let last_value = self
            .partitions
            .query(Lookup::Last(key.clone()))
            .await?
            .get(&key)
            .map(|last| last[0]);
        self.history()
            .reads
            .push((key, Call::read(invoked, self.process.stamp(), last_value)));
        Ok(last_value)
    }

    /// Records this host's map, and the spans of the groups with a local replica.
    pub(crate) async fn audit(&self) {
        let context = self.partitions.context();
        let map = self.partitions.map();
        let mut spans = Vec::new();
        self.history().record_map(map.clone());
        let groups: Vec<GroupId> = map.groups().map(|(group, _)| group).collect();
        for group in groups.into_iter().rev() {
            if let Some(replica) = context
                .replica(group)
                .filter(|replica| replica.known_leader().is_some())
                && let Ok(Some(span)) = replica.read(|shard| shard.span().cloned()).await
            {
                spans.push((group, span));
            }
        }
        self.history().check_spans(&spans);
    }

    /// Records a violation if a voter on this host has another log than its group expects, unless
    /// the nemesis removed the log.
    pub(crate) fn audit_logs(&self) {
        let context = self.partitions.context();
        let map = self.partitions.map();
        for (group, _) in map
            .groups()
            .filter(|(_, placement)| placement.is_settled_on(context.id))
        {
            if context.presence(group).lacks_log.is_some()
                && !self.history().wiped.contains(&context.id)
                && self.fault_state.host_with_lost_log(group) != Some(context.id)
            {
                self.history().record_violation(
                    LOG_RETAINED,
                    format!("host {} has another log of group {group}", context.id),
                );
            }
        }
    }

    fn record_planner_actions(&self) {
        let Some(planner) = self.partitions.context().statistics.planner().clone() else {
            return;
        };
        let counts = [
            planner.transfers,
            planner.moves,
            planner.splits,
            planner.replacements,
        ];
        self.history()
            .planner_actions
            .iter_mut()
            .zip(counts)
            .for_each(|(has, count)| *has |= count > 0);
    }

    async fn sleep_and_continue(&self, random: &mut Random, millis_max: u64) -> bool {
        self.process
            .sleep(Duration::from_millis(random.between(1, millis_max)))
            .await;
        while self.fault_state.are_clients_paused() {
            self.process
                .sleep(Duration::from_millis(random.between(1, millis_max)))
                .await;
        }
        !self.history().is_over
    }

    pub(crate) async fn run_client(self) {
        let mut random = self.process.random("client");
        while self.sleep_and_continue(&mut random, 400).await {
            let key = any_key(&mut random);
            let other = any_key(&mut random);
            // The history records the outcomes.
            match random.below(20) {
                0 => _ = self.scan().await,
                1 => self.audit().await,
                2 | 3 if key != other => _ = self.write(vec![key, other]).await,
                4..12 => _ = self.write(vec![key]).await,
                _ => _ = self.read(key).await,
            }
            self.history().record_map(self.partitions.map());
            self.audit_logs();
            self.record_planner_actions();
        }
    }

    /// Makes random splits, moves, and changes of hosts and of the replication factor. Every host
    /// runs an operator, and none waits for completion, so changes overlap.
    pub(crate) async fn run_operator(self, hosts: u64) {
        let mut random = self.process.random("operator");
        let partitions = &self.partitions;
        while self.sleep_and_continue(&mut random, 8_000).await {
            let map = partitions.map();
            let key = any_key(&mut random);
            let host = NodeId(random.between(1, hosts));
            let kind = random.below(10);
            let group = map
                .group_of(key.as_ref())
                .filter(|_| !random.one_in(6))
                .unwrap_or(GroupId::ZERO);
            let from = map
                .placement(group)
                .and_then(|placement| random.pick(placement.hosts()))
                .copied();
            let change = async {
                match (kind, from) {
                    (0..3, _) => partitions.split(key.clone()).await,
                    (3..7, Some(from)) => partitions.move_replica(group, from, host).await,
                    (7, _) => partitions.drain(host).await,
                    (8, _) => partitions.run(&partitions.plan().await?).await,
                    // Fewer replicas would not survive a lost log.
                    (9, _) if host.0 % 2 == 1 => {
                        partitions.set_copies(3 + usize::from(key.0[0] % 3)).await
                    }
                    _ => partitions.add_host(host, "").await,
                }
            };
            let outcome = self.process.timeout(Duration::from_secs(1), change).await;
            self.process.log(format_args!(
                "change {kind} of {key}, {group}, {from:?}, {host}: {outcome:?}"
            ));
        }
    }
}

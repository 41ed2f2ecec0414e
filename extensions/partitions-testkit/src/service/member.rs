//! [`Member`]: the client and the operator that run beside each host.

use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{Failure, NodeId};
use quorate_node::IdempotencyKey;
use quorate_partitions::{Error, Key, Partition, Partitions};
use quorate_testkit::Random;
use quorate_testkit::hosts::Process;
use quorate_testkit::internal::{Shared, Source, Tagged};

use super::history::History;
use super::program::{Command, Program, Storage};
use crate::instance::{decode, encode, successor};

/// The time before the first fault and the first change, in which the cluster gets some state.
pub(super) const WARM_UP: Duration = Duration::from_secs(3);
/// Maximum pause between two requests of a client, in milliseconds.
const PAUSE_MILLIS_MAX: u64 = 200;
/// Maximum pause between two changes of an operator, in milliseconds.
const CHANGE_PAUSE_MILLIS_MAX: u64 = 5000;
/// The time for which a client or an operator usually waits.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The number of ranges from which on the operators only move replicas.
const RANGES_MAX: usize = 5;

/// A host's partitions and their surroundings, from one start of its process until that process
/// ends.
pub(super) struct Member<K: Storage> {
    pub(super) partitions: Partitions<K::Probe>,
    pub(super) process: Process,
    pub(super) program: Arc<Program<K>>,
    pub(super) history: Shared<History<K::State>>,
}

impl<K: Storage> Clone for Member<K> {
    fn clone(&self) -> Self {
        Self {
            partitions: self.partitions.clone(),
            process: self.process.clone(),
            program: self.program.clone(),
            history: self.history.clone(),
        }
    }
}

/// The reason why a request has not succeeded. The history has the violation, if there is one.
pub(super) type Unsuccessful = String;

impl<K: Storage> Member<K> {
    pub(super) fn history(&self) -> MutexGuard<'_, History<K::State>> {
        self.history.lock()
    }

    /// Runs `check` on the history, and records its failure as a violation.
    fn check<T>(
        &self,
        check: impl FnOnce(&mut History<K::State>) -> Result<T, Failure>,
    ) -> Result<T, Unsuccessful> {
        let history = &mut *self.history();
        let result = check(history);
        let checked = history.checked(result);
        checked.ok_or_else(|| "a check has failed".to_owned())
    }

    /// Sleeps for a random time. Returns false if the faults have stopped.
    async fn pause(&self, rng: &mut Random, millis_max: u64) -> bool {
        let pause = Duration::from_millis(rng.between(1, millis_max));
        self.process.sleep(pause).await;
        !self.process.is_recovery_phase()
    }

    /// Sends requests to this host until the faults stop.
    pub(super) async fn run_client(self) {
        let mut rng = self.process.random("client");
        while self.pause(&mut rng, PAUSE_MILLIS_MAX).await {
            // A client that gives up early leaves its request in flight.
            let gives_up = rng.one_in(6);
            let timeout = if gives_up {
                Duration::from_millis(rng.below(10))
            } else {
                TIMEOUT
            };
            let request = async {
                match rng.below(8) {
                    0..3 => self.read(&self.draw_query(&mut rng)?).await,
                    3..5 => self.write_with_key(&mut rng).await,
                    _ => self.write(&mut rng).await,
                }
            };
            self.process.timeout(timeout, request).await;
        }
    }

    fn draw_query(&self, rng: &mut Random) -> Result<Bytes, Unsuccessful> {
        let seen = self.history().exchanges.seen();
        let query = (self.program.query)(rng, &seen);
        self.check(|_| encode(&query))
    }

    /// Returns the number and the command of a new request.
    fn draw_command(&self, rng: &mut Random) -> Result<(u64, Bytes), Unsuccessful> {
        let seen = self.history().exchanges.seen();
        let command = (self.program.command)(rng, &seen);
        self.check(|history| {
            if K::State::keys(&command).into_iter().next().is_none() {
                let problem = "a command declares no key, so no client can send it; return its keys from `keys`, or do not draw it";
                return Err(Failure(problem.to_owned()));
            }
            Ok((history.next_request(), encode(&command)?))
        })
    }

    fn tag(&self, request: u64, command: &Bytes) -> Result<Tagged<Command<K>>, Unsuccessful> {
        Ok(Tagged {
            source: Source::Request(request),
            command: self.check(|_| decode(command))?,
        })
    }

    /// Proposes a new command.
    pub(super) async fn write(&self, rng: &mut Random) -> Result<(), Unsuccessful> {
        let (request, command) = self.draw_command(rng)?;
        match self.partitions.propose(self.tag(request, &command)?).await {
            Ok(response) => self.check(|history| history.record_response(request, &response)),
            Err(error) if error.may_have_happened() => Err(error.to_string()),
            Err(error) => {
                let history = &mut *self.history();
                if error == Error::Apart {
                    history.findings.count("commands with keys apart");
                }
                history.record_rejection(request, &error);
                Err(error.to_string())
            }
        }
    }

    /// Proposes a new command with an idempotency key, or repeats such a request of any host.
    async fn write_with_key(&self, rng: &mut Random) -> Result<(), Unsuccessful> {
        let earlier = rng.pick(&self.history().keyed_requests).cloned();
        let (request, command) = if let Some(earlier) = earlier.filter(|_| rng.one_in(2)) {
            earlier
        } else {
            let new = self.draw_command(rng)?;
            self.history().keyed_requests.push(new.clone());
            new
        };
        let key = IdempotencyKey::new(request.to_string()).map_err(|error| error.to_string())?;
        let tagged = self.tag(request, &command)?;
        let result = self.partitions.propose_with_key(&key, tagged).await;
        let keyed = result.map_err(|error| error.to_string())?;
        if keyed.is_replayed {
            self.history().findings.count("responses replayed");
        }
        self.check(|history| history.record_response(request, &keyed.response))
    }

    /// Runs an encoded query. A query whose keys are apart has no answer to check.
    pub(super) async fn read(&self, query: &Bytes) -> Result<(), Unsuccessful> {
        let host = self.process.id();
        let query = self.check(|history| {
            let query = decode(query)?;
            history.begin_read(host, &query).map(|()| query)
        })?;
        match self.partitions.query(query).await {
            Ok(answer) => self.check(|history| history.end_read(host, &answer)),
            Err(Error::Apart) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Splits ranges and moves replicas until the faults stop. Every host runs an operator, and none
    /// waits for long, so the changes overlap.
    pub(super) async fn run_operator(self) {
        let mut rng = self.process.random("operator");
        let process = &self.process;
        process.sleep(WARM_UP.saturating_sub(process.now())).await;
        while self.pause(&mut rng, CHANGE_PAUSE_MILLIS_MAX).await {
            let ranges = self.partitions.map().partitions().len();
            let change = async {
                if ranges < RANGES_MAX && rng.one_in(3) {
                    self.split(&mut rng).await
                } else {
                    self.move_replica(&mut rng).await
                }
            };
            self.process.timeout(TIMEOUT, change).await;
        }
    }

    /// Splits a range at a key of the commands, or just above such a key. Does nothing for hash
    /// partitions.
    pub(super) async fn split(&self, rng: &mut Random) -> Result<(), Unsuccessful> {
        let map = self.partitions.map();
        let is_inside = |key: &Key| {
            let partition = map.partition_of(key.as_ref());
            let range = partition.and_then(|partition| partition.span.range());
            range.is_some_and(|range| range.start != *key)
        };
        let mut keys: Vec<Key> = self.history().keys.iter().cloned().collect();
        keys.retain(is_inside);
        let Some(key) = rng.pick(&keys) else {
            return Ok(());
        };
        let at = if rng.one_in(4) {
            successor(key)
        } else {
            key.clone()
        };
        self.process
            .log(format_args!("a split at {at} is requested"));
        self.partitions.split(at).await.map_err(|it| it.to_string())
    }

    /// Moves a replica of a random partition to a host without a replica.
    pub(super) async fn move_replica(&self, rng: &mut Random) -> Result<(), Unsuccessful> {
        let map = self.partitions.map();
        let mut draw = || {
            let group = rng.pick(map.partitions())?.group;
            let hosts = map.placement(group)?.hosts();
            let others: Vec<NodeId> = map.hosts().filter(|it| !hosts.contains(it)).collect();
            Some((group, *rng.pick(hosts)?, *rng.pick(&others)?))
        };
        let (group, from, to) = draw().ok_or("the map has no replica that can move")?;
        self.process.log(format_args!(
            "a move of group {group} from host {from} to host {to} is requested"
        ));
        let moved = self.partitions.move_replica(group, from, to).await;
        moved.map_err(|error| error.to_string())
    }
}

//! Remote clients in the simulator. Each host runs a client and a service, and [`Ports`] replaces
//! the client port between them.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use quorate_client::{Extension, Permission};
use quorate_consensus_api::{Error as CallError, NodeId, Payload};
use quorate_testkit::Random;
use quorate_testkit::hosts::{Process, Simulation};
use quorate_testkit::linearizability::Call;

use super::actors::{Actor, all_keys};
use super::properties::{CONVERGES, ONCE, Write, WriteOutcome};
use super::table::{Append, Lookup, Rows, Table};
use super::world::TestEngine::{MultiPaxos, Paxos, Raft};
use super::world::{ClusterSpec, SECOND, TestEngine, Violations, World};
use super::{assert_no_violation, seeds};
use crate::remote::connection::{Connection, Connector};
use crate::remote::protocol::{Request, Response};
use crate::remote::service::Service;
use crate::{Error, Key, KeyRange, RemoteConfig, RemotePartitions, Span};

/// Interval at which services look for requests, and clients for responses.
const POLL: Duration = Duration::from_millis(5);
const BROKEN: CallError = CallError::outcome_unknown("the connection broke");

type Slot = Arc<Mutex<Option<Response>>>;
type Queue = VecDeque<(Request, Slot)>;

/// The simulated client ports.
#[derive(Clone, Default)]
struct Ports {
    /// The queue of requests at the address of each running host.
    queues: Arc<Mutex<BTreeMap<String, Queue>>>,
    /// If true, clients can neither connect nor receive responses.
    is_cut: Arc<AtomicBool>,
}

/// Closes a port when its process dies.
struct OpenPort(Ports, String);

impl Drop for OpenPort {
    fn drop(&mut self) {
        self.0.queues.lock().unwrap().remove(&self.1);
    }
}

fn address(host: NodeId) -> String {
    format!("host-{host}:6400")
}

impl Ports {
    fn is_open(&self, host: NodeId) -> bool {
        self.queues.lock().unwrap().contains_key(&address(host))
    }

    /// Starts the service on every running host that has no service. Returns those hosts.
    fn open_all(&self, sim: &mut Simulation<Actor>) -> Vec<NodeId> {
        let mut hosts = sim.nodes();
        hosts.retain(|host| sim.process(*host).is_some() && !self.is_open(*host));
        for host in &hosts {
            self.queues
                .lock()
                .unwrap()
                .insert(address(*host), VecDeque::new());
            let port = OpenPort(self.clone(), address(*host));
            sim.spawn(*host, |actor, _| serve(actor, port));
        }
        hosts
    }

    /// Connects a client that knows only hosts 1 and 2. One in `loss_odds` connections breaks
    /// before the response arrives.
    async fn connect(
        &self,
        process: &Process,
        loss_odds: u64,
    ) -> Result<RemotePartitions<Table>, Error> {
        let ports = self.clone();
        let own_process = process.clone();
        let random = Arc::new(Mutex::new(process.random("remote connections")));
        let client_id = random.lock().unwrap().next().into();
        let connector: Connector = Box::new(move |address| {
            let ports = ports.clone();
            let process = own_process.clone();
            let random = random.clone();
            Arc::new(SimulatedConnection {
                ports,
                address: address.to_owned(),
                process,
                random,
                loss_odds,
            })
        });
        let config = RemoteConfig::default()
            .attempt_timeout(SECOND)
            .refresh_interval(SECOND / 2);
        let seeds = [1, 2].map(NodeId).map(address);
        RemotePartitions::connect(
            connector,
            &seeds,
            Arc::new(process.clock()),
            config,
            client_id,
        )
        .await
    }
}

async fn serve(actor: Actor, port: OpenPort) {
    let advertised = port.1.clone();
    let map_replica = actor.partitions.context().map_replica();
    let _check = map_replica
        .add_health_check(move |findings| findings.client_address = Some(advertised.clone()));
    let service = Arc::new(Service::new(actor.partitions.with_type(), None));
    loop {
        let requests = std::mem::take(port.0.queues.lock().unwrap().get_mut(&port.1).unwrap());
        for (request, slot) in requests {
            let service = service.clone();
            tokio::spawn(async move {
                let response = service.handle(request, Permission::Write).await;
                *slot.lock().unwrap() = Some(response.round_trip().unwrap());
            });
        }
        actor.process.sleep(POLL).await;
    }
}

struct SimulatedConnection {
    ports: Ports,
    address: String,
    process: Process,
    random: Arc<Mutex<Random>>,
    loss_odds: u64,
}

impl Connection for SimulatedConnection {
    fn call(&self, request: &Request) -> BoxFuture<'_, Result<Response, CallError>> {
        let request = request.clone().round_trip().unwrap();
        let slot = Slot::default();
        let is_cut = || self.ports.is_cut.load(Relaxed);
        Box::pin(async move {
            match self
                .ports
                .queues
                .lock()
                .unwrap()
                .get_mut(&self.address)
                .filter(|_| !is_cut())
            {
                Some(queue) => queue.push_back((request, slot.clone())),
                None => return Err(CallError::unreachable(&self.address, "connection refused")),
            }
            // A connection breaks while the request is executed, or afterwards.
            let [breaks, is_early] =
                [self.loss_odds, 2].map(|odds| self.random.lock().unwrap().one_in(odds));
            loop {
                self.process.sleep(POLL).await;
                let response = slot.lock().unwrap().take();
                match response {
                    _ if is_cut() || (breaks && (is_early || response.is_some())) => {
                        return Err(BROKEN);
                    }
                    Some(response) => return Ok(response),
                    None => {}
                }
            }
        })
    }
}

/// A remote client that records its operations in the history.
struct RemoteActor {
    actor: Actor,
    client: RemotePartitions<Table>,
}

impl RemoteActor {
    async fn write(&self, keys: Vec<Key>, is_exactly_once: bool) -> Result<usize, Error> {
        let history = &self.actor.history;
        let process = &self.actor.process;
        let value = {
            let writes = &mut history.lock().unwrap().writes;
            writes.push(Write {
                keys: keys.clone(),
                invoked: process.stamp(),
                outcome: WriteOutcome::Unknown,
            });
            writes.len() - 1
        };
        let command = Append(keys, value as u64);
        let outcome = if is_exactly_once {
            self.client.propose(command).await
        } else {
            self.client.propose_at_most_once(command).await
        };
        history.lock().unwrap().writes[value].outcome = match &outcome {
            Ok(position) => WriteOutcome::Acknowledged {
                at: process.stamp(),
                position: *position,
            },
            Err(error) if error.may_have_happened() => WriteOutcome::Unknown,
            Err(_) => WriteOutcome::Refused,
        };
        outcome
    }

    async fn read(&self, key: Key) -> Option<()> {
        let invoked = self.actor.process.stamp();
        let rows = self.client.query(Lookup::Last(key.clone())).await.ok()?;
        self.record_reads([key], &rows, invoked);
        Some(())
    }

    async fn scan(&self) -> Option<()> {
        let invoked = self.actor.process.stamp();
        let lookup =
            |span: &Span| Lookup::Rows(span.range().cloned().unwrap_or_else(KeyRange::all));
        let parts = self.client.scan(KeyRange::all(), lookup).await.ok()?;
        let count: usize = parts.iter().map(Rows::len).sum();
        let rows: Rows = parts.into_iter().flatten().collect();
        if count != rows.len() {
            self.actor
                .history
                .lock()
                .unwrap()
                .record_violation(ONCE, "a remote scan has a key twice".to_owned());
        }
        self.record_reads(all_keys(), &rows, invoked);
        Some(())
    }

    fn record_reads(&self, keys: impl IntoIterator<Item = Key>, rows: &Rows, invoked: u64) {
        for key in keys {
            let last_value = rows.get(&key).and_then(|values| values.last()).copied();
            let read = Call::read(invoked, self.actor.process.stamp(), last_value);
            self.actor.history.lock().unwrap().reads.push((key, read));
        }
    }

    /// Sends random requests until the run is over. Counts the acknowledged writes in
    /// `acknowledged`.
    async fn run(&self, name: &str, acknowledged: &Mutex<usize>) {
        let keys = all_keys().collect::<Vec<_>>();
        let mut random = self.actor.process.random(name);
        while !self.actor.history.lock().unwrap().is_over {
            let [key, other] = [(); 2].map(|()| random.pick(&keys).unwrap().clone());
            let written = match random.below(10) {
                0 => self.scan().await.and(None),
                1 if key != other => self.write(vec![key, other], true).await.ok(),
                2 => self.write(vec![key], false).await.ok(),
                3..7 => self.write(vec![key], true).await.ok(),
                _ => self.read(key).await.and(None),
            };
            *acknowledged.lock().unwrap() += usize::from(written.is_some());
            self.actor
                .process
                .sleep(Duration::from_millis(random.between(1, 600)))
                .await;
        }
    }
}

/// Runs remote clients with operators and random faults. Returns the violations, and the number of
/// acknowledged writes.
fn random_faults(engine: TestEngine, seed: u64) -> (Violations, usize) {
    let slots = (seed % 3 == 2).then_some(3);
    let spec = ClusterSpec {
        first_hosts: 4,
        slots,
        has_operators: true,
        ..ClusterSpec::quiet(5)
    };
    let mut world = World::new(engine, seed, spec);
    let ports = Ports::default();
    let acknowledged = Arc::new(Mutex::new(0));
    world
        .sim
        .spawn(1, async |actor, _| actor.partitions.add_host(5, "").await);
    let start = |sim: &mut Simulation<Actor>| {
        for host in ports.open_all(sim) {
            let ports = ports.clone();
            let acknowledged = acknowledged.clone();
            sim.spawn(host, async move |actor, process| {
                let Ok(client) = ports.connect(&process, 8).await else {
                    return;
                };
                let remote = RemoteActor { actor, client };
                join_all(["remote 1", "remote 2"].map(|name| remote.run(name, &acknowledged)))
                    .await;
            });
        }
    };
    world.sim.run_for(SECOND);
    start(&mut world.sim);
    world.run_with_faults(15 * SECOND, start);
    let violations = world.finish();
    (violations, *acknowledged.lock().unwrap())
}

fn check_random_faults(engine: TestEngine, seeds: Range<u64>) {
    let mut acknowledged = 0;
    for seed in seeds {
        let (violations, count) = random_faults(engine, seed);
        assert_no_violation(format_args!("seed {seed}"), violations);
        acknowledged += count;
    }
    println!("{acknowledged} remote writes were acknowledged");
    assert!(acknowledged > 0, "no remote write was acknowledged");
}

#[test]
fn remote_clients_under_random_faults_keep_properties() {
    check_random_faults(Raft, seeds(0..1));
}

#[test]
#[ignore = "takes long"]
fn remote_clients_with_many_seeds_keep_properties() {
    check_random_faults(Raft, seeds(1..6));
    check_random_faults(MultiPaxos, seeds(0..6));
}

#[test]
#[ignore = "takes long"]
fn remote_clients_on_paxos_keep_properties() {
    check_random_faults(Paxos, seeds(0..6));
}

/// Every third connection breaks, while a range splits. The hosts are healthy, so every
/// exactly-once command must be acknowledged.
pub(super) fn broken_connections() -> Violations {
    let mut world = World::filled(Raft, 1, ClusterSpec::quiet(4));
    let ports = Ports::default();
    ports.open_all(&mut world.sim);
    world.sim.spawn(1, async |actor, process| {
        process.sleep(SECOND / 10).await;
        actor.partitions.split("i").await
    });
    world.on(4, async move |actor| {
        let client = ports.connect(&actor.process, 3).await.unwrap();
        let remote = RemoteActor { actor, client };
        for _ in 0..4 {
            let outcomes = join_all(all_keys().map(|key| remote.write(vec![key], true))).await;
            if let Some(error) = outcomes.into_iter().find_map(Result::err) {
                remote
                    .actor
                    .history
                    .lock()
                    .unwrap()
                    .record_violation(CONVERGES, error.to_string());
            }
            join_all(all_keys().map(|key| remote.write(vec![key], false))).await;
        }
    });
    world.finish()
}

#[test]
fn remote_command_with_broken_connections_is_applied_once() {
    assert_no_violation("Raft", broken_connections());
}

/// The response to a command is lost, and then the client reaches no host until the command times
/// out.
pub(super) fn lost_response_then_outage() -> Violations {
    let mut world = World::filled(Raft, 1, ClusterSpec::quiet(4));
    let ports = Ports::default();
    ports.open_all(&mut world.sim);
    world.on(4, async move |actor| {
        let remote = RemoteActor {
            client: ports.connect(&actor.process, u64::MAX).await.unwrap(),
            actor,
        };
        // The services take the request, but the client gets neither a response nor another
        // connection.
        let close = async {
            remote.actor.process.sleep(POLL / 2).await;
            ports.is_cut.store(true, Relaxed);
        };
        futures::future::join(remote.write(vec!["a".into()], true), close)
            .await
            .0
            .unwrap_err();
    });
    world.finish()
}

#[test]
fn remote_command_without_response_has_unknown_outcome() {
    assert_no_violation("Raft", lost_response_then_outage());
}

#[test]
fn remote_query_during_outage_returns_most_informative_error() {
    let mut world = World::filled(Raft, 1, ClusterSpec::quiet(4));
    let ports = Ports::default();
    ports.open_all(&mut world.sim);
    let error = world.on(4, async move |actor| {
        let client = ports.connect(&actor.process, u64::MAX).await.unwrap();
        // The first attempt reaches a host, and all later connections are refused.
        let close = async {
            actor.process.sleep(POLL / 2).await;
            ports.is_cut.store(true, Relaxed);
        };
        futures::future::join(client.query(Lookup::Last("a".into())), close)
            .await
            .0
            .unwrap_err()
    });
    assert_eq!(error, Error::unavailable("the connection broke"));
}

#[test]
fn remote_command_on_full_disks_returns_that_cause() {
    // Each request gets its own cluster, because the logs free some space after a minute.
    for is_exactly_once in [true, false] {
        let mut world = super::retries::world_with_full_disks();
        let ports = Ports::default();
        ports.open_all(&mut world.sim);
        let outcome = world.on(4, async move |actor| {
            let client = ports.connect(&actor.process, u64::MAX).await.unwrap();
            let append = Append(vec!["a".into()], 2);
            if is_exactly_once {
                client.propose(append).await
            } else {
                client.propose_at_most_once(append).await
            }
        });
        assert_eq!(outcome, Err(Error::unavailable("the disk is full")));
    }
}

#[test]
fn remote_client_with_wrong_clock_uses_time_of_hosts() {
    const YEAR_MS: i64 = 365 * 24 * 3_600_000;
    let mut world = World::filled(Raft, 1, ClusterSpec::quiet(5));
    let ports = Ports::default();
    ports.open_all(&mut world.sim);
    // Host 1 is the first address of the client, which runs on host 5.
    world.sim.set_wall(1, YEAR_MS, None);
    world.sim.set_wall(5, -YEAR_MS, None);
    let wall = world.on(5, async move |actor| {
        let remote = RemoteActor {
            client: ports.connect(&actor.process, u64::MAX).await.unwrap(),
            actor,
        };
        remote.write(vec!["a".into()], true).await.unwrap();
        remote.actor.process.sleep(3 * SECOND).await;
        assert_eq!(remote.client.reachable_hosts().len(), 5);
        remote.write(vec!["a".into()], true).await.unwrap();
        remote.client.clock().wall()
    });
    let true_wall = world.sim.app(2).unwrap().partitions.clock().wall();
    assert!(
        wall.0.abs_diff(true_wall.0) < 1000,
        "{wall:?} is not {true_wall:?}"
    );
}

//! [`Discovery`]: the public API.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use quorate_consensus_api::health::Condition;
use quorate_consensus_api::{Address, Error, NodeId, StateMachine};
use quorate_lock::lock;
use quorate_mutation::mutated;
use quorate_net::internal::{Exposure, Port, PortRule};
use quorate_node::Node;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};

use crate::agent::{Agent, Location};
use crate::assignment::Assignment;
use crate::autopilot::task::{Task, reaches_quorum, report_conditions};
use crate::config::DiscoveryConfig;
use crate::datagram::Cipher;
use crate::driver::{AssignmentState, Command, Driver};
use crate::error::DiscoveryError;
use crate::machine::{Machine, MachineId};
use crate::policy::Policy;
use crate::profile::{Departure, Profile};
use crate::seeds::Seeds;
use crate::state_file::{State, StateFile};
use crate::stopping::awaits_handover;
use crate::{addresses, gauges};

/// A handle to the background tasks that discover the other machines and assign this machine's
/// node. The tasks run until [`close`](Self::close), or until the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Discovery(Arc<Shared>);

/// The channels to the background tasks, which all clones of a `Discovery` share.
#[derive(Debug)]
struct Shared {
    cluster: String,
    assigned: watch::Receiver<AssignmentState>,
    machines: watch::Receiver<Vec<Machine>>,
    commands: mpsc::Sender<Command>,
    conditions: watch::Receiver<Vec<Condition>>,
    /// The health problem of gossip that is open by choice.
    open_port: Option<Condition>,
    waiting_for: watch::Receiver<Option<String>>,
    policy: Policy,
    /// The kind of exit that `prepare_stop` tells the other machines about.
    departure: Departure,
    is_permanent_learner: bool,
    /// The background tasks, which are aborted on drop.
    tasks: Mutex<JoinSet<()>>,
}

/// Time for which a restarted machine waits for gossip about the other members' addresses.
const GOSSIP_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum time for which a stopping machine waits for the leader.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which a stopping machine repeats its announcement.
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(50);
/// Minimum number of announcements before a stop, because datagrams get lost.
const ANNOUNCEMENTS_MIN: usize = 3;
/// Maximum length of a zone in bytes, as for all labels of a node.
const ZONE_BYTES_MAX: usize = 1024;
/// Capacity of the channels for commands and join requests. Machines retry rejected requests.
const REQUESTS_MAX: usize = 64;

impl DiscoveryConfig {
    /// Starts discovery.
    ///
    /// * `seeds` are the addresses of some machines of the cluster, and must be the same list on
    ///   each machine. Three seeds are recommended. A new cluster is bootstrapped only while a
    ///   machine responds at every seed.
    /// * `listen` is the UDP address of this machine. The node must listen for TCP connections on
    ///   the same address and port.
    /// * `directory` holds the state file `discovery`. Use the directory of the node's log, so that
    ///   both are lost together. If the directory holds a log that discovery has not assigned, such
    ///   as a restored log, the machine keeps that log's node ID.
    ///
    /// # Errors
    /// [`DiscoveryError`] names an invalid option or address, a file or port that cannot be used,
    /// or a port that other machines could use without a secret.
    pub async fn start(
        self,
        cluster: &str,
        seeds: impl IntoIterator<Item = impl AsRef<str>>,
        listen: impl ToString,
        directory: impl AsRef<Path>,
    ) -> Result<Discovery, DiscoveryError> {
        self.check()?;
        if self
            .zone
            .as_ref()
            .is_some_and(|zone| zone.len() > ZONE_BYTES_MAX)
        {
            return Err(DiscoveryError(format!(
                "the zone is too long; use at most {ZONE_BYTES_MAX} bytes"
            )));
        }
        let seeds = addresses::seeds(seeds)?;
        let listen: Address = listen.to_string().parse()?;
        let bind_error = |error| {
            DiscoveryError(format!(
                "cannot receive datagrams at {listen}: {error}; check whether another process uses the port"
            ))
        };
        let socket = quorate_net::bind_udp(listen.to_string())
            .await
            .map_err(bind_error)?;
        let local = socket.local_addr().map_err(bind_error)?;
        let open_port = self.admit_port(local)?;
        let (endpoint, address) =
            addresses::advertised_address(local, self.advertised.as_deref(), &seeds).await?;
        let own_name = self.advertised.as_ref().map(|_| address.clone());
        let (file, state) = open(cluster.to_owned(), directory.as_ref().to_owned(), &self).await?;
        let started_at = SystemTime::UNIX_EPOCH
            .elapsed()
            .map_or(0, |since| since.as_millis() as u64);
        let profile = self.profile();
        let mut follows_moves = self.follow_moves;
        follows_moves |= mutated("discovery/moves-always-followed");
        let policy = Policy {
            voters: profile.voters,
            replace_after: self.replace_after,
            follows_moves,
            rejoins_if_empty: self.rejoin_if_empty,
        };
        let agent = Agent::new(
            state,
            Location {
                endpoint,
                address,
                started_at,
            },
            Seeds::new(seeds.len()),
            profile,
            policy,
            StdRng::seed_from_u64(random_u64()?),
        );
        let driver = Driver::new(
            agent,
            socket,
            Cipher::new(cluster, self.secret.as_ref()).optional_if(self.secret_optional),
            file,
            &seeds,
        );
        let assigned = driver.assigned.subscribe();
        let machines = driver.machines.subscribe();
        let conditions = driver.conditions.subscribe();
        let waiting_for = driver.waiting_for.subscribe();
        let (commands, command_receiver) = mpsc::channel(REQUESTS_MAX);
        let mut tasks = JoinSet::new();
        let failed = driver.assigned.clone();
        tasks.spawn(driver.run(command_receiver, cluster.to_owned()));
        addresses::watch(&mut tasks, own_name, seeds, local, &commands);
        let cluster = cluster.to_owned();
        let mut supervisor = JoinSet::new();
        supervisor.spawn(supervise(tasks, failed));
        let departure = if self.leave_on_stop {
            Departure::Leaving
        } else {
            Departure::Stopping
        };
        Ok(Discovery(Arc::new(Shared {
            cluster,
            assigned,
            machines,
            commands,
            conditions,
            open_port,
            waiting_for,
            policy,
            departure,
            is_permanent_learner: self.learner,
            tasks: Mutex::new(supervisor),
        })))
    }

    /// Refuses gossip that other machines could join without a secret.
    fn admit_port(&self, address: SocketAddr) -> Result<Option<Condition>, DiscoveryError> {
        let exposure = Exposure::open_if(self.secret.is_none() || self.secret_optional);
        let remedy =
            "make member.secret the members' secret (--secret-file, or `DiscoveryConfig::secret`)";
        let port = Port::at("gossip", address, exposure, remedy);
        let admitted = PortRule::insecure_if(self.insecure).admit(&port);
        admitted.map_err(|refusal| DiscoveryError(refusal.to_string()))
    }

    fn profile(&self) -> Profile {
        Profile {
            demotes: self.voters.is_some(),
            bootstraps: self.bootstrap,
            zone: self.zone.clone(),
            departure: self.learner.then_some(Departure::Stopping),
            ..Profile::new(
                self.expected,
                self.voters.unwrap_or(self.expected.min(self.voters_max)),
            )
        }
    }
}

impl Discovery {
    /// Waits without a timeout until this machine is assigned a node in the cluster. After a
    /// restart, returns the saved assignment within 1 s.
    ///
    /// # Errors
    /// [`DiscoveryError`] if the machine's state cannot be saved.
    pub async fn assignment(&self) -> Result<Assignment, DiscoveryError> {
        let mut assigned = self.0.assigned.clone();
        let is_restart = *assigned.borrow() == Ok(true);
        let _ = assigned.wait_for(|assigned| *assigned != Ok(false)).await;
        assigned.borrow().clone()?;
        if is_restart {
            // The other members may have changed their addresses meanwhile.
            let members = self.current_assignment().await?.peers.len();
            let is_live_member = |machine: &&Machine| machine.node.is_some() && machine.is_alive();
            let mut machines = self.0.machines.clone();
            let all_found = machines
                .wait_for(|machines| machines.iter().filter(is_live_member).count() >= members);
            let _ = timeout(GOSSIP_TIMEOUT, all_found).await;
        }
        self.current_assignment().await
    }

    async fn current_assignment(&self) -> Result<Assignment, DiscoveryError> {
        let (reply, response) = oneshot::channel();
        let _ = self.0.commands.send(Command::Assignment(reply)).await;
        response.await.ok().flatten().ok_or_else(|| {
            DiscoveryError("discovery has ended: it was closed, or its runtime is gone".into())
        })
    }

    /// Returns what this machine waits for, with the remedy, or `None` if it does not wait. Show
    /// the text on a status page until [`assignment`](Self::assignment) returns. The log repeats it
    /// every 10 s.
    ///
    /// Pass the text to `StatusPageConfig::open_waiting` and to `quorate::client::WaitingListener`.
    /// Close both once the node has started, and open the node's listeners at the same addresses.
    pub fn waiting_for(&self) -> Option<String> {
        self.0.waiting_for.borrow().clone()
    }

    /// Returns the machines known through gossip, including this machine. The information may be
    /// stale.
    pub fn machines(&self) -> Vec<Machine> {
        self.0.machines.borrow().clone()
    }

    /// Returns gauges in Prometheus' text format, for the status page's option `metrics`: the
    /// number of machines by state, and the time for which each member has been suspected. With the
    /// feature `metrics`, the service's exporter has the same gauges.
    pub fn metrics_text(&self) -> String {
        gauges::render(&self.0.cluster, &self.0.machines.borrow())
    }

    /// Starts the autopilot for `node`. Call this on every machine, after the node has started.
    ///
    /// Every node dials members at their new addresses, and adds the faults that gossip shows to
    /// its health checks. The leader also adds machines that request to join, chooses the voters,
    /// and replaces dead members if [`DiscoveryConfig::replace_after`] is set. Each step is logged
    /// with its reason. A panic in discovery stops the node.
    pub async fn follow<S: StateMachine, D>(&self, node: &Node<S, D>) {
        let (requests, request_receiver) = mpsc::channel(REQUESTS_MAX);
        let Shared {
            assigned,
            machines,
            commands,
            policy,
            ..
        } = &*self.0;
        let task = Task::new(
            node.of_any_engine(),
            machines.clone(),
            commands.clone(),
            *policy,
        );
        let check = report_conditions(node, self.0.conditions.clone(), self.0.open_port.clone());
        let is_learner = self.0.is_permanent_learner;
        let role =
            node.add_health_check(move |findings| findings.is_permanent_learner = is_learner);
        let assigned = assigned.clone();
        tokio::spawn(async move {
            let _checks = (check, role);
            task.run(request_receiver, assigned).await;
        });
        let _ = commands.send(Command::Follow(requests)).await;
        if let Some(zone) = node
            .health_report()
            .await
            .ok()
            .and_then(|report| report.zone)
        {
            let _ = commands.send(Command::Zone(zone)).await;
        }
    }

    /// Prepares the exit of this process. Call it on a termination signal, and then shut `node`
    /// down. Returns within 10 s.
    ///
    /// If the node is a voter and a standby runs, waits until the leader has moved the vote to a
    /// standby. Otherwise the node stays a voter, and the leader moves the vote as soon as a
    /// standby has caught up, unless the machine has restarted by then. The number of voters never
    /// changes, so the call suits a restart as well as a replacement. With
    /// [`DiscoveryConfig::leave_on_stop`], a node without a vote is also removed.
    pub async fn prepare_stop<S: StateMachine, D>(&self, node: &Node<S, D>) {
        let Shared {
            commands,
            machines,
            departure,
            ..
        } = &*self.0;
        let prepare = async {
            let mut announcements = 0;
            while announcements < ANNOUNCEMENTS_MIN
                || awaits_handover(&node.status(), &machines.borrow())
            {
                let _ = commands.send(Command::Depart(*departure)).await;
                announcements += 1;
                sleep(ANNOUNCE_INTERVAL).await;
            }
            let status = node.status();
            let is_learner = status.membership.learners().contains(&status.node)
                && !status.membership.is_joint();
            if *departure == Departure::Leaving && is_learner && reaches_quorum(&status) {
                // After a failure, the leader removes the node once the process has exited.
                let _ = self.leave(node).await;
            }
        };
        if timeout(STOP_TIMEOUT, prepare).await.is_err()
            && node.status().membership.is_voter(node.id())
        {
            node.warn(format!(
                "this node stops as a voter, because no standby has taken its vote within {} s; stop no other voter until the cluster \
                 tolerates a failure again",
                STOP_TIMEOUT.as_secs()
            ));
        }
    }

    /// Removes this machine's node from the membership, and notifies the other machines, so that
    /// they do not suspect it after it exits. A standby is promoted in its place. If the machine is
    /// restarted, it joins as a learner.
    ///
    /// # Errors
    /// The errors of [`Node::remove`]. After an error, the machine has not left.
    pub async fn leave<S: StateMachine, D>(&self, node: &Node<S, D>) -> Result<(), Error> {
        node.remove(node.status().node).await?;
        let (done, left) = oneshot::channel();
        let _ = self.0.commands.send(Command::Leave(done)).await;
        let _ = left.await;
        Ok(())
    }

    /// Ends discovery for all clones, and returns once its port and its directory can be used again.
    /// Call this after the node's shutdown, if the process starts discovery again.
    pub async fn close(&self) {
        // Aborting the driver would not wait for a write of its file.
        let _ = self.0.commands.send(Command::Close).await;
        let mut machines = self.0.machines.clone();
        while machines.changed().await.is_ok() {}
        lock(&self.0.tasks).abort_all();
    }
}

/// Waits for the tasks of discovery. If a task panics, aborts the other tasks and publishes the
/// cause.
async fn supervise(mut tasks: JoinSet<()>, assigned: watch::Sender<AssignmentState>) {
    while let Some(ended) = tasks.join_next().await {
        if let Err(error) = ended
            && error.is_panic()
        {
            assigned.send_modify(|assigned| {
                *assigned = Err(DiscoveryError(format!("discovery: {error}")));
            });
            return;
        }
    }
}

/// Returns the node ID of the log in `directory`, if there is a log.
fn node_of_log(cluster: &str, directory: &Path) -> Result<Option<NodeId>, DiscoveryError> {
    // A node with a state on disk has its log in a subdirectory.
    let log = quorate_storage_file::StoppedLog::locate(directory);
    match quorate_storage_file::log_owner(log.as_deref().unwrap_or(directory)) {
        Ok(Some((owner, _))) if owner != cluster => Err(DiscoveryError(format!(
            "{} holds a log of cluster {owner:?}, not of {cluster:?}; start with that cluster's name, or with an empty directory",
            directory.display()
        ))),
        Ok(owner) => Ok(owner.map(|(_, node)| node)),
        Err(error) => Err(DiscoveryError(error.to_string())),
    }
}

/// Loads or creates this machine's state, and saves it with an incremented start counter.
async fn open(
    cluster: String,
    directory: PathBuf,
    config: &DiscoveryConfig,
) -> Result<(StateFile, State), DiscoveryError> {
    let owner_only = config.owner_only;
    let existing_node = config.existing_node;
    let opened = spawn_blocking(move || {
        let (file, state) = StateFile::open(&directory, owner_only)?;
        let mut state = match state {
            Some(state) => state,
            None => State {
                machine: MachineId(random_u64()?),
                ..State::default()
            },
        };
        let logged_node = match node_of_log(&cluster, &directory) {
            // The node reports the fault of its log, and may be able to repair it.
            Err(_) if state.assigned_node().is_some() => None,
            node => node?,
        };
        if let Some(NodeId(node)) = logged_node.or(existing_node) {
            state = state.with_log_of(node);
        }
        state.start = state.start.saturating_add(1);
        file.save(&state)
            .map_err(|error| DiscoveryError::of_file(file.path(), &error))?;
        Ok((file, state))
    });
    opened
        .await
        .map_err(|error| DiscoveryError(error.to_string()))?
}

fn random_u64() -> Result<u64, DiscoveryError> {
    getrandom::u64()
        .map_err(|_| DiscoveryError("the system has no source of randomness".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ::quorate_tests::sum::Sum;

    #[tokio::test]
    async fn discovery_task_panic_stops_node_with_panic_message() {
        let [node] = quorate::local::cluster(Sum::default).unwrap();
        let (commands, command_receiver) = mpsc::channel(1);
        let (_requests, request_receiver) = mpsc::channel(1);
        let (failed, assigned) = watch::channel(Ok(true));
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let _receiver = command_receiver;
            panic!("on purpose");
        });
        tokio::spawn(supervise(tasks, failed));
        let machines = watch::channel(Vec::new()).1;
        let policy = Policy {
            voters: 1,
            replace_after: None,
            follows_moves: true,
            rejoins_if_empty: false,
        };
        tokio::spawn(
            Task::new(node.of_any_engine(), machines, commands, policy)
                .run(request_receiver, assigned),
        );
        let ended = timeout(
            Duration::from_secs(60),
            node.run_until(std::future::pending::<()>()),
        )
        .await;
        let cause = ended.expect("the node stops").unwrap_err().to_string();
        assert!(
            cause.contains("discovery") && cause.contains("on purpose"),
            "{cause}"
        );
    }
}

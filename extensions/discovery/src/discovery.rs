//! [`Discovery`]: the public API.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use consensus_api::{Address, Error, StateMachine};
use node::Node;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use tokio::net::UdpSocket;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;

use crate::addresses;
use crate::agent::{Agent, Location};
use crate::assignment::Assignment;
use crate::autopilot::Policy;
use crate::autopilot::task::Task;
use crate::config::DiscoveryConfig;
use crate::datagram::Cipher;
use crate::driver::{AssignmentState, Command, Driver};
use crate::error::DiscoveryError;
use crate::gauges;
use crate::machine::{Machine, MachineId};
use crate::seeds::Seeds;
use crate::state_file::{State, StateFile};

/// A handle to the background tasks that discover the other machines and assign this machine's node. The tasks run until the last clone is
/// dropped.
#[derive(Clone, Debug)]
pub struct Discovery(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    cluster: String,
    assigned: watch::Receiver<AssignmentState>,
    machines: watch::Receiver<Vec<Machine>>,
    commands: mpsc::Sender<Command>,
    policy: Policy,
    /// The background tasks, which are aborted on drop.
    _tasks: JoinSet<()>,
}

/// Time for which a restarted machine waits for gossip about the other members' addresses.
const GOSSIP_TIMEOUT: Duration = Duration::from_secs(1);
/// Capacity of the channels for commands and join requests. Machines retry rejected requests.
const REQUESTS_MAX: usize = 64;

impl DiscoveryConfig {
    /// Starts discovery.
    ///
    /// * `seeds` are the addresses of some machines of the cluster, and must be the same list on each machine. 3 seeds are recommended,
    ///   because bootstrapping requires machines at a majority of the seeds.
    /// * `listen` is the UDP address of this machine. The node must listen for TCP connections on the same address and port.
    /// * `directory` holds the state file `discovery`. Use the directory of the node's log, so that both are lost together.
    ///
    /// # Errors
    /// [`DiscoveryError`] names an invalid option or address, or a file or port that cannot be used.
    pub async fn start(
        self,
        cluster: &str,
        seeds: impl IntoIterator<Item = impl AsRef<str>>,
        listen: impl ToString,
        directory: impl AsRef<Path>,
    ) -> Result<Discovery, DiscoveryError> {
        self.check()?;
        let seeds = addresses::seeds(seeds)?;
        let listen: Address = listen.to_string().parse()?;
        let bind_error = |error| {
            DiscoveryError(format!(
                "cannot receive datagrams at {listen}: {error}; check whether another process uses the port"
            ))
        };
        let socket = UdpSocket::bind(listen.to_string()).await.map_err(bind_error)?;
        let local = socket.local_addr().map_err(bind_error)?;
        let (endpoint, address) =
            addresses::advertised_address(local, self.advertised.as_deref(), &seeds).await?;
        if self.secret.is_none() && !(endpoint.ip().is_loopback() && local.ip().is_loopback()) {
            tracing::warn!(
                "discovery at {address} has no secret: any host that reaches it can join the cluster; set one, the same on each machine"
            );
        }
        let (file, state) = open(directory.as_ref().to_owned(), self.owner_only).await?;
        let started_at = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_millis() as u64);
        let policy = Policy {
            voters: self.expected.min(self.voters_max),
            replace_after: self.replace_after,
            follows_moves: self.follow_moves,
        };
        let agent = Agent::new(
            state,
            Location { endpoint, address, started_at },
            Seeds::new(seeds.len()),
            self.expected,
            policy,
            StdRng::seed_from_u64(random_u64()?),
        );
        let driver = Driver::new(agent, socket, Cipher::new(cluster, self.secret.as_ref()), file);
        let (assigned, machines) = (driver.assigned.subscribe(), driver.machines.subscribe());
        let ((commands, command_receiver), mut tasks) = (mpsc::channel(REQUESTS_MAX), JoinSet::new());
        let failed = driver.assigned.clone();
        tasks.spawn(driver.run(command_receiver, cluster.to_owned()));
        for (seed, name) in seeds.into_iter().enumerate() {
            tasks.spawn(addresses::watch_seed(seed, name, local, commands.clone()));
        }
        let (cluster, mut supervisor) = (cluster.to_owned(), JoinSet::new());
        supervisor.spawn(supervise(tasks, failed));
        Ok(Discovery(Arc::new(Shared { cluster, assigned, machines, commands, policy, _tasks: supervisor })))
    }
}

impl Discovery {
    /// Waits without a timeout until this machine is assigned a node in the cluster. After a restart, returns the saved assignment within 1 s.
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
            let all_found =
                machines.wait_for(|machines| machines.iter().filter(is_live_member).count() >= members);
            let _ = timeout(GOSSIP_TIMEOUT, all_found).await;
        }
        self.current_assignment().await
    }

    async fn current_assignment(&self) -> Result<Assignment, DiscoveryError> {
        let (reply, response) = oneshot::channel();
        let _ = self.0.commands.send(Command::Assignment(reply)).await;
        response
            .await
            .ok()
            .flatten()
            .ok_or_else(|| DiscoveryError("discovery has ended with its runtime".into()))
    }

    /// Returns the machines known through gossip, including this machine. The information may be stale.
    pub fn machines(&self) -> Vec<Machine> {
        self.0.machines.borrow().clone()
    }

    /// Returns gauges in Prometheus' text format, for the status page's option `metrics`: the number of machines by state, and the time for
    /// which each member has been suspected. With the feature `metrics`, the service's exporter has the same gauges.
    pub fn metrics_text(&self) -> String {
        gauges::render(&self.0.cluster, &self.0.machines.borrow())
    }

    /// Starts the autopilot for `node`. Call this on every machine, after the node has started.
    ///
    /// Every node dials members at their new addresses. The leader also adds machines that request to join, promotes learners if voters are
    /// missing, and replaces dead members if [`DiscoveryConfig::replace_after`] is set. Each step is logged with its reason. A panic in
    /// discovery stops the node.
    pub async fn follow<S: StateMachine, D>(&self, node: &Node<S, D>) {
        let (requests, request_receiver) = mpsc::channel(REQUESTS_MAX);
        let Shared { assigned, machines, commands, policy, .. } = &*self.0;
        let task = Task::new(node.of_any_engine(), machines.clone(), commands.clone(), *policy);
        tokio::spawn(task.run(request_receiver, assigned.clone()));
        let _ = commands.send(Command::Follow(requests)).await;
    }

    /// Removes this machine's node from the membership, and notifies the other machines, so that they do not suspect it after it exits. A
    /// standby is promoted in its place. If the machine is restarted, it joins as a learner.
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
}

/// Waits for the tasks of discovery. If a task panics, aborts the other tasks and publishes the cause.
async fn supervise(mut tasks: JoinSet<()>, assigned: watch::Sender<AssignmentState>) {
    while let Some(ended) = tasks.join_next().await {
        if let Err(error) = ended
            && error.is_panic()
        {
            assigned.send_modify(|assigned| *assigned = Err(DiscoveryError(format!("discovery: {error}"))));
            return;
        }
    }
}

/// Loads or creates this machine's state, and saves it with an incremented start counter.
async fn open(directory: PathBuf, owner_only: bool) -> Result<(StateFile, State), DiscoveryError> {
    let opened = spawn_blocking(move || {
        let (file, state) = StateFile::open(&directory, owner_only)?;
        let mut state = match state {
            Some(state) => state,
            None => State { machine: MachineId(random_u64()?), ..State::default() },
        };
        state.start = state.start.saturating_add(1);
        file.save(&state).map_err(|error| DiscoveryError::of_file(file.path(), &error))?;
        Ok((file, state))
    });
    opened.await.map_err(|error| DiscoveryError(error.to_string()))?
}

fn random_u64() -> Result<u64, DiscoveryError> {
    getrandom::u64().map_err(|_| DiscoveryError("the system has no source of randomness".to_owned()))
}

#[cfg(test)]
mod tests {
    use ::tests::sum::Sum;

    use super::*;

    #[tokio::test]
    async fn discovery_task_panic_stops_node_with_panic_message() {
        let [node] = quorate::local::cluster(Sum::default).unwrap();
        let ((commands, command_receiver), (_requests, request_receiver)) =
            (mpsc::channel(1), mpsc::channel(1));
        let (failed, assigned) = watch::channel(Ok(true));
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let _receiver = command_receiver;
            panic!("on purpose");
        });
        tokio::spawn(supervise(tasks, failed));
        let (machines, policy) =
            (watch::channel(Vec::new()).1, Policy { voters: 1, replace_after: None, follows_moves: true });
        tokio::spawn(
            Task::new(node.of_any_engine(), machines, commands, policy).run(request_receiver, assigned),
        );
        let ended = timeout(Duration::from_secs(60), node.run_until(std::future::pending::<()>())).await;
        let cause = ended.expect("the node stops").unwrap_err().to_string();
        assert!(cause.contains("discovery") && cause.contains("on purpose"), "{cause}");
    }
}

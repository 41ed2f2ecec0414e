//! [`HostCluster`]: three hosts in this process, whose groups run Raft and never quiesce.

use benches::Failure;
use benches::sink::Sink;
use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use quorate::config::HostConfig;
use quorate::host::SharedFileLog;
use quorate::machine::Raw;
use quorate::{Host, Node, NodeId, Raft, Tcp};
use quorate_tests::ClusterSetup;
use tokio::runtime::Handle;

pub(crate) const COMMAND: Raw = Raw(Bytes::from_static(&[7; 256]));
pub(crate) const IDS: [u64; 3] = [1, 2, 3];
/// Number of groups that are started at once.
const START_BATCH: usize = 500;
/// The longest idle time that a host allows before a group quiesces, in heartbeats. It outlasts a
/// measurement.
const AWAKE_HEARTBEATS: u32 = 10_000;

/// A cluster of three hosts with their groups.
pub(crate) struct HostCluster {
    hosts: Vec<Host<Raft>>,
    /// The members of each group.
    groups: Vec<Vec<Node<Sink>>>,
    runtimes: [Handle; 3],
    /// Owns the directories of the hosts.
    _setup: ClusterSetup<Raft, SharedFileLog, Tcp>,
}

impl HostCluster {
    /// Starts a host on each of `runtimes`, with `groups` groups. Returns once each group has
    /// completed a write.
    pub(crate) async fn start(groups: u32, runtimes: &[Handle; 3]) -> Result<Self, Failure> {
        let setup = ClusterSetup::new("bench", IDS)
            .logs(|path| SharedFileLog::open(path).expect("the directory is new"))
            .on_tcp();
        let mut hosts = Vec::new();
        for (id, runtime) in IDS.into_iter().zip(runtimes) {
            let _entered = runtime.enter();
            let host = setup
                .host_builder(id)
                .config(HostConfig::default().quiesce_after_heartbeats(AWAKE_HEARTBEATS));
            hosts.push(host.start()?);
        }
        let mut started: Vec<Vec<Node<Sink>>> = Vec::new();
        for batch in (1..=groups).collect::<Vec<_>>().chunks(START_BATCH) {
            let before = started.len();
            for group in batch {
                let start = |host: &Host<Raft>| host.group(*group, IDS, Sink(0)).start();
                started.push(hosts.iter().map(start).collect::<Result<_, _>>()?);
            }
            let members = started[before..].iter().map(|members| &members[0]);
            try_join_all(members.clone().map(Node::wait_for_leader)).await?;
            try_join_all(members.map(|member| member.propose(COMMAND))).await?;
        }
        Ok(Self {
            hosts,
            groups: started,
            runtimes: runtimes.clone(),
            _setup: setup,
        })
    }

    /// Returns the runtime of the host `id`.
    pub(crate) const fn runtime(&self, id: NodeId) -> &Handle {
        &self.runtimes[id.0 as usize - 1]
    }

    /// Returns the leader of each group.
    pub(crate) async fn leaders(&self) -> Result<Vec<Node<Sink>>, Failure> {
        let mut leaders = Vec::new();
        for members in &self.groups {
            let leader = members[0].wait_for_leader().await?;
            leaders.extend(members.iter().find(|member| member.id() == leader).cloned());
        }
        Ok(leaders)
    }

    pub(crate) async fn stop(self) {
        join_all(self.hosts.iter().map(Host::shutdown)).await;
    }
}

//! [`Workload`]: uses a session, a timer, the outbox, the members and a version before a procedure,
//! and checks them afterwards.

use quorate::ReadLevel;
use quorate::machine::{Payload, SessionId};
use quorate::runtime::SessionAnswer;
use quorate_consensus_api::SessionOp;
use quorate_tests::jobs::{Command, Response};
use quorate_tests::process::RERUN;
use quorate_tests::wait::eventually;

use super::cluster::{CellCluster, Place};
use super::service::{Jobs, Operation, State};

/// The number that the timer adds and emits.
const TIMED: u64 = 50;
/// Delay of the timer in milliseconds. Most procedures have begun by then.
const TIMER_MS: u64 = 1500;

/// What the clients know.
pub(super) struct Workload {
    /// A partition has no client sessions.
    session: Option<SessionId>,
    /// The acknowledged numbers, in order.
    numbers: Vec<u64>,
}

impl Workload {
    /// Leaves a part of the state in a snapshot on every member, and another part only in the log.
    pub(super) async fn begin<S: State>(cluster: &CellCluster<S>) -> Self {
        let mut workload = Self {
            session: None,
            numbers: vec![1],
        };
        if cluster.place == Place::Partition {
            execute(cluster, || Operation::Job(Command::Add(1))).await;
        } else {
            let opened = eventually("a session", async || {
                cluster.node(1).open_session(3_600_000).await
            })
            .await;
            let (_, SessionAnswer::Opened(session)) = opened else {
                panic!("{opened:?}")
            };
            workload.session = Some(session);
            workload.repeat_first_command(cluster).await;
        }
        execute(cluster, || Operation::Job(Command::Emit(7))).await;
        if cluster.version > 0 {
            use_version_1(cluster).await;
        }
        for id in cluster.ids() {
            cluster.take_snapshot(id).await;
        }
        workload.add(cluster).await;
        execute(cluster, || {
            Operation::Job(Command::Schedule(TIMER_MS, TIMED))
        })
        .await;
        workload
    }

    /// Adds the next number.
    pub(super) async fn add<S: State>(&mut self, cluster: &CellCluster<S>) {
        let number = self.numbers.len() as u64 + 1;
        execute(cluster, || Operation::Job(Command::Add(number))).await;
        self.numbers.push(number);
    }

    /// Checks that all running members have the same state, with each acknowledged command once,
    /// and that the cluster serves.
    pub(super) async fn check<S: State>(&mut self, cluster: &CellCluster<S>) {
        let first = cluster.ids()[0];
        eventually("the timer", async || {
            read(cluster, first).await.numbers.contains(&TIMED)
        })
        .await;
        self.repeat_first_command(cluster).await;
        use_version_1(cluster).await;
        self.add(cluster).await;
        let jobs = read(cluster, first).await;
        let (timed, added): (Vec<u64>, Vec<u64>) =
            jobs.numbers.iter().partition(|number| **number == TIMED);
        assert_eq!((timed, added), (vec![TIMED], self.numbers.clone()));
        assert_eq!(jobs.outbox.pending(9), [(1, 7), (2, TIMED)]);
        let agree = async || {
            let jobs = read(cluster, first).await;
            let listed = jobs
                .members
                .last()
                .map(|(_, members)| members.iter().map(|it| it.id.0).collect());
            if cluster.place != Place::Partition && listed != Some(cluster.ids()) {
                return Err(format!("the state lists the members {listed:?}"));
            }
            for id in cluster.ids() {
                cluster.wait_until_voter(id).await;
                let own = read_own(cluster, id).await;
                if own != jobs {
                    return Err(format!("member {id} has {own:?} instead of {jobs:?}"));
                }
            }
            Ok(())
        };
        eventually("equal replicas", agree).await;
        if cluster.place == Place::Partition {
            let compare = async || {
                let (code, output) = crate::quorate(&cluster.endpoint(first), "compare").await;
                assert_ne!(code, 3, "{output}");
                // The map is a group too.
                if code == 0 && output.matches("are equal").count() == 2 {
                    Ok(())
                } else {
                    Err(output)
                }
            };
            RERUN.until("a complete comparison", compare).await;
        }
    }

    /// Sends the first command of the session again. It must get its first response.
    async fn repeat_first_command<S: State>(&self, cluster: &CellCluster<S>) {
        let Some(session) = self.session else { return };
        let node = cluster.node(cluster.ids()[0]);
        let op = SessionOp::Command {
            session,
            sequence: 0,
            acknowledged: 0,
        };
        let command = Operation::Job(Command::Add(1)).into_bytes().unwrap();
        let (_, answer) = eventually("a response", async || {
            node.propose_in_session(op, command.clone()).await
        })
        .await;
        let SessionAnswer::Answered(response) = answer else {
            panic!("{answer:?}")
        };
        assert_eq!(Response::decode(response).unwrap().0, 1);
    }
}

/// Adds a number, and removes it with the command of version 1.
async fn use_version_1<S: State>(cluster: &CellCluster<S>) {
    execute(cluster, || Operation::Job(Command::Add(0))).await;
    execute(cluster, || Operation::Job(Command::Pop)).await;
}

/// Executes a command once. A read first waits for a leader, so that no outcome is unknown.
pub(super) async fn execute<S: State>(cluster: &CellCluster<S>, operation: impl Fn() -> Operation) {
    let id = cluster.ids()[0];
    let attempt = async || {
        read(cluster, id).await;
        let outcome = match &cluster.members[&id].partitions {
            Some(partitions) => partitions
                .propose(operation())
                .await
                .map_err(|it| (it.may_have_happened(), it.to_string())),
            None => cluster
                .node(id)
                .propose(operation())
                .await
                .map_err(|it| (it.may_have_happened(), it.to_string())),
        };
        assert!(!matches!(outcome, Err((true, _))), "{outcome:?}");
        outcome
    };
    eventually("a write", attempt).await;
}

/// Returns the result of a linearizable read through member `id`.
pub(super) async fn read<S: State>(cluster: &CellCluster<S>, id: u64) -> Jobs {
    match &cluster.members[&id].partitions {
        Some(partitions) => eventually("a read", async || partitions.query(()).await).await,
        None => {
            eventually("a read", async || {
                cluster.node(id).query(ReadLevel::Linearizable, ()).await
            })
            .await
        }
    }
}

/// Returns the state of the replica on member `id`. A stale read of partitions uses the local
/// replica.
async fn read_own<S: State>(cluster: &CellCluster<S>, id: u64) -> Jobs {
    match &cluster.members[&id].partitions {
        Some(partitions) => eventually("a read", async || partitions.query_stale(()).await).await,
        None => read(cluster, id).await,
    }
}

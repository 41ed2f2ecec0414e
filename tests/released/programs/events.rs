//! Timers, the outbox, change streams, labels and the cluster ID, in a service that uses JSON.
//! `events write DIRECTORY` leaves the directories of three members behind. `events read DIRECTORY`
//! opens them, and expects that a minute has passed.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate::changes::ChangePosition;
use quorate::config::FileLogConfig;
use quorate::disk::DiskError;
use quorate::internal::NodeInternals;
use quorate::local::LocalNetwork;
use quorate::machine::{Index, Json, LogTime, Member, Payload, SessionId};
use quorate::outbox::{Delivery, Outbox, OutboxQueue};
use quorate::runtime::SessionAnswer;
use quorate::storage::SessionOp;
use quorate::{
    ApplyContext, FileLog, Node, NodeConfig, NodeId, Raft, ReadLevel, StateMachine,
    snapshot_with_serde,
};
use quorate_testkit::Random;
use quorate_testkit::service::Service;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

type Fallible<T = ()> = Result<T, Box<dyn std::error::Error>>;

const HALF_A_MINUTE_MS: u64 = 30_000;
const DAY_MS: u64 = 86_400_000;

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(tag = "op")]
enum Command {
    Remind { after_ms: u64, text: String },
    SendDue,
    Delivered { sequence: u64 },
    Members { members: Vec<Member> },
}

#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
struct Reminders {
    /// The log time and the text of each reminder.
    waiting: BTreeSet<(u64, String)>,
    outbox: OutboxQueue<String>,
    members: Vec<Member>,
    /// The position and the JSON of each command that a change stream must have.
    history: Vec<(String, String)>,
}

impl StateMachine for Reminders {
    type Command = Json<Command>;
    /// The length of the history.
    type Response = Json<usize>;

    fn apply(&mut self, at: ApplyContext, Json(command): Json<Command>) -> Json<usize> {
        if !matches!(command, Command::Members { .. }) {
            self.history
                .push(record(ChangePosition::from(at), &command));
        }
        match command {
            Command::Remind { after_ms, text } => {
                self.waiting.insert((at.time.0 + after_ms, text));
            }
            Command::SendDue => {
                let later = self.waiting.split_off(&(at.time.0 + 1, String::new()));
                for (_, text) in std::mem::replace(&mut self.waiting, later) {
                    self.outbox.push(text);
                }
            }
            Command::Delivered { sequence } => self.outbox.remove_upto(sequence),
            Command::Members { members } => self.members = members,
        }
        Json(self.history.len())
    }

    fn next_timer(&self) -> Option<(LogTime, Json<Command>)> {
        self.waiting
            .first()
            .map(|(due, _)| (LogTime(*due), Json(Command::SendDue)))
    }

    fn members_changed(members: &[Member]) -> Option<Json<Command>> {
        Some(Json(Command::Members {
            members: members.to_vec(),
        }))
    }

    snapshot_with_serde!(nonblocking, json);
}

impl Outbox<Json<Command>> for Reminders {
    type Event = String;

    fn pending(&self, count_max: usize) -> Result<Vec<(u64, String)>, DiskError> {
        Ok(self.outbox.pending(count_max))
    }

    fn acknowledge(sequence: u64) -> Json<Command> {
        Json(Command::Delivered { sequence })
    }
}

/// What other systems have stored about the cluster.
#[derive(Serialize, Deserialize)]
struct Outside {
    cluster_id: String,
    /// The key and the token of a delivery that has failed.
    idempotency_key: String,
    fencing_token: u64,
    /// A session, and the response to its only command.
    session: (u64, u32),
    response: usize,
    history: Vec<(String, String)>,
}

fn record(position: ChangePosition, command: &Command) -> (String, String) {
    (
        position.to_string(),
        serde_json::to_string(command).expect("a command is valid JSON"),
    )
}

fn remind(after_ms: u64, text: &str) -> Json<Command> {
    Json(Command::Remind {
        after_ms,
        text: text.to_owned(),
    })
}

/// Starts the members, and waits until their labels are in the state.
async fn start(directory: &Path, rack: &'static str) -> Fallible<Vec<Node<Reminders>>> {
    let log = FileLogConfig::default()
        .segment_bytes(64 << 10)
        .files_renumbered(true);
    let network = LocalNetwork::new();
    let mut nodes = Vec::new();
    for id in 1..=3_u64 {
        let config = NodeConfig::default().request_timeout(Duration::from_secs(60));
        let node = Node::builder("reminders", id, [1, 2, 3], Reminders::default())
            .engine::<Raft>()
            .storage(FileLog::open_with_config(
                directory.join(id.to_string()),
                log,
            )?)
            .transport(network.transport(id))
            .config(config.label("rack", rack).zone(format!("zone-{id}")))
            .start()?;
        nodes.push(node);
    }
    let is_in_rack = move |member: &Member| member.labels.get("rack").is_some_and(|it| it == rack);
    until(&nodes[0], move |state| {
        state.members.len() == 3 && state.members.iter().all(is_in_rack)
    })
    .await?;
    for node in &nodes {
        let members = node.members_with_labels(ReadLevel::Linearizable).await?;
        assert_eq!(members, node.read(|state| state.members.clone()).await?);
        assert_eq!((members[1].id, members[1].is_voter), (NodeId(2), true));
        assert_eq!(members[1].labels["zone"], "zone-2");
    }
    Ok(nodes)
}

async fn until(
    node: &Node<Reminders>,
    holds: impl Fn(&Reminders) -> bool + Copy + Send + 'static,
) -> Fallible {
    while !node.read(holds).await? {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

/// Delivers the outbox until the tasks are dropped. The receiver rejects the event `rejected`.
fn deliver(
    nodes: &[Node<Reminders>],
    rejected: &'static str,
) -> (
    JoinSet<quorate::Error>,
    mpsc::UnboundedReceiver<Delivery<String>>,
) {
    let (sender, received) = mpsc::unbounded_channel();
    let mut tasks = JoinSet::new();
    for node in nodes {
        let node = node.clone();
        let sender = sender.clone();
        let send = move |delivery: Delivery<String>| {
            let is_accepted = delivery.event != rejected;
            let is_sent = sender.send(delivery).is_ok();
            std::future::ready(if is_accepted && is_sent {
                Ok(())
            } else {
                Err("the receiver is down")
            })
        };
        tasks.spawn(async move { node.deliver_outbox(send).await });
    }
    (tasks, received)
}

/// Returns the first delivery of an event. Earlier events may be delivered again meanwhile.
async fn delivery_of(
    received: &mut mpsc::UnboundedReceiver<Delivery<String>>,
    sequence: u64,
    event: &str,
) -> Fallible<Delivery<String>> {
    loop {
        let delivery = received.recv().await.ok_or("no member delivers")?;
        if delivery.sequence >= sequence {
            assert_eq!(
                (delivery.sequence, delivery.event.as_str()),
                (sequence, event)
            );
            return Ok(delivery);
        }
    }
}

/// Sends the only command of a session, and returns its response.
async fn remind_once(node: &Node<Reminders>, session: SessionId) -> Fallible<usize> {
    let mut command = BytesMut::new();
    remind(DAY_MS, "tomorrow").encode(&mut command)?;
    let operation = SessionOp::Command {
        session,
        sequence: 1,
        acknowledged: 0,
    };
    match node
        .propose_in_session(operation, command.freeze())
        .await?
        .1
    {
        SessionAnswer::Answered(response) => Ok(Json::<usize>::decode(response)?.0),
        other => Err(format!("the session has answered {other:?}").into()),
    }
}

/// Follows the change stream from a position, and compares it with `history`.
async fn expect_changes(
    node: &Node<Reminders>,
    from: ChangePosition,
    history: &[(String, String)],
) -> Fallible {
    let mut changes = node.changes(from);
    for expected in history {
        let change = changes.next().await?;
        assert_eq!(&record(change.position, &change.command.0), expected);
        assert!(changes.position() >= change.position.next());
    }
    Ok(())
}

async fn write(directory: &Path) -> Fallible {
    let nodes = start(directory, "old").await?;
    let (tasks, mut received) = deliver(&nodes, "cake");
    nodes[0].propose(remind(20, "tea")).await?;
    let tea = delivery_of(&mut received, 1, "tea").await?;
    until(&nodes[0], |state| state.outbox.is_empty()).await?;
    nodes[1].propose(remind(0, "cake")).await?;
    let cake = delivery_of(&mut received, 2, "cake").await?;
    assert!(cake.idempotency_key != tea.idempotency_key && cake.fencing_token >= tea.fencing_token);
    drop(tasks);

    // The snapshots have an event and a timer. Member 3 has only its log.
    nodes[0].propose(remind(HALF_A_MINUTE_MS, "dinner")).await?;
    for node in &nodes[..2] {
        node.read_barrier(ReadLevel::Linearizable).await?;
        node.take_snapshot().await?;
        assert!(node.status().snapshot_failure.is_none());
    }

    // The change stream omits a write that changes nothing, and the retry of a command.
    nodes[0].propose_noop(Bytes::from_static(&[0; 16])).await?;
    let SessionAnswer::Opened(session) = nodes[0].open_session(DAY_MS).await?.1 else {
        return Err("no session was opened".into());
    };
    let response = remind_once(&nodes[0], session).await?;
    assert_eq!(remind_once(&nodes[1], session).await?, response);
    nodes[2].propose(remind(0, "coffee")).await?;
    until(&nodes[2], |state| state.outbox.len() >= 2).await?;
    let history = nodes[2].read(|state| state.history.clone()).await?;
    expect_changes(&nodes[2], ChangePosition::START, &history).await?;

    let outside = Outside {
        cluster_id: nodes[0]
            .cluster_id()
            .ok_or("the cluster has no ID")?
            .to_string(),
        idempotency_key: cake.idempotency_key,
        fencing_token: cake.fencing_token,
        session: (session.index.0, session.offset),
        response,
        history,
    };
    std::fs::write(
        directory.join("outside.json"),
        serde_json::to_vec(&outside)?,
    )?;
    for node in nodes {
        node.shutdown().await;
    }
    Ok(())
}

async fn read(directory: &Path) -> Fallible {
    let outside: Outside = serde_json::from_slice(&std::fs::read(directory.join("outside.json"))?)?;
    let nodes = start(directory, "new").await?;
    let (tasks, mut received) = deliver(&nodes, "none");
    let cake = delivery_of(&mut received, 2, "cake").await?;
    assert!(
        cake.idempotency_key == outside.idempotency_key
            && cake.fencing_token > outside.fencing_token
    );
    delivery_of(&mut received, 3, "coffee").await?;
    delivery_of(&mut received, 4, "dinner").await?;
    until(&nodes[0], |state| state.outbox.is_empty()).await?;
    drop(tasks);

    let session = SessionId {
        index: Index(outside.session.0),
        offset: outside.session.1,
    };
    assert_eq!(remind_once(&nodes[0], session).await?, outside.response);
    for node in &nodes {
        let state = node.read(Reminders::clone).await?;
        assert_eq!(
            node.cluster_id().map(|id| id.to_string()).as_ref(),
            Some(&outside.cluster_id)
        );
        assert_eq!(
            state
                .waiting
                .iter()
                .map(|(_, text)| text)
                .collect::<Vec<_>>(),
            ["tomorrow"]
        );
        assert!(state.history.starts_with(&outside.history), "{state:?}");
    }

    // A consumer starts again, and another consumer resumes at the position that it has stored.
    let history = nodes[2].read(|state| state.history.clone()).await?;
    expect_changes(&nodes[2], ChangePosition::START, &history).await?;
    let stored: ChangePosition = outside.history.last().ok_or("no history")?.0.parse()?;
    expect_changes(&nodes[0], stored.next(), &history[outside.history.len()..]).await?;
    let now = ChangePosition::after_entry(nodes[1].read_barrier(ReadLevel::Linearizable).await?);
    assert!(now > stored);
    for node in nodes {
        node.shutdown().await;
    }
    Ok(())
}

fn simulate() {
    let service = || {
        let command = |random: &mut Random| remind(random.below(2_000), "soon");
        let observe = |state: &Reminders| {
            (
                state.waiting.clone(),
                state.outbox.clone(),
                state.history.len(),
            )
        };
        Service::in_memory(Reminders::default, command, observe)
            .with_outbox()
            .configure(|node, config| config.label("rack", node.to_string()))
    };
    let counts = service().upgraded_from(service()).simulate::<Raft>(0..1);
    assert!(counts["timers fired"] > 0, "{counts:?}");
}

#[tokio::main]
pub async fn main() -> Fallible {
    let words: Vec<String> = std::env::args().skip(1).collect();
    match &words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["write", directory] => write(Path::new(directory)).await,
        ["read", directory] => read(Path::new(directory)).await,
        _ => {
            write(tempfile::tempdir()?.path()).await?;
            Ok(tokio::task::spawn_blocking(simulate).await?)
        }
    }
}

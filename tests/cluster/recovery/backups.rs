//! Backups of running clusters, and restores into new clusters.

use std::io::{self, Cursor, Read};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate::admin::{EngineKind, NewCluster};
use quorate::backup::{BackupError, BackupInfo, restore_backup};
use quorate::changes::ChangePosition;
use quorate::engine::{Batch, Engine, Op};
use quorate::local::MemoryLog;
use quorate::machine::{Failure, LogTime, Payload, SerdeSnapshot};
use quorate::offline::{BackupHistory, History, NewMember, restore_until};
use quorate::runtime::SessionAnswer;
use quorate::storage::{LogStorage, SessionOp, StorageError};
use quorate::transport::{Clock, SystemClock};
use quorate::{
    ApplyContext, Error, FileLog, NodeConfig, NodeId, StateMachine, snapshot_with_serde,
};
use quorate_tests::wait::eventually;
use quorate_tests::watched::Watched;
use quorate_tests::{ClusterSetup, stop};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::harness::ledger::{Ledger, in_memory, ledgers, number};

const NEW: &str = "ledger-anew";

fn new_cluster(members: &[u64]) -> NewCluster {
    NewCluster {
        name: NEW.to_owned(),
        members: members.iter().copied().map(NodeId).collect(),
    }
}

/// Restores `backup` into `log`, for the only member of a new cluster.
async fn restore<E: Engine>(backup: &[u8], log: impl LogStorage) -> Result<Ledger, BackupError> {
    let from = Cursor::new(backup.to_vec());
    let to = (NodeId(1), log);
    restore_backup::<E, _>("ledger", from, &new_cluster(&[1]), to, Ledger::default()).await
}

/// Starts a cluster, writes `numbers`, stops the cluster, and returns its backup.
async fn backup_of<E: Engine>(numbers: impl IntoIterator<Item = u64>) -> Vec<u8> {
    let nodes = in_memory::<E>(&NodeConfig::default());
    for count in numbers {
        nodes[0].propose(number(count)).await.unwrap();
    }
    let mut backup = Vec::new();
    nodes[0].backup(&mut backup).await.unwrap();
    stop(nodes).await;
    backup
}

/// Restores `backup` on three members with engine `E`, and retries a session command there. Returns
/// the restored state.
async fn restored_on<E: Engine>(backup: &[u8], retried: (SessionOp, Bytes)) -> Vec<u64> {
    let setup = ClusterSetup::<E>::new(NEW, 1..=3).on_files();
    for id in [1, 2, 3] {
        let from = Cursor::new(backup.to_vec());
        let to = (NodeId(id), setup.log(id));
        let new = new_cluster(&[1, 2, 3]);
        let machine = restore_backup::<E, _>("ledger", from, &new, to, Ledger::default())
            .await
            .unwrap();
        assert_ne!(machine.0, [0_u64; 0]);
    }
    let nodes: [_; 3] = setup.start(Ledger::default).into_nodes();
    let restored_state = nodes[0].read(|ledger| ledger.0.clone()).await.unwrap();
    // A client that missed the response to its last command retries the command.
    let (op, command) = retried;
    let again = nodes[1].propose_in_session(op, command).await.unwrap().1;
    assert!(
        matches!(again, SessionAnswer::Answered(answer) if u64::decode(answer.clone()) == Ok(1))
    );
    for node in &nodes {
        assert_eq!(
            node.read(|ledger| ledger.0.clone()).await,
            Ok(restored_state.clone())
        );
    }
    assert_eq!(
        nodes[2].propose(number(7)).await,
        Ok(restored_state.len() as u64 + 1)
    );
    stop(nodes).await;
    restored_state
}

pub(crate) async fn backup_under_load_restores_completely_on_any_engine<E: Engine>() {
    let nodes = in_memory::<E>(&NodeConfig::default());
    let (_, session) = nodes[0]
        .propose_in_session(
            SessionOp::Open {
                idle_max_ms: 3_600_000,
            },
            Bytes::new(),
        )
        .await
        .unwrap();
    let SessionAnswer::Opened(session) = session else {
        panic!("{session:?} instead of a session")
    };
    let command = number(0).into_bytes().unwrap();
    let retried = (
        SessionOp::Command {
            session,
            sequence: 1,
            acknowledged: 1,
        },
        command,
    );
    nodes[0]
        .propose_in_session(retried.0, retried.1.clone())
        .await
        .unwrap();
    let writer = nodes[0].clone();
    let (progress, mut answered) = tokio::sync::watch::channel(0);
    let writing = tokio::spawn(async move {
        for count in 1.. {
            writer.propose(number(count)).await.unwrap();
            if progress.send(count).is_err() {
                return;
            }
        }
    });
    answered.wait_for(|count| *count > 50).await.unwrap();
    let before = *answered.borrow();
    let mut backup = Vec::new();
    let began = SystemClock::new().wall();
    let info = nodes[1].backup(&mut backup).await.unwrap();
    let period = began..=SystemClock::new().wall();
    answered
        .wait_for(|count| *count > before + 50)
        .await
        .expect("writes continue");
    drop(answered);
    writing.await.unwrap();
    stop(nodes).await;

    assert_eq!(
        (info.cluster.as_str(), &*info.engine),
        ("ledger", E::NAME.0)
    );
    assert!(
        info.log_time > LogTime::ZERO && period.contains(&info.taken_at),
        "{info}"
    );
    assert_eq!(BackupInfo::read(&*backup).await.unwrap(), info);
    let mut restored_state = Vec::new();
    #[cfg(feature = "raft")]
    restored_state.push(restored_on::<quorate::Raft>(&backup, retried.clone()).await);
    #[cfg(feature = "multi-paxos")]
    restored_state.push(restored_on::<quorate::MultiPaxos>(&backup, retried.clone()).await);
    #[cfg(feature = "paxos")]
    restored_state.push(restored_on::<quorate::Paxos>(&backup, retried.clone()).await);
    for restored_state in restored_state {
        assert!(
            restored_state.len() as u64 > before,
            "{} of more than {before} are there",
            restored_state.len()
        );
        assert_eq!(
            restored_state,
            (0..restored_state.len() as u64).collect::<Vec<_>>()
        );
    }
}

pub(crate) async fn slow_backup_survives_newer_snapshot_and_shutdown<E: Engine>() {
    let setup = ledgers::<E>(1..=3).on_files();
    let nodes: [_; 3] = setup.start(Ledger::default).into_nodes();
    let many: Vec<u64> = (0..250_000).map(|count| u64::MAX - count).collect();
    for part in many.chunks(20_000) {
        let batch: Vec<_> = part.iter().copied().map(number).collect();
        nodes[0].propose_batch(batch).await.unwrap();
    }
    let (to, mut reader) = tokio::io::duplex(1 << 16);
    let others = async {
        // The backup has started, and is blocked on its reader.
        let mut backup = vec![0; 1000];
        reader.read_exact(&mut backup).await.unwrap();
        nodes[0].propose(number(0)).await.unwrap();
        // Sessions come first in a snapshot, so a new session shifts every byte of the next
        // snapshot.
        let open = SessionOp::Open {
            idle_max_ms: 3_600_000,
        };
        nodes[0]
            .propose_in_session(open, Bytes::new())
            .await
            .unwrap();
        nodes[0].take_snapshot().await.unwrap();
        // Read half of the backup before the node stops.
        backup.resize(3 << 19, 0);
        reader.read_exact(&mut backup[1000..]).await.unwrap();
        nodes[0].shutdown().await;
        setup.log(1); // the directory is unlocked
        reader.read_to_end(&mut backup).await.unwrap();
        backup
    };
    let (info, backup) = tokio::join!(nodes[0].backup(to), others);
    let info = info.unwrap();
    assert_eq!(BackupInfo::read(&*backup).await.unwrap(), info);
    let state = restore::<E>(&backup, MemoryLog::new()).await;
    assert!(state.unwrap().0.starts_with(&many));
    let ended = nodes[0].backup_local(Vec::new()).await;
    assert!(matches!(ended, Err(Error::Stopped { .. })), "{ended:?}");
    stop(nodes).await;
}

pub(crate) async fn local_backup_without_leader_succeeds<E: Engine>() {
    let config = NodeConfig::default().request_timeout(Duration::from_secs(2));
    let nodes = in_memory::<E>(&config);
    for count in 0..20 {
        while nodes[0].propose(number(count)).await.is_err() {}
    }
    nodes[1].shutdown().await;
    nodes[2].shutdown().await;
    let mut backup = Vec::new();
    let refused = nodes[0].backup(&mut backup).await;
    assert!(
        matches!(refused, Err(Error::NoLeader { .. })) && backup.is_empty(),
        "{refused:?}"
    );
    nodes[0].backup_local(&mut backup).await.unwrap();
    let refused = restore::<E>(&backup, MemoryLog::new()).await.err().unwrap();
    assert!(
        refused.to_string().contains("without a majority"),
        "{refused}"
    );
    let root = tempfile::tempdir().unwrap();
    let file = root.path().join("backup");
    std::fs::write(&file, &backup).unwrap();
    let history = BackupHistory::open(&file).unwrap();
    let until = ChangePosition::after_entry(history.info().last).into();
    let member = NewMember::new("new", NodeId(1), [], root.path().join("new"));
    let engine = EngineKind::of::<E>();
    let state = restore_until(history, until, engine, &member, Ledger::default()).await;
    assert_eq!(state.unwrap().0, (0..20).collect::<Vec<_>>());
    stop(nodes).await;
}

pub(crate) async fn restore_cancelled_leaves_log_empty<E: Engine>() {
    let backup = backup_of::<E>([0]).await;
    let dir = tempfile::tempdir().unwrap();
    let new = new_cluster(&[1]);
    let (mut sender, stalled) = tokio::io::duplex(backup.len());
    sender.write_all(&backup[..backup.len() - 1]).await.unwrap();
    let to = (NodeId(1), FileLog::open(dir.path()).unwrap());
    let restoring = restore_backup::<E, _>("ledger", stalled, &new, to, Ledger::default());
    timeout(Duration::from_millis(300), restoring)
        .await
        .err()
        .expect("the last byte does not come");
    // The directory is unlocked shortly afterwards, although the connection is still open.
    let unlocked = async || match FileLog::open(dir.path()) {
        Err(StorageError::Locked { .. }) => None,
        opened => Some(opened.unwrap()),
    };
    let log = eventually("the directory is unlocked", unlocked).await;
    assert_eq!(restore::<E>(&backup, log).await.unwrap().0, [0]);
}

/// A state machine with the command type of [`Ledger`] and a different state type.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Names(Vec<String>);

impl StateMachine for Names {
    type Command = (u64, Vec<u8>);
    type Response = u64;

    fn apply(&mut self, _: ApplyContext, _: Self::Command) -> u64 {
        0
    }

    snapshot_with_serde!();
}

/// A state machine with a different command type than [`Ledger`].
#[derive(Clone, Default, Serialize, Deserialize)]
struct StringCommands(Vec<u64>);

impl StateMachine for StringCommands {
    type Command = String;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, _: String) {}

    snapshot_with_serde!();
}

/// A state machine with the command type of [`Ledger`], whose `restore` reads nothing.
#[derive(Default)]
struct IgnoresState;

impl StateMachine for IgnoresState {
    type Command = (u64, Vec<u8>);
    type Response = u64;
    type Snapshot = SerdeSnapshot<()>;

    fn apply(&mut self, _: ApplyContext, _: Self::Command) -> u64 {
        0
    }

    fn snapshot(&self) -> Self::Snapshot {
        SerdeSnapshot(())
    }

    fn restore(&mut self, _: &mut dyn Read) -> Result<(), Failure> {
        Ok(())
    }

    fn proofread(_: u32, _: &mut dyn Read) -> Result<(), Failure> {
        Ok(())
    }
}

pub(crate) async fn restore_of_mismatched_backup_fails_with_reason<E: Engine>() {
    async fn refused<E: Engine, S: StateMachine + Default>(
        cluster: &str,
        new: &str,
        backup: &[u8],
    ) -> String {
        let dir = tempfile::tempdir().unwrap();
        let log = || FileLog::open(dir.path()).unwrap();
        let new = NewCluster {
            name: new.to_owned(),
            members: vec![NodeId(1)],
        };
        let from = Cursor::new(backup.to_vec());
        let restored =
            restore_backup::<E, _>(cluster, from, &new, (NodeId(1), log()), S::default()).await;
        let error = restored.err().expect("the backup does not match");
        // The restore wrote nothing, so the directory can be reused for the right backup.
        assert!(log().snapshots().latest().await.unwrap().is_none());
        error.to_string()
    }
    let mut backup = backup_of::<E>((0..20).map(|count| count << 40)).await;
    let message = refused::<E, Ledger>("bills", NEW, &backup).await;
    assert!(
        message.contains("of cluster ledger, not of bills"),
        "{message}"
    );
    let message = refused::<E, Ledger>("ledger", "ledger", &backup).await;
    assert!(message.contains("needs another name"), "{message}");
    let message = refused::<E, StringCommands>("ledger", NEW, &backup).await;
    assert!(
        message.contains("Ledger, not of") && message.contains("StringCommands; its commands"),
        "{message}"
    );
    let message = refused::<E, Names>("ledger", NEW, &backup).await;
    assert!(
        message.contains("Names cannot begin with the state that")
            && message.contains("Ledger had"),
        "{message}"
    );
    let last = backup.len() - 1;
    let message = refused::<E, Ledger>("ledger", NEW, &backup[..last]).await;
    assert!(
        message.contains(&format!("cut off after {last} bytes")),
        "{message}"
    );
    backup[last - 6] ^= 1;
    let message = refused::<E, Ledger>("ledger", NEW, &backup).await;
    assert!(message.contains("damaged between byte"), "{message}");
    backup[last - 6] ^= 1;
    backup.push(0);
    let message = refused::<E, IgnoresState>("ledger", NEW, &backup).await;
    assert!(message.contains("something else follows"), "{message}");
    backup.pop();
    let dir = tempfile::tempdir().unwrap();
    restore::<E>(&backup, FileLog::open(dir.path()).unwrap())
        .await
        .unwrap();
    let twice = restore::<E>(&backup, FileLog::open(dir.path()).unwrap()).await;
    assert!(twice.err().unwrap().to_string().contains("not empty"));
}

pub(crate) async fn restore_over_interrupted_restore_is_refused<E: Engine>() {
    let nodes = in_memory::<E>(&NodeConfig::default());
    let mut older = Vec::new();
    let mut newer = Vec::new();
    nodes[0].propose(number(1)).await.unwrap();
    nodes[0].backup(&mut older).await.unwrap();
    nodes[0].propose(number(2)).await.unwrap();
    nodes[0].backup(&mut newer).await.unwrap();
    stop(nodes).await;
    let dir = tempfile::tempdir().unwrap();
    let log = || FileLog::open(dir.path()).unwrap();
    // Simulate a crash after the snapshot is stored and before the log records the snapshot.
    let dies = |batch: &Batch| {
        if !batch
            .ops()
            .iter()
            .any(|op| matches!(op, Op::SnapshotMark(_)))
        {
            return Ok(());
        }
        let source = Arc::new(io::Error::other("the machine dies"));
        Err(StorageError::Io {
            what: "cannot write",
            path: "log".into(),
            source,
        })
    };
    let ended = restore::<E>(&newer, Watched(log(), dies)).await;
    assert!(
        ended
            .err()
            .unwrap()
            .to_string()
            .contains("the machine dies")
    );
    let refused = restore::<E>(&older, log()).await;
    let refused = refused
        .err()
        .expect("the node would start with the newer state")
        .to_string();
    assert!(refused.contains("it is not empty"), "{refused}");
}

//! State machines that persist their own state, or cannot restore their snapshots.

use std::io::Read;
use std::path::Path;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use quorate::engine::Engine;
use quorate::machine::{Failure, Index, SerdeSnapshot};
use quorate::storage::SessionOp;
use quorate::{ApplyContext, Error, FileLog, Node, NodeConfig, StartError, StateMachine};
use quorate_tests::nodes::wait_for_warning;
use quorate_tests::{ClusterSetup, lone_node};

/// The durable state of [`Persistent`], simulated by memory that outlives the node.
#[derive(Default)]
struct Durable {
    upto: Index,
    numbers: Vec<u64>,
}

/// A state machine that persists its own state and its applied index.
#[derive(Clone, Default)]
struct Persistent(Arc<Mutex<Durable>>);

impl StateMachine for Persistent {
    type Command = u64;
    type Response = u64;
    type Snapshot = SerdeSnapshot<(Index, Vec<u64>)>;

    fn apply(&mut self, _: ApplyContext, _: u64) -> u64 {
        unreachable!("the node calls `apply_batch`")
    }

    fn apply_batch(
        &mut self,
        commands: impl Iterator<Item = Result<(ApplyContext, u64), Failure>>,
        mut reply: impl FnMut(u64),
    ) -> Result<(), Failure> {
        let mut state = self.0.lock().unwrap();
        for command in commands {
            let (at, number) = command?;
            assert!(
                at.index > state.upto || at.offset > 0,
                "{at:?} is applied again"
            );
            state.upto = at.index;
            state.numbers.push(number);
            reply(state.numbers.len() as u64);
        }
        Ok(())
    }

    fn applied(&self) -> Option<Index> {
        Some(self.0.lock().unwrap().upto)
    }

    fn snapshot(&self) -> Self::Snapshot {
        let state = self.0.lock().unwrap();
        SerdeSnapshot((state.upto, state.numbers.clone()))
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Failure> {
        let (upto, numbers) = Self::Snapshot::read_from(from)?;
        *self.0.lock().unwrap() = Durable { upto, numbers };
        Ok(())
    }

    fn proofread(_: u32, _: &mut dyn Read) -> Result<(), Failure> {
        Ok(())
    }
}

fn persistent<E: Engine>(dir: &Path, machine: Persistent) -> Result<Node<Persistent>, StartError> {
    let eager = NodeConfig::default()
        .snapshot_every_entries(7)
        .keep_bytes(0);
    let node = lone_node("diary", machine)
        .storage(FileLog::open(dir)?)
        .engine::<E>();
    node.config(eager).start()
}

pub(crate) async fn persistent_machine_after_restart_is_not_replayed<E: Engine>() {
    let dir = tempfile::tempdir().unwrap();
    let machine = Persistent::default();
    for incarnation in 0..4 {
        let node = persistent::<E>(dir.path(), machine.clone()).unwrap();
        for number in incarnation * 10..incarnation * 10 + 10 {
            assert_eq!(node.propose(number).await, Ok(number + 1));
        }
        let state = node
            .read(|persistent| persistent.0.lock().unwrap().numbers.clone())
            .await;
        assert_eq!(state, Ok((0..incarnation * 10 + 10).collect()));
        let refused = node
            .propose_in_session(SessionOp::Open { idle_max_ms: 1000 }, Bytes::new())
            .await;
        assert!(matches!(refused, Err(Error::Refused { .. })), "{refused:?}");
        node.shutdown().await;
    }
}

pub(crate) async fn persistent_machine_ahead_of_log_fails_to_start<E: Engine>() {
    let dir = tempfile::tempdir().unwrap();
    let other = tempfile::tempdir().unwrap();
    let machine = Persistent::default();
    let node = persistent::<E>(dir.path(), machine.clone()).unwrap();
    node.propose(1).await.unwrap();
    node.shutdown().await;
    let refused = persistent::<E>(other.path(), machine).unwrap_err();
    assert!(
        refused.to_string().contains("but the log ends at 0"),
        "{refused}"
    );
}

/// A state machine that cannot restore its own snapshots.
#[derive(Default)]
struct Unrestorable(u64);

impl StateMachine for Unrestorable {
    type Command = u64;
    type Response = u64;
    type Snapshot = SerdeSnapshot<u64>;

    fn apply(&mut self, _: ApplyContext, add: u64) -> u64 {
        self.0 += add;
        self.0
    }

    fn snapshot(&self) -> SerdeSnapshot<u64> {
        SerdeSnapshot(self.0)
    }

    fn restore(&mut self, _: &mut dyn Read) -> Result<(), Failure> {
        Err(Failure("its last field is missing".to_owned()))
    }

    fn proofread(_version: u32, from: &mut dyn Read) -> Result<(), Failure> {
        Self::default().restore(from)
    }
}

pub(crate) async fn unreadable_snapshot_prevents_log_compaction<E: Engine>() {
    let eager = NodeConfig::default()
        .snapshot_every_entries(5)
        .keep_bytes(0);
    let setup = ClusterSetup::<E>::new("forgetful", [1])
        .config(eager)
        .on_files();
    for incarnation in 0..2 {
        let node = setup.start_node(1, Unrestorable::default());
        for add in 1..=20 {
            assert_eq!(
                node.propose(1).await,
                Ok(incarnation * 20 + add),
                "nothing is lost"
            );
        }
        let refused = node.take_snapshot().await.unwrap_err();
        assert!(
            refused.to_string().contains("its last field is missing"),
            "{refused}"
        );
        // The status may lag behind the response.
        let warning = wait_for_warning(&node, "the log keeps growing").await;
        assert!(warning.contains("missing"), "{warning}");
        assert_eq!(node.status().snapshot, Index(0), "the log is not compacted");
        node.shutdown().await;
    }
}

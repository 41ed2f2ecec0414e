//! A member of openraft, with a [synced log](log), [pipelined TCP](network) and [synced
//! snapshots](machine).
//!
//! The member never restarts, so it writes what a recovery would need, but reads none of it.

mod log;
mod machine;
mod network;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::{BasicNode, Config, Raft, SnapshotPolicy};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::sync::Notify;

use super::System;
use super::member::{Member, Setup};
use super::table::{COMMAND_BYTES, Table};
use crate::Failure;
use log::Log;
use machine::{Machine, Turn};

/// The interval of openraft's default `snapshot_policy`.
pub(super) const DEFAULT_WRITES_PER_SNAPSHOT: u64 = 5000;

/// A command with a reference-counted payload.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Command(Bytes);

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

openraft::declare_raft_types!(
    /// The openraft type configuration of this cluster.
    pub(super) Types:
        D = Command,
        R = (),
        Node = BasicNode,
);

type Node = Raft<Types, Machine>;

struct Running {
    node: Node,
    machine: Machine,
}

fn config(setup: &Setup) -> Config {
    // The default timeouts are too short for the longest round trip, and for a large snapshot.
    // These election timeouts are quorate's defaults.
    let defaults = Config {
        // Also the timeout of an RPC.
        heartbeat_interval: 250,
        election_timeout_min: 1000,
        election_timeout_max: 2000,
        install_snapshot_timeout: 10_000,
        ..Config::default()
    };
    let options = &setup.options;
    if setup.system == System::OpenraftDefaults {
        return defaults;
    }
    // The sizes of a message and of the log are quorate's.
    Config {
        heartbeat_min_interval: Some(defaults.heartbeat_interval),
        max_payload_entries: 4096,
        api_batch_linger_ms: Some(options.openraft_linger_ms),
        // `start` triggers the snapshots.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: (16 << 20) / COMMAND_BYTES as u64,
        broadcast_submitted_on_append: Some(options.openraft_early_broadcast),
        ..defaults
    }
}

pub(super) async fn start(setup: &Setup) -> Result<impl Member, Failure> {
    let snapshots = setup.directory.join("snapshots");
    std::fs::create_dir_all(&snapshots)?;
    let listener = TcpListener::bind(setup.addresses[&setup.id]).await?;
    let log = Log::create(&setup.directory)?;
    let interval = setup.case.writes_per_snapshot(&setup.options);
    let turn = Arc::new(Turn {
        interval,
        offset: interval * setup.id / setup.addresses.len() as u64,
        is_due: Notify::new(),
    });
    let table = Table::new(setup.case.keys(&setup.options));
    let machine = Machine::new(snapshots, table, turn.clone());
    let node = Raft::new(
        setup.id,
        Arc::new(config(setup).validate()?),
        network::Dialer,
        log,
        machine.clone(),
    )
    .await?;
    tokio::spawn(network::serve(listener, node.clone()));
    if setup.system == System::OpenraftTuned {
        let node = node.clone();
        tokio::spawn(async move {
            loop {
                turn.is_due.notified().await;
                if node.trigger().snapshot().await.is_err() {
                    break;
                }
            }
        });
    }
    if setup.id == 1 {
        let members = setup
            .addresses
            .iter()
            .map(|(id, address)| (*id, BasicNode::new(address)));
        node.initialize(members.collect::<BTreeMap<_, _>>()).await?;
    }
    Ok(Arc::new(Running { node, machine }))
}

impl Member for Arc<Running> {
    fn is_leader(&self) -> bool {
        self.node.is_leader()
    }

    async fn write(self, command: Bytes) -> Result<(), Failure> {
        Ok(self.node.client_write(Command(command)).await.map(drop)?)
    }

    async fn snapshot(&self) -> Result<(), Failure> {
        let applied = self.machine.applied();
        // openraft ignores the trigger while it builds an earlier snapshot.
        while self.machine.snapshot_log_id() < applied {
            self.node.trigger().snapshot().await?;
            let wait = self.node.wait(Some(Duration::from_secs(1)));
            let _ = wait
                .metrics(|metrics| metrics.snapshot >= applied, "a snapshot")
                .await;
        }
        Ok(())
    }

    fn snapshot_index(&self) -> u64 {
        self.machine.snapshot_log_id().map_or(0, |last| last.index)
    }

    async fn digest(&self) -> Result<(u64, u32), Failure> {
        Ok(self.machine.digest())
    }
}

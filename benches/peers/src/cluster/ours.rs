//! A member of quorate: Raft, `FileLog` and TCP with a secret. The configuration is the default,
//! with the interval between snapshots fixed, so that tuned openraft has exactly the same interval.

use bytes::Bytes;
use quorate::machine::Index;
use quorate::machine::Raw;
use quorate::transport::Secret;
use quorate::{
    ApplyContext, FileLog, Node, NodeConfig, Raft, ReadLevel, StateMachine, Tcp,
    snapshot_with_serde,
};

use super::member::{Member, Setup};
use super::table::{COMMAND_BYTES, Table};
use crate::Failure;

impl StateMachine for Table {
    type Command = Raw;
    type Response = ();

    fn apply(&mut self, _at: ApplyContext, command: Raw) {
        self.store(&command.0);
    }

    snapshot_with_serde!(nonblocking);
}

pub(super) async fn start(setup: &Setup) -> Result<impl Member, Failure> {
    let peers: Vec<_> = setup
        .addresses
        .iter()
        .map(|(id, address)| (*id, address.to_string()))
        .collect();
    let keys = setup.case.keys(&setup.options);
    let interval = setup.case.writes_per_snapshot(&setup.options);
    let secret = Secret::new("the secret of the benchmark")?;
    let config = NodeConfig::default()
        .snapshot_every_bytes(interval * COMMAND_BYTES as u64)
        .snapshot_every_entries(0)
        .snapshot_interval_grows(false);
    let builder = Node::builder(
        "bench",
        setup.id,
        setup.addresses.keys().copied(),
        Table::new(keys),
    )
    .config(config)
    .storage(FileLog::open(&setup.directory)?)
    .transport(Tcp::bind(setup.id, &peers).await?.with_secret(secret))
    .engine::<Raft>();
    Ok(builder.start()?)
}

impl Member for Node<Table> {
    fn is_leader(&self) -> bool {
        self.known_leader() == Some(self.id())
    }

    async fn write(self, command: Bytes) -> Result<(), Failure> {
        Ok(self.propose(Raw(command)).await?)
    }

    async fn snapshot(&self) -> Result<(), Failure> {
        Ok(self.take_snapshot().await.map(drop)?)
    }

    fn snapshot_index(&self) -> u64 {
        self.status().snapshot.0
    }

    async fn digest(&self) -> Result<(u64, u32), Failure> {
        Ok(self
            .read_at(ReadLevel::AtLeast(Index::ZERO), Table::digest)
            .await?)
    }
}

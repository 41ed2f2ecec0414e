//! A member of quorate: Raft, `FileLog` and TCP, with the default configuration.

use bytes::Bytes;
use quorate::machine::Raw;
use quorate::{
    ApplyContext, FileLog, Index, Node, Raft, ReadLevel, StateMachine, Tcp, snapshot_with_serde,
};

use super::member::{Member, Setup};
use super::table::Table;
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
    let builder = Node::builder(
        "bench",
        setup.id,
        setup.addresses.keys().copied(),
        Table::default(),
    )
    .storage(FileLog::open(&setup.directory)?)
    .transport(Tcp::bind(setup.id, &peers).await?)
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

    async fn digest(&self) -> Result<(u64, u32), Failure> {
        Ok(self
            .read_at(ReadLevel::AtLeast(Index::ZERO), Table::digest)
            .await?)
    }
}

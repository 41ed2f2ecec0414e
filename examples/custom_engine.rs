//! A custom engine for a cluster of one node, and a counter that runs on it.
//!
//! The engine commits an entry once the entry is on disk. It does not pass `conformance::engine`,
//! because each of the suite's three nodes would lead.

use std::collections::BTreeMap;
use std::error::Error;

use bytes::{Bytes, BytesMut};
use quorate::admin::Membership;
use quorate::engine::{
    Capabilities, Effects, Engine, EngineName, EngineStatus, Event, Generation, LogSummary,
    Message, MessageError, Op, Outcome, PeerProgress, Refusal, Setup, Time, WriteSeq,
};
use quorate::local::{LocalNetwork, MemoryLog};
use quorate::machine::Index;
use quorate::runtime::Role;
use quorate::transport::Lane;
use quorate::{ApplyContext, Node, StartError, StateMachine, snapshot_with_serde};
use serde::{Deserialize, Serialize};

/// The engine of a node that is the only member of its cluster.
#[derive(Clone, Hash, Debug)]
struct Solo {
    generation: Generation,
    members: Membership,
    last: Index,
    commit: Index,
    announced: Index,
    /// The last entry of each write that is not durable yet.
    writing: BTreeMap<WriteSeq, Index>,
}

impl Engine for Solo {
    const NAME: EngineName = EngineName("solo"); // at most 32 bytes; stored in the log
    const CAPABILITIES: Capabilities = Capabilities {
        leader: true,
        leadership_transfer: false,
        membership_change: false,
        holes: false,
    };
    type Message = Never;
    type Options = ();

    fn recover(setup: Setup<()>, log: &LogSummary) -> Result<Self, StartError> {
        Ok(Self {
            generation: Generation::new(1, setup.node),
            members: setup.founders,
            last: log.last(),
            commit: log.last(),
            announced: Index::ZERO,
            writing: BTreeMap::new(),
        })
    }

    fn step(&mut self, _now: Time, event: Event<'_, Never>, effects: &mut Effects<Never>) {
        match event {
            Event::Propose(mut entry) => {
                self.last = self.last.next();
                entry.index = self.last;
                entry.generation = self.generation;
                effects
                    .proposals
                    .push((entry.proposal, Outcome::Accepted(self.generation)));
                self.writing
                    .insert(effects.write(Op::Put(entry)), self.last);
            }
            Event::Durable(upto) => {
                while let Some(write) = self
                    .writing
                    .first_entry()
                    .filter(|write| *write.key() <= upto)
                {
                    self.commit = write.remove();
                }
            }
            Event::Read(id) | Event::LeaseRead(id) => effects.reads.push((id, Ok(self.commit))),
            Event::SnapshotTaken { mark, keep_from } => {
                effects.write(Op::SnapshotMark(mark));
                effects.write(Op::Compact {
                    upto: keep_from.prev(),
                    generation: self.generation,
                });
            }
            Event::ChangeMembership { proposal, .. }
            | Event::TransferLeadership { proposal, .. } => {
                let refusal = Refusal::Unsupported("changes of members or of the leader");
                effects
                    .proposals
                    .push((proposal, Outcome::Refused(refusal)));
            }
            _ => {} // the other events concern peers
        }
        if self.commit > self.announced {
            self.announced = self.commit;
            effects.commit(self.commit);
        }
    }

    fn deadline(&self) -> Time {
        // After a restart, the commit index is announced at once.
        if self.commit > self.announced {
            Time(0)
        } else {
            Time::MAX
        }
    }

    fn still_true(&self, message: &Never) -> bool {
        match *message {}
    }

    fn standing(&self) -> EngineStatus {
        let Self {
            generation,
            commit,
            last,
            ..
        } = *self;
        EngineStatus {
            role: Role::Leader,
            generation,
            leader: Some(generation.node),
            commit,
            last,
        }
    }

    fn membership(&self) -> &Membership {
        &self.members
    }

    fn progress(&self, _out: &mut Vec<PeerProgress>) {}

    fn check(&self) -> u64 {
        assert!(
            self.commit <= self.last,
            "only entries of the log are committed"
        );
        1
    }

    fn check_step(before: &Self, after: &Self) -> u64 {
        assert!(
            before.commit <= after.commit,
            "the commit index never falls"
        );
        1
    }

    fn check_cluster(members: &[&Self]) -> u64 {
        assert!(members.len() == 1, "there is one member");
        1
    }
}

/// This engine sends no messages.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Never {}

impl Message for Never {
    fn lane(&self) -> Lane {
        match *self {}
    }

    fn encode(&self, _out: &mut BytesMut) {
        match *self {}
    }

    fn decode(_bytes: Bytes) -> Result<Self, MessageError> {
        Err(MessageError("this engine sends no messages"))
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, _at: ApplyContext, add: u64) -> u64 {
        self.0 = self.0.saturating_add(add);
        self.0
    }

    snapshot_with_serde!(nonblocking);
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let node = Node::builder("counter", 1, [1], Counter::default())
        .engine::<Solo>()
        .storage(MemoryLog::new())
        .transport(LocalNetwork::new().transport(1))
        .start()?;
    node.propose(40).await?;
    node.propose(2).await?;
    println!("{}", node.read(|counter| counter.0).await?);
    Ok(())
}

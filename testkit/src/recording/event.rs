//! [`Event`]: one thing that happened to one node, between two, or to the network.

use consensus_api::{EngineStatus, NodeId, Time};
use serde::Serialize;

/// One thing that happened.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Event {
    /// When, in microseconds since the recording began.
    pub at: u64,
    /// What.
    pub kind: Kind,
    /// The node that it happened to; none if it concerns all.
    pub node: Option<u64>,
    /// The other node.
    pub peer: Option<u64>,
    /// The number of the message, the write or the request: what belongs together has the same.
    pub id: Option<u64>,
    /// The node's role from here on.
    pub role: Option<&'static str>,
    /// The term (with Paxos the ballot) of the node or of the entries, as `round.node`.
    pub term: Option<String>,
    /// The first entry concerned, if several are.
    pub first: Option<u64>,
    /// The entry concerned, or the last one.
    pub last: Option<u64>,
    /// As readable text.
    pub text: String,
}

/// What happened.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
pub enum Kind {
    /// The role, the term or the leader of a node changed.
    Role,
    /// A node sent a message.
    Send,
    /// The message with that number arrived.
    Receive,
    /// The message with that number is lost.
    Drop,
    /// A node started.
    Start,
    /// A node crashed or stopped.
    Stop,
    /// A node is frozen.
    Pause,
    /// From here on some nodes cannot reach some others.
    Partition,
    /// The partition is over.
    Heal,
    /// A connection was made or lost.
    Link,
    /// Something happened to a disk or a clock.
    Fault,
    /// A node began to write to its log.
    Write,
    /// The write with that number is durable.
    Durable,
    /// A node knows that entries are committed.
    Commit,
    /// A node applied an entry.
    Apply,
    /// A snapshot was taken, received or restored.
    Snapshot,
    /// A client or an operator asked a node for something.
    Request,
    /// The request with that number ended.
    Answer,
    /// A rule was broken.
    Violation,
    /// Anything else that is worth a line.
    Note,
}

impl Kind {
    /// The kind as a lower-case word.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Role => "role",
            Self::Send => "send",
            Self::Receive => "receive",
            Self::Drop => "drop",
            Self::Start => "start",
            Self::Stop => "stop",
            Self::Pause => "pause",
            Self::Partition => "partition",
            Self::Heal => "heal",
            Self::Link => "link",
            Self::Fault => "fault",
            Self::Write => "write",
            Self::Durable => "durable",
            Self::Commit => "commit",
            Self::Apply => "apply",
            Self::Snapshot => "snapshot",
            Self::Request => "request",
            Self::Answer => "answer",
            Self::Violation => "violation",
            Self::Note => "note",
        }
    }
}

/// An [`Event`] in the [format](super) of recordings.
#[derive(Serialize)]
pub(super) struct EventLine<'a> {
    at: u64,
    kind: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    peer: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<u64>,
    #[serde(skip_serializing_if = "str::is_empty")]
    role: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    term: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    first: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last: Option<u64>,
    #[serde(skip_serializing_if = "str::is_empty")]
    text: &'a str,
}

impl<'a> From<&'a Event> for EventLine<'a> {
    fn from(event: &'a Event) -> Self {
        let Event { at, node, peer, id, first, last, .. } = *event;
        let (role, term) = (event.role.unwrap_or_default(), event.term.as_deref().unwrap_or_default());
        Self { at, kind: event.kind.as_str(), node, peer, id, role, term, first, last, text: &event.text }
    }
}

impl Event {
    /// An event at this many microseconds.
    pub const fn new(at: u64, kind: Kind) -> Self {
        Self {
            at,
            kind,
            node: None,
            peer: None,
            id: None,
            role: None,
            term: None,
            first: None,
            last: None,
            text: String::new(),
        }
    }

    pub(crate) const fn when(now: Time, kind: Kind) -> Self {
        Self::new(now.0 / 1000, kind)
    }

    pub(crate) fn on_optional(self, node: Option<NodeId>) -> Self {
        Self { node: node.map(|node| node.0), ..self }
    }

    /// On this node.
    #[must_use]
    pub const fn on(mut self, node: NodeId) -> Self {
        self.node = Some(node.0);
        self
    }

    /// With that other node.
    #[must_use]
    pub const fn with(mut self, peer: NodeId) -> Self {
        self.peer = Some(peer.0);
        self
    }

    /// With this number.
    #[must_use]
    pub const fn numbered(mut self, id: u64) -> Self {
        self.id = Some(id);
        self
    }

    /// About these entries.
    #[must_use]
    pub const fn about(mut self, first: u64, last: u64) -> Self {
        (self.first, self.last) = (if first < last { Some(first) } else { None }, Some(last));
        self
    }

    /// In these words.
    #[must_use]
    pub fn saying(mut self, text: impl Into<String>) -> Self {
        self.text = text.into();
        self
    }

    /// With its node's standing from here on.
    #[must_use]
    pub fn standing(mut self, standing: EngineStatus) -> Self {
        self.role = Some(standing.role.as_str());
        self.term = Some(standing.generation.to_string());
        self
    }
}

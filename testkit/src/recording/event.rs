//! [`Event`]: one event of a node, of a link between two nodes, or of the network.

use quorate_consensus_api::{EngineStatus, NodeId, Time};
use serde::Serialize;

/// One event in a recording.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Event {
    /// Time since the start of the recording, in microseconds.
    pub at: u64,
    /// The kind of event.
    pub kind: Kind,
    /// The node on which the event occurred, or `None` if it concerns all nodes.
    pub node: Option<u64>,
    /// The other end of a message or a connection.
    pub peer: Option<u64>,
    /// The number of the message, the write or the request. Related events have the same number.
    pub id: Option<u64>,
    /// The node's role after the event.
    pub role: Option<&'static str>,
    /// The term (with Paxos the ballot) of the node or of the entries, as `round.node`.
    pub term: Option<String>,
    /// The first index of a range of entries.
    pub first: Option<u64>,
    /// The index of a single entry, or the last index of a range.
    pub last: Option<u64>,
    /// A description for the reader.
    pub text: String,
}

/// The kind of an [`Event`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
pub enum Kind {
    /// The role, the term or the leader of a node changed.
    Role,
    /// A node sent a message.
    Send,
    /// The message with this `id` arrived.
    Receive,
    /// The message with this `id` was lost.
    Drop,
    /// A node started.
    Start,
    /// A node crashed or stopped.
    Stop,
    /// A node was paused.
    Pause,
    /// A network partition began.
    Partition,
    /// The partition ended.
    Heal,
    /// A connection was made or lost.
    Link,
    /// A fault of a disk or a clock occurred.
    Fault,
    /// A node began to write to its log.
    Write,
    /// The write with this `id` became durable.
    Durable,
    /// A node's commit index advanced.
    Commit,
    /// A node applied an entry.
    Apply,
    /// A snapshot was taken, received or restored.
    Snapshot,
    /// A client or an operator sent a request to a node.
    Request,
    /// The request with this `id` got its response.
    Answer,
    /// A property was violated.
    Violation,
    /// Any other log line.
    Note,
}

impl Kind {
    /// Returns the name of the kind in the JSON format.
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
        let Event {
            at,
            node,
            peer,
            id,
            first,
            last,
            ..
        } = *event;
        let role = event.role.unwrap_or_default();
        let term = event.term.as_deref().unwrap_or_default();
        Self {
            at,
            kind: event.kind.as_str(),
            node,
            peer,
            id,
            role,
            term,
            first,
            last,
            text: &event.text,
        }
    }
}

impl Event {
    /// Creates an event at `at` microseconds, with no details.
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
        Self {
            node: node.map(|node| node.0),
            ..self
        }
    }

    /// Sets [`node`](Self::node).
    #[must_use]
    pub const fn on(mut self, node: NodeId) -> Self {
        self.node = Some(node.0);
        self
    }

    /// Sets [`peer`](Self::peer).
    #[must_use]
    pub const fn with(mut self, peer: NodeId) -> Self {
        self.peer = Some(peer.0);
        self
    }

    /// Sets [`id`](Self::id).
    #[must_use]
    pub const fn numbered(mut self, id: u64) -> Self {
        self.id = Some(id);
        self
    }

    /// Sets the inclusive range of entries that the event concerns.
    #[must_use]
    pub const fn about(mut self, first: u64, last: u64) -> Self {
        self.first = if first < last { Some(first) } else { None };
        self.last = Some(last);
        self
    }

    /// Sets [`text`](Self::text).
    #[must_use]
    pub fn with_text(mut self, text: impl Into<String>) -> Self {
        self.text = text.into();
        self
    }

    /// Sets [`role`](Self::role) and [`term`](Self::term) from an engine status.
    #[must_use]
    pub fn with_status(mut self, status: EngineStatus) -> Self {
        self.role = Some(status.role.as_str());
        self.term = Some(status.generation.to_string());
        self
    }
}

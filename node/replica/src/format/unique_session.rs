//! [`SessionIdKind`]: the request for a unique session ID, as the payload of a `SessionOp::Open`.

/// The payload of a [`SessionOp::Open`](quorate_consensus_api::SessionOp::Open) that requests a session ID
/// which is unique across clusters.
pub const UNIQUE_SESSION: &[u8] = &[1];

/// The kind of ID that a client requests for a new session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SessionIdKind {
    /// The log position of the request, which a restored cluster uses again.
    Position,
    /// An ID with a random part, which is unique across clusters.
    Unique,
}

impl SessionIdKind {
    /// Returns the payload that follows the `SessionOp::Open`.
    pub const fn encode(self) -> &'static [u8] {
        match self {
            Self::Position => &[],
            Self::Unique => UNIQUE_SESSION,
        }
    }

    /// Decodes the payload that follows a `SessionOp::Open`.
    pub(crate) fn decode(payload: &[u8]) -> Self {
        if payload == UNIQUE_SESSION {
            Self::Unique
        } else {
            Self::Position
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_golden_payload_requests_unique_id() {
        assert_eq!(SessionIdKind::Unique.encode(), [1]);
        assert_eq!(SessionIdKind::decode(&[1]), SessionIdKind::Unique);
        assert_eq!(SessionIdKind::decode(&[1, 1]), SessionIdKind::Position);
        assert_eq!(
            SessionIdKind::decode(SessionIdKind::Position.encode()),
            SessionIdKind::Position
        );
    }
}

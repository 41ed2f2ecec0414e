//! [`Message`]: the meaning of the log lines that released nodes identify only by their text.

/// What a log line reports, as far as its fields do not say it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Message {
    /// The node has opened a connection to a peer.
    Connected,
    /// The node has lost its connection to a peer.
    Unreachable,
    /// The node stops.
    Stops,
    /// Any other line.
    Other,
}

impl Message {
    /// Decodes the field `message` of a log line.
    pub(crate) fn from_text(text: &str) -> Self {
        match text {
            "connected" | "reconnected" => Self::Connected,
            "unreachable" => Self::Unreachable,
            _ if text.starts_with("the node stops") => Self::Stops,
            _ => Self::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_messages_are_recognized() {
        for (text, message) in [
            ("connected", Message::Connected),
            ("reconnected", Message::Connected),
            ("unreachable", Message::Unreachable),
            ("still unreachable", Message::Other),
            ("the node stops: its runtime is gone", Message::Stops),
        ] {
            assert_eq!(Message::from_text(text), message);
        }
    }
}

//! The Paxos engines, message by message.

/// For each name, a function that tells whether a packet has such a body.
macro_rules! kinds_of_packets {
    ($($name:ident: $body:pat,)+) => {
        $(pub(crate) fn $name(packet: &Packet) -> bool {
            matches!(packet.message.body, $body)
        })+
    };
}

mod logs;
mod multi;
mod random;
mod single;

//! Protocol tests of the Paxos engines and of registers, which control every message and write.

/// Defines, for each name, a predicate that returns true if a packet's body matches the pattern.
macro_rules! packet_predicates {
    ($($name:ident: $body:pat,)+) => {
        $(pub(crate) fn $name(packet: &Packet) -> bool {
            matches!(packet.message.body, $body)
        })+
    };
}

mod acceptors;
mod logs;
mod messages;
mod multi;
mod random;
mod registers;
mod single;

//! [`Reservation`]: the share of a listener's memory budgets that an outgoing frame holds.

use bytes::Bytes;
use quorate_net::internal::ResponsePermit;
use tokio::sync::OwnedSemaphorePermit;

/// A frame to send, and the reservation that is held until the frame is written.
pub(crate) type Outgoing = (Bytes, Reservation);

/// A reservation that an outgoing frame holds until the frame is written.
#[allow(dead_code, reason = "dropping it releases it")]
pub(crate) enum Reservation {
    Nothing,
    /// A response's share of the response budget.
    Response(ResponsePermit),
    /// A slot in the bounded queue of a backup's unsent chunks.
    Chunk(OwnedSemaphorePermit),
}

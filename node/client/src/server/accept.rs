//! The accept loop of a listener, with a limit on concurrent handshakes.

use std::io;

use quorate_net::internal::{AcceptLoop, Admission, ConnectionLimit};
use quorate_net::{ByteStream, Incoming};
use tokio::runtime::Handle;

use crate::protocol::keepalive::enable_keepalive_if_tcp;

/// Lower bound of the limit on concurrent handshakes, however few clients the listener admits.
const HANDSHAKES_MIN: usize = 64;

/// Returns the runtime on which to spawn the accept loop.
pub(crate) fn runtime() -> io::Result<Handle> {
    Handle::try_current().map_err(|_| {
        io::Error::other(
            "a listener must be opened within a tokio runtime: open it from an async function",
        )
    })
}

/// Accepts connections and spawns `serve` for each. Dropping the future closes all connections.
///
/// Beyond `handshakes_max` clients that `serve` has not admitted yet, the oldest is disconnected.
pub(crate) async fn accept<F: Future<Output = ()> + Send + 'static>(
    incoming: Incoming,
    handshakes_max: usize,
    serve: impl Fn(ByteStream, Admission) -> F,
) {
    let limit = ConnectionLimit::Pending(handshakes_max.max(HANDSHAKES_MIN));
    let serve = move |stream: ByteStream, admission| {
        enable_keepalive_if_tcp(&stream);
        serve(stream, admission)
    };
    AcceptLoop::new("the client port", incoming, limit)
        .run(serve)
        .await;
}

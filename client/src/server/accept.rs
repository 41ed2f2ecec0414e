//! The accept loop of a listener, with a limit on concurrent handshakes.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use credentials::{ByteStream, Incoming};
use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinError, JoinSet};

use crate::panics::log_panic;
use crate::protocol::keepalive::enable_keepalive_if_tcp;

/// Lower bound of the limit on concurrent handshakes, however few clients the listener admits.
const HANDSHAKES_MIN: usize = 64;

/// Returns the runtime on which to spawn the accept loop.
pub(crate) fn runtime() -> io::Result<Handle> {
    Handle::try_current().map_err(|_| {
        io::Error::other("a listener must be opened within a tokio runtime: open it from an async function")
    })
}

/// Accepts connections and spawns `serve` for each. Dropping the future closes all connections.
///
/// `serve` sets its flag once the client is admitted. Beyond `handshakes_max` pending handshakes, the oldest is aborted.
pub(crate) async fn accept<F: Future<Output = ()> + Send + 'static>(
    mut incoming: Incoming,
    handshakes_max: usize,
    serve: impl Fn(ByteStream, Arc<AtomicBool>) -> F,
) {
    // Dropping the set aborts every connection task.
    let mut connections = JoinSet::new();
    // Connections that may still be in their handshake, oldest first, each with its `is_admitted` flag.
    let mut handshakes: VecDeque<(AbortHandle, Arc<AtomicBool>)> = VecDeque::new();
    let handshakes_max = handshakes_max.max(HANDSHAKES_MIN);
    loop {
        tokio::select! {
            accepted = incoming.accept() => match accepted {
                Ok(stream) => {
                    enable_keepalive_if_tcp(&stream);
                    handshakes.retain(|(task, admitted)| !task.is_finished() && !admitted.load(Relaxed));
                    // Idle unauthenticated connections must not lock out real clients.
                    if handshakes.len() >= handshakes_max && let Some((oldest, _)) = handshakes.pop_front() {
                        oldest.abort();
                    }
                    let admitted = Arc::new(AtomicBool::new(false));
                    let task = connections.spawn(serve(stream, admitted.clone()));
                    handshakes.push_back((task, admitted));
                }
                Err(error) => tracing::warn!("a client could not be accepted: {error}"),
            },
            // A task that panicked has dropped its socket, so its client does not hang.
            Some(ended) = connections.join_next() => if let Err(Ok(panic)) = ended.map_err(JoinError::try_into_panic) {
                log_panic("a client's connection", &*panic);
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs::read_to_string;
    use std::time::Duration;

    use tempfile::NamedTempFile;
    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::{sleep, timeout};

    use super::*;

    #[tokio::test]
    async fn connection_panic_is_logged_and_accept_continues() {
        let log = NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt().with_writer(log.reopen().unwrap()).finish();
        let _logging = tracing::subscriber::set_default(subscriber);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(accept(listener.into(), 0, |_stream, _| async { panic!("a bug") }));
        let twice = async {
            for count in 1..=2 {
                let mut stream = TcpStream::connect(address).await.unwrap();
                assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
                let outcome = "a client's connection panicked: a bug";
                while read_to_string(&log).unwrap().matches(outcome).count() < count {
                    sleep(Duration::from_millis(5)).await;
                }
            }
        };
        timeout(Duration::from_secs(60), twice).await.unwrap();
    }
}

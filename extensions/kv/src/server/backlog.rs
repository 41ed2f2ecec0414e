//! [`Backlog`]: answers that clients have not taken in yet. A client may send all of a long pipeline before it reads the first
//! answer, and then waits for the server to take the commands; so the server keeps the answers. How much memory that may take is
//! one limit for all clients together.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, sleep, sleep_until};

use crate::connection::CloseReason;

/// What each client may leave waiting, whatever the others do. It is not counted.
pub const OWN_BYTES: usize = 16 << 10;
/// Answers beyond this are written before more are gathered, unless the client may read none before it has sent everything.
const BATCH_BYTES: usize = 256 << 10;
/// How long a client with more than that may take nothing of it, while there is no room for others.
const PATIENCE: Duration = Duration::from_secs(60);
/// How often a client that has waited so long is looked at again.
const PAUSE: Duration = Duration::from_secs(1);

/// What all clients of a member leave waiting beyond their own.
#[derive(Debug)]
pub struct Backlog {
    bytes_max: usize,
    held: AtomicUsize,
    patience: Duration,
}

impl Backlog {
    pub fn new(bytes_max: usize) -> Self {
        Self { bytes_max, held: AtomicUsize::new(0), patience: PATIENCE }
    }

    fn room(&self) -> usize {
        self.bytes_max.saturating_sub(self.held.load(Relaxed))
    }

    /// Returns when there is no room, from that moment on.
    async fn exhausted(&self, from: Instant) {
        sleep_until(from).await;
        while self.room() > 0 {
            sleep(PAUSE).await;
        }
    }
}

/// The answers that wait for one client.
#[derive(Debug)]
pub struct Waiting {
    pub bytes: BytesMut,
    /// TLS may hold back a part of what was handed over, until it is flushed.
    is_unflushed: bool,
    /// What it holds of the backlog.
    held: usize,
    backlog: Arc<Backlog>,
    /// Since when it has taken none of them.
    neglected: Option<Instant>,
}

impl Waiting {
    pub fn new(backlog: Arc<Backlog>) -> Self {
        Self { bytes: BytesMut::new(), is_unflushed: false, held: 0, backlog, neglected: None }
    }

    /// Whether the client has been sent everything.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty() && !self.is_unflushed
    }

    /// The most that may wait now. The last answer may go beyond it. A client is held up if its commands have no place before some
    /// answers leave.
    pub fn bytes_max(&self, is_held_up: bool) -> usize {
        let bytes_max = OWN_BYTES + self.held + self.backlog.room();
        if is_held_up { bytes_max } else { bytes_max.min(BATCH_BYTES) }
    }

    /// Counts what waits by now.
    pub fn count(&mut self) {
        let held = self.bytes.len().saturating_sub(OWN_BYTES);
        if held != self.held {
            self.backlog.held.fetch_add(held, Relaxed);
            self.backlog.held.fetch_sub(self.held, Relaxed);
            self.held = held;
        }
    }

    /// Hands over as much as the client takes, once it takes something.
    ///
    /// # Errors
    /// The socket's, or [`CloseReason::Neglect`].
    pub async fn hand_over(&mut self, to: &mut (impl AsyncWrite + Unpin)) -> Result<(), CloseReason> {
        let since = *self.neglected.get_or_insert_with(Instant::now);
        let much = self.bytes.len() >= OWN_BYTES;
        tokio::select! {
            biased;
            written = write(&mut self.bytes, &mut self.is_unflushed, to) => written?,
            () = self.backlog.exhausted(since + self.backlog.patience), if much => return Err(CloseReason::Neglect),
        }
        self.neglected = None;
        if self.bytes.is_empty() && self.bytes.capacity() > BATCH_BYTES {
            self.bytes = BytesMut::new();
        }
        self.count();
        Ok(())
    }
}

/// Writes as much as the client takes, and flushes it. If that is interrupted, the next call begins with the flush.
async fn write(
    bytes: &mut BytesMut,
    is_unflushed: &mut bool,
    to: &mut (impl AsyncWrite + Unpin),
) -> io::Result<()> {
    if !*is_unflushed {
        // Not `write_buf`: it calls `writev`, which costs the system more than `send` does.
        match to.write(bytes).await? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            // The next answer takes the same memory, which is likely to be in the processor's cache.
            all if all == bytes.len() => bytes.clear(),
            some => bytes.advance(some),
        }
        *is_unflushed = true;
    }
    to.flush().await?;
    *is_unflushed = false;
    Ok(())
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.backlog.held.fetch_sub(self.held, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, BufWriter, duplex};
    use tokio::time::timeout;

    use super::*;

    fn filled(backlog: &Arc<Backlog>, bytes: usize) -> Waiting {
        let mut waiting = Waiting::new(backlog.clone());
        waiting.bytes.resize(bytes, b'x');
        waiting.count();
        waiting
    }

    #[tokio::test]
    async fn what_a_stream_holds_back_is_flushed_even_after_an_interruption() {
        let (mut client, server) = duplex(10);
        let mut server = BufWriter::new(server);
        let mut answers = filled(&Arc::new(Backlog::new(1000)), 15);
        let interrupted = timeout(Duration::ZERO, answers.hand_over(&mut server)).await;
        assert!(interrupted.is_err() && answers.bytes.is_empty() && !answers.is_empty());
        client.read_exact(&mut [0; 10]).await.expect("there are ten bytes to read");
        answers.hand_over(&mut server).await.expect("there is room");
        assert!(answers.is_empty());
        let rest = timeout(Duration::ZERO, client.read_exact(&mut [0; 5])).await;
        assert!(rest.is_ok(), "the rest is there");
    }

    #[test]
    fn all_clients_together_keep_to_the_limit() {
        const BYTES_MAX: usize = 1 << 20;
        let backlog = Arc::new(Backlog::new(BYTES_MAX));
        let clients: Vec<_> = (0..100)
            .map(|_| {
                let bytes_max = Waiting::new(backlog.clone()).bytes_max(false);
                filled(&backlog, bytes_max)
            })
            .collect();
        let held: usize = clients.iter().map(|client| client.bytes.len()).sum();
        assert_eq!(held, BYTES_MAX + clients.len() * (16 << 10), "as the help says");
    }

    #[tokio::test]
    async fn who_takes_nothing_is_sent_away_once_others_need_the_room() {
        const LONG: Duration = Duration::from_secs(60);
        let patience = Duration::from_millis(1);
        let backlog = Arc::new(Backlog { patience, ..Backlog::new(1000) });
        let (mut client, mut server) = duplex(10);
        let mut first = filled(&backlog, OWN_BYTES + 600);
        assert_eq!(first.bytes_max(true), OWN_BYTES + 1000);
        first.hand_over(&mut server).await.expect("it takes ten bytes");
        assert!(timeout(patience * 50, first.hand_over(&mut server)).await.is_err(), "nobody needs the room");

        let second = filled(&backlog, OWN_BYTES + 500);
        assert_eq!(second.bytes_max(true), OWN_BYTES + 500, "there is no more");
        client.read_exact(&mut [0; 10]).await.expect("there is something to read");
        first.hand_over(&mut server).await.expect("it takes some");
        let ended =
            timeout(LONG, first.hand_over(&mut server)).await.expect("others have waited for long enough");
        assert!(matches!(ended, Err(CloseReason::Neglect)));
        drop(first);
        assert_eq!(second.bytes_max(true), OWN_BYTES + 1000);
    }
}

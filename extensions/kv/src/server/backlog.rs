//! Buffers for replies that clients have not read yet.
//!
//! A client may send a whole pipeline before it reads the first reply. To avoid a deadlock, the
//! server keeps reading commands and buffers the replies. [`Backlog`] is the memory budget that the
//! buffers of all clients share.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, sleep, sleep_until};

use crate::server::close_reason::CloseReason;

/// Number of bytes that each client may buffer without counting towards the [`Backlog`].
pub(crate) const UNCOUNTED_BYTES: usize = 16 << 10;
/// Number of buffered bytes at which replies are written before more are collected, unless the
/// connection is blocked on its pipeline.
const BATCH_BYTES: usize = 256 << 10;
/// Time for which a client may leave [`UNCOUNTED_BYTES`] or more unread, without progress, before
/// an exhausted [`Backlog`] disconnects it.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval at which the free space is checked once a client has exceeded [`STALL_TIMEOUT`].
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which a long reply checks whether it may be built.
const CHARGE_INTERVAL: Duration = Duration::from_millis(10);

/// The memory budget for the unread replies of all clients of a member.
#[derive(Debug)]
pub(crate) struct Backlog {
    bytes_max: usize,
    charged_bytes: AtomicUsize,
    stall_timeout: Duration,
}

impl Backlog {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            charged_bytes: AtomicUsize::new(0),
            stall_timeout: STALL_TIMEOUT,
        }
    }

    fn free_bytes(&self) -> usize {
        self.bytes_max
            .saturating_sub(self.charged_bytes.load(Relaxed))
    }

    /// Charges `bytes` for a reply that is about to be built, unless the budget is exhausted. The
    /// last charge may exceed the limit, so that a reply of any size is served.
    pub(crate) fn try_charge(self: &Arc<Self>, bytes: usize) -> Option<ReplyCharge> {
        let add = |charged| (charged < self.bytes_max).then_some(charged + bytes);
        self.charged_bytes.try_update(Relaxed, Relaxed, add).ok()?;
        Some(ReplyCharge {
            backlog: self.clone(),
            bytes,
        })
    }

    /// Charges `bytes` like [`try_charge`](Self::try_charge), but waits for the budget.
    pub(crate) async fn charge(self: &Arc<Self>, bytes: usize) -> ReplyCharge {
        loop {
            if let Some(charge) = self.try_charge(bytes) {
                return charge;
            }
            sleep(CHARGE_INTERVAL).await;
        }
    }

    /// Completes when the budget is exhausted, but not before `from`.
    async fn exhausted(&self, from: Instant) {
        sleep_until(from).await;
        while self.free_bytes() > 0 {
            sleep(RECHECK_INTERVAL).await;
        }
    }
}

/// The share of the [`Backlog`] that a long reply holds until it has moved to a [`ReplyBuffer`].
#[derive(Debug)]
pub(crate) struct ReplyCharge {
    backlog: Arc<Backlog>,
    bytes: usize,
}

impl ReplyCharge {
    pub(crate) fn resize(&mut self, bytes: usize) {
        self.backlog.charged_bytes.fetch_add(bytes, Relaxed);
        self.backlog.charged_bytes.fetch_sub(self.bytes, Relaxed);
        self.bytes = bytes;
    }
}

impl Drop for ReplyCharge {
    fn drop(&mut self) {
        self.resize(0);
    }
}

/// The encoded replies that have not been written to a client yet.
#[derive(Debug)]
pub(crate) struct ReplyBuffer {
    pub bytes: BytesMut,
    /// Whether a flush is due. TLS may buffer written bytes until a flush.
    is_unflushed: bool,
    /// Number of bytes charged to `backlog`.
    charged_bytes: usize,
    backlog: Arc<Backlog>,
    /// The time since which the client has accepted no bytes.
    stalled_since: Option<Instant>,
}

impl ReplyBuffer {
    pub(crate) fn new(backlog: Arc<Backlog>) -> Self {
        Self {
            bytes: BytesMut::new(),
            is_unflushed: false,
            charged_bytes: 0,
            backlog,
            stalled_since: None,
        }
    }

    /// Returns whether all replies have been written and flushed.
    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty() && !self.is_unflushed
    }

    /// Returns the current size limit of the buffer, which a short part of a reply may exceed.
    /// `is_blocked` means that received commands cannot start until replies leave the pipeline.
    pub(crate) fn bytes_max(&self, is_blocked: bool) -> usize {
        let bytes_max = UNCOUNTED_BYTES + self.charged_bytes + self.backlog.free_bytes();
        if is_blocked {
            bytes_max
        } else {
            bytes_max.min(BATCH_BYTES)
        }
    }

    /// Charges the current size of the buffer, less `UNCOUNTED_BYTES`, to the backlog.
    pub(crate) fn update_backlog(&mut self) {
        let charged_bytes = self.bytes.len().saturating_sub(UNCOUNTED_BYTES);
        if charged_bytes != self.charged_bytes {
            self.backlog.charged_bytes.fetch_add(charged_bytes, Relaxed);
            self.backlog
                .charged_bytes
                .fetch_sub(self.charged_bytes, Relaxed);
            self.charged_bytes = charged_bytes;
        }
    }

    /// Waits until the client accepts bytes, and writes as many as it accepts.
    ///
    /// # Errors
    /// The socket's error, or [`CloseReason::Stalled`].
    pub(crate) async fn write_to(
        &mut self,
        to: &mut (impl AsyncWrite + Unpin),
    ) -> Result<(), CloseReason> {
        let since = *self.stalled_since.get_or_insert_with(Instant::now);
        let exceeds_allowance = self.bytes.len() >= UNCOUNTED_BYTES;
        tokio::select! {
            biased;
            written = write(&mut self.bytes, &mut self.is_unflushed, to) => written?,
            () = self.backlog.exhausted(since + self.backlog.stall_timeout), if exceeds_allowance => return Err(CloseReason::Stalled),
        }
        self.stalled_since = None;
        if self.bytes.is_empty() && self.bytes.capacity() > BATCH_BYTES {
            self.bytes = BytesMut::new();
        }
        self.update_backlog();
        Ok(())
    }
}

/// Writes as many bytes as the client accepts, and flushes them. Cancel safe: after a cancellation,
/// the next call resumes with the flush.
async fn write(
    bytes: &mut BytesMut,
    is_unflushed: &mut bool,
    to: &mut (impl AsyncWrite + Unpin),
) -> io::Result<()> {
    if !*is_unflushed {
        // `write_buf` would call `writev`, which is more expensive than `send`.
        match to.write(bytes).await? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            // The next reply reuses this memory, which is probably in the CPU cache.
            all if all == bytes.len() => bytes.clear(),
            some => bytes.advance(some),
        }
        *is_unflushed = true;
    }
    to.flush().await?;
    *is_unflushed = false;
    Ok(())
}

impl Drop for ReplyBuffer {
    fn drop(&mut self) {
        self.backlog
            .charged_bytes
            .fetch_sub(self.charged_bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, BufWriter, duplex};
    use tokio::time::timeout;

    use super::*;

    fn filled(backlog: &Arc<Backlog>, bytes: usize) -> ReplyBuffer {
        let mut buffer = ReplyBuffer::new(backlog.clone());
        buffer.bytes.resize(bytes, b'x');
        buffer.update_backlog();
        buffer
    }

    #[tokio::test]
    async fn write_cancelled_during_flush_resumes_flush() {
        let (mut client, server) = duplex(10);
        let mut server = BufWriter::new(server);
        let mut replies = filled(&Arc::new(Backlog::new(1000)), 15);
        let interrupted = timeout(Duration::ZERO, replies.write_to(&mut server)).await;
        assert!(interrupted.is_err() && replies.bytes.is_empty() && !replies.is_empty());
        client
            .read_exact(&mut [0; 10])
            .await
            .expect("there are ten bytes to read");
        replies
            .write_to(&mut server)
            .await
            .expect("the pipe has free space");
        assert!(replies.is_empty());
        let rest = timeout(Duration::ZERO, client.read_exact(&mut [0; 5])).await;
        assert!(rest.is_ok(), "the rest is there");
    }

    #[test]
    fn backlog_many_clients_stays_within_limit() {
        const BYTES_MAX: usize = 1 << 20;
        let backlog = Arc::new(Backlog::new(BYTES_MAX));
        let clients: Vec<_> = (0..100)
            .map(|_| {
                let bytes_max = ReplyBuffer::new(backlog.clone()).bytes_max(false);
                filled(&backlog, bytes_max)
            })
            .collect();
        let buffered: usize = clients.iter().map(|client| client.bytes.len()).sum();
        assert_eq!(
            buffered,
            BYTES_MAX + clients.len() * (16 << 10),
            "the limit that --help documents"
        );
    }

    #[tokio::test]
    async fn stalled_client_with_exhausted_backlog_is_disconnected() {
        const LONG: Duration = Duration::from_secs(60);
        let stall_timeout = Duration::from_millis(1);
        let backlog = Arc::new(Backlog {
            stall_timeout,
            ..Backlog::new(1000)
        });
        let (mut client, mut server) = duplex(10);
        let mut first = filled(&backlog, UNCOUNTED_BYTES + 600);
        assert_eq!(first.bytes_max(true), UNCOUNTED_BYTES + 1000);
        first
            .write_to(&mut server)
            .await
            .expect("the pipe accepts 10 bytes");
        assert!(
            timeout(stall_timeout * 50, first.write_to(&mut server))
                .await
                .is_err(),
            "the backlog has free space"
        );

        let second = filled(&backlog, UNCOUNTED_BYTES + 500);
        assert_eq!(
            second.bytes_max(true),
            UNCOUNTED_BYTES + 500,
            "the backlog is exhausted"
        );
        client
            .read_exact(&mut [0; 10])
            .await
            .expect("bytes are available");
        first
            .write_to(&mut server)
            .await
            .expect("the pipe accepts bytes");
        let ended = timeout(LONG, first.write_to(&mut server))
            .await
            .expect("the stall timeout expires");
        assert!(matches!(ended, Err(CloseReason::Stalled)));
        drop(first);
        assert_eq!(second.bytes_max(true), UNCOUNTED_BYTES + 1000);
    }
}

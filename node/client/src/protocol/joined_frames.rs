//! [`JoinedFrames`]: joins the queued frames of a connection, so that they share a system call and
//! an encrypted record.

use bytes::Bytes;
use tokio::sync::mpsc::Receiver;
use tokio::task::yield_now;

use crate::protocol::stream::BUFFER_BYTES;

/// The receiver of a connection's outgoing frames. Each frame comes with a `T`, such as its share of
/// a budget.
pub(crate) struct JoinedFrames<T> {
    queue: Receiver<(Bytes, T)>,
    /// The frame that did not fit into the last write.
    left_over: Option<(Bytes, T)>,
}

impl<T> JoinedFrames<T> {
    pub(crate) const fn new(queue: Receiver<(Bytes, T)>) -> Self {
        Self {
            queue,
            left_over: None,
        }
    }

    /// Returns the bytes of the next write, and appends the values of its frames to `values`.
    /// Returns `None` once the queue is closed. A large frame is not copied.
    ///
    /// `may_follow` returns whether other requests are in flight. Their tasks then run first, because
    /// tokio would otherwise run the writer after each of them.
    pub(crate) async fn next(
        &mut self,
        values: &mut Vec<T>,
        may_follow: impl FnOnce() -> bool,
    ) -> Option<Bytes> {
        let (first, value) = if let Some(left_over) = self.left_over.take() {
            left_over
        } else {
            let received = self.queue.recv().await?;
            if received.0.len() < BUFFER_BYTES && may_follow() {
                yield_now().await;
            }
            received
        };
        values.push(value);
        let mut joined = Vec::new();
        while let Ok((frame, value)) = self.queue.try_recv() {
            if joined.len().max(first.len()) + frame.len() > BUFFER_BYTES {
                self.left_over = Some((frame, value));
                break;
            }
            if joined.is_empty() {
                joined.reserve(BUFFER_BYTES);
                joined.extend_from_slice(&first);
            }
            joined.extend_from_slice(&frame);
            values.push(value);
        }
        Some(if joined.is_empty() {
            first
        } else {
            joined.into()
        })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::sync::mpsc::channel;

    use super::*;

    #[test]
    fn frames_keep_their_order_in_writes_of_bounded_size() {
        let half = BUFFER_BYTES / 2;
        let lengths = [1, 2, 3 * half, half, half, 1];
        let (sender, queue) = channel(lengths.len());
        let mut sent = Vec::new();
        for (number, len) in (0_u8..).zip(lengths) {
            sent.extend(vec![number; len]);
            sender.try_send((vec![number; len].into(), number)).unwrap();
        }
        let mut frames = JoinedFrames::new(queue);
        let mut written = Vec::new();
        for expected in [&[0, 1][..], &[2], &[3, 4], &[5]] {
            let mut values = Vec::new();
            // Without other requests in flight, a write does not wait.
            let bytes = frames.next(&mut values, || false).now_or_never();
            written.extend(bytes.flatten().unwrap());
            assert_eq!(values, expected);
        }
        assert_eq!(written, sent);
    }
}

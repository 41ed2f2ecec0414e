//! [`Abandoned`]: tells a member which requests of a connection have lost their callers.

use bytes::Bytes;
use tokio::sync::mpsc;

use crate::protocol::cancellation::Cancellation;

/// Maximum number of cancellations that wait for the member's acceptance.
const UNSENT_MAX: usize = 256;

/// The cancellations of a connection. A cancellation is dropped if the connection's queue is full,
/// and its request then runs.
#[derive(Debug)]
pub(super) struct Abandoned {
    frames: mpsc::Sender<Bytes>,
    /// The numbers of the requests to cancel. `None` once the member has accepted cancellations,
    /// which an earlier member never does.
    unsent: Option<Vec<u64>>,
}

impl Abandoned {
    pub(super) const fn new(frames: mpsc::Sender<Bytes>) -> Self {
        Self {
            frames,
            unsent: Some(Vec::new()),
        }
    }

    /// Cancels the request `number`, as soon as the member accepts cancellations.
    pub(super) fn cancel(&mut self, number: u64) {
        let send = |frame: Cancellation| self.frames.try_send(frame.encode(number)).is_ok();
        let Some(unsent) = &mut self.unsent else {
            send(Cancellation::Cancel);
            return;
        };
        let has_asked = !unsent.is_empty() || send(Cancellation::Question);
        if has_asked && unsent.len() < UNSENT_MAX {
            unsent.push(number);
        }
    }

    /// Records that the member accepts cancellations, and sends the waiting cancellations.
    pub(super) fn accept(&mut self) {
        for number in self.unsent.take().unwrap_or_default() {
            self.cancel(number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_gets_one_question_and_no_cancellation_before_it_accepts() {
        let (frames, mut queue) = mpsc::channel(8);
        let mut sent = || std::iter::from_fn(|| queue.try_recv().ok()).collect::<Vec<_>>();
        let mut abandoned = Abandoned::new(frames);
        abandoned.cancel(1);
        abandoned.cancel(2);
        assert_eq!(sent(), [Cancellation::Question.encode(1)]);
        abandoned.accept();
        abandoned.cancel(3);
        assert_eq!(
            sent(),
            [1, 2, 3].map(|number| Cancellation::Cancel.encode(number))
        );
    }
}

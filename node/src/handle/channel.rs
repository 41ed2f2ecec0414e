//! The channel that brings a node its requests, in two kinds.
//!
//! A node by itself has tokio's, in which senders take no lock. That keeps a few KiB of blocks even while it is empty. So a group of a host,
//! which may be one of ten thousand, has a queue under a lock instead.

use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use consensus_api::SmallQueue;
use consensus_api::prefetch::prefetch;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, WeakUnboundedSender, unbounded_channel};

use crate::panics::lock;

/// The one sender that keeps the channel open.
pub(crate) enum Sender<T> {
    Blocks(UnboundedSender<T>),
    Queue(Arc<Mutex<Queue<T>>>),
}

/// A sender that does not.
pub(crate) enum WeakSender<T> {
    Blocks(WeakUnboundedSender<T>),
    Queue(Arc<Mutex<Queue<T>>>),
}

pub(crate) enum Receiver<T> {
    Blocks(UnboundedReceiver<T>),
    Queue(Arc<Mutex<Queue<T>>>),
}

pub(crate) struct Queue<T> {
    items: SmallQueue<T>,
    waker: Option<Waker>,
    /// By either end.
    is_closed: bool,
}

pub(crate) fn of_blocks<T>() -> (Sender<T>, Receiver<T>) {
    let (sender, receiver) = unbounded_channel();
    (Sender::Blocks(sender), Receiver::Blocks(receiver))
}

pub(crate) fn of_a_queue<T>() -> (Sender<T>, Receiver<T>) {
    let queue = Arc::new(Mutex::new(Queue { items: SmallQueue::new(), waker: None, is_closed: false }));
    (Sender::Queue(queue.clone()), Receiver::Queue(queue))
}

/// Changes the queue, and wakes the receiver once the lock is free.
fn change<T, R>(queue: &Mutex<Queue<T>>, change: impl FnOnce(&mut Queue<T>) -> R) -> R {
    let mut queue = lock(queue);
    let (result, waker) = (change(&mut queue), queue.waker.take());
    drop(queue);
    waker.into_iter().for_each(Waker::wake);
    result
}

fn push<T>(queue: &Mutex<Queue<T>>, item: T) -> Result<(), T> {
    change(queue, |queue| {
        if queue.is_closed {
            return Err(item);
        }
        queue.items.push_back(item);
        Ok(())
    })
}

impl<T> Sender<T> {
    /// Returns the item if the channel is closed.
    #[inline]
    pub(crate) fn send(&self, item: T) -> Result<(), T> {
        match self {
            Self::Blocks(sender) => sender.send(item).map_err(|refused| refused.0),
            Self::Queue(queue) => push(queue, item),
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        match self {
            Self::Blocks(sender) => sender.is_closed(),
            Self::Queue(queue) => lock(queue).is_closed,
        }
    }

    pub(crate) fn downgrade(&self) -> WeakSender<T> {
        match self {
            Self::Blocks(sender) => WeakSender::Blocks(sender.downgrade()),
            Self::Queue(queue) => WeakSender::Queue(queue.clone()),
        }
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        if let Self::Queue(queue) = self {
            change(queue, |queue| queue.is_closed = true);
        }
    }
}

impl<T> WeakSender<T> {
    /// As [`Sender::send`].
    pub(crate) fn send(&self, item: T) -> Result<(), T> {
        match self {
            Self::Blocks(sender) => match sender.upgrade() {
                Some(sender) => sender.send(item).map_err(|refused| refused.0),
                None => Err(item),
            },
            Self::Queue(queue) => push(queue, item),
        }
    }
}

impl<T> Receiver<T> {
    /// Moves up to `limit` items to `items`. Ready with their number, which is 0 once the channel is closed and empty.
    #[inline]
    pub(crate) fn poll_recv_many(
        &mut self,
        cx: &mut Context<'_>,
        items: &mut Vec<T>,
        limit: usize,
    ) -> Poll<usize> {
        match self {
            Self::Blocks(receiver) => receiver.poll_recv_many(cx, items, limit),
            Self::Queue(queue) => {
                let mut queue = lock(queue);
                let count = queue.items.len().min(limit);
                if count > 0 || queue.is_closed {
                    items.extend(queue.items.take(count));
                    return Poll::Ready(count);
                }
                queue.waker.get_or_insert_with(|| cx.waker().clone()).clone_from(cx.waker());
                Poll::Pending
            }
        }
    }

    /// Ready if there may be something to receive, or the channel is closed. Until then a queue keeps no memory.
    pub(crate) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Self::Queue(queue) = self else { return Poll::Ready(()) };
        let mut queue = lock(queue);
        if !queue.items.is_empty() || queue.is_closed {
            return Poll::Ready(());
        }
        (queue.items, queue.waker) = (SmallQueue::new(), Some(cx.waker().clone()));
        Poll::Pending
    }

    pub(crate) fn prefetch_parts(&self) {
        if let Self::Queue(queue) = self {
            prefetch(&**queue);
        }
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Blocks(receiver) => receiver.len(),
            Self::Queue(queue) => lock(queue).items.len(),
        }
    }

    /// From now on nothing can be sent.
    pub(crate) fn close(&mut self) {
        match self {
            Self::Blocks(receiver) => receiver.close(),
            Self::Queue(queue) => lock(queue).is_closed = true,
        }
    }

    pub(crate) fn try_recv(&mut self) -> Option<T> {
        match self {
            Self::Blocks(receiver) => receiver.try_recv().ok(),
            Self::Queue(queue) => lock(queue).items.pop_front(),
        }
    }
}

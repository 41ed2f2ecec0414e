//! [`Budget`]: limits the bytes of requests in flight on a node, and queues the requests that
//! exceed the limit.
//!
//! While capacity is free, a request takes no lock. With a lock, clients on other threads would
//! contend with each other and with the node.
//!
//! A request releases its bytes by dropping its [`Permit`](super::permit::Permit).

use std::collections::BTreeMap;
use std::mem;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use quorate_lock::lock;
use tokio::sync::mpsc::{
    UnboundedReceiver, UnboundedSender, WeakUnboundedSender, unbounded_channel,
};

use crate::handle::host_budget::{HostBudget, HostWaiter};

/// A fair semaphore of bytes. It sends each waiting request `T` to the node as soon as the
/// request's bytes are acquired.
///
/// A node's *budget* limits the bytes of its requests in flight. A host has a further budget for
/// all its nodes.
pub(crate) struct Budget<T> {
    bytes_max: usize,
    taken: AtomicUsize,
    queue: Mutex<WaitQueue<T>>,
    /// Length of the wait queue, readable without the lock. A waiter stores it and then checks for
    /// capacity. A releaser frees capacity and then loads it. With `SeqCst`, at least one of them
    /// sees the other's write, so no wake-up is lost.
    queued: AtomicUsize,
    /// The channel to the node. A waiting client has a handle, which keeps it open.
    requests: WeakUnboundedSender<T>,
    /// The budget of the node's host, which every request also acquires.
    host: Option<Arc<HostBudget>>,
    /// This budget, for the host's wait queue.
    me: Weak<Self>,
    /// Whether this budget is in the host's wait queue.
    waits_for_host: AtomicBool,
}

/// The waiting requests, in FIFO order.
struct WaitQueue<T> {
    /// The requests by arrival number.
    waiting: BTreeMap<u64, Waiting<T>>,
    last_number: u64,
    is_closed: bool,
}

/// A request that waits for `bytes` of the budget.
struct Waiting<T> {
    bytes: usize,
    request: T,
}

impl<T: Send + 'static> Budget<T> {
    /// Returns a budget of `bytes_max` bytes, and both ends of the channel to the node.
    pub(crate) fn channel(
        bytes_max: usize,
        host: Option<Arc<HostBudget>>,
    ) -> (Arc<Self>, UnboundedSender<T>, UnboundedReceiver<T>) {
        let (requests, receiver) = unbounded_channel();
        let budget = Arc::new_cyclic(|me| Self {
            bytes_max,
            taken: AtomicUsize::new(0),
            queue: Mutex::new(WaitQueue {
                waiting: BTreeMap::new(),
                last_number: 0,
                is_closed: false,
            }),
            queued: AtomicUsize::new(0),
            requests: requests.downgrade(),
            host,
            me: me.clone(),
            waits_for_host: AtomicBool::new(false),
        });
        (budget, requests, receiver)
    }

    /// Locks the wait queue. Do not drop a request under the lock: that runs user code, which may
    /// use this budget.
    fn lock(&self) -> MutexGuard<'_, WaitQueue<T>> {
        lock(&self.queue)
    }

    /// Acquires `bytes` until they are [released](Self::release). Fails if capacity is lacking or
    /// another request waits.
    pub(crate) fn try_take(&self, bytes: usize) -> bool {
        if self.queued.load(SeqCst) > 0 || !self.take(bytes) {
            return false;
        }
        let Some(host) = &self.host else {
            return true;
        };
        let is_taken = !host.is_contended() && host.take(bytes);
        if !is_taken {
            self.release_own(bytes);
        }
        is_taken
    }

    /// Acquires `bytes` for the first waiting request. Uses the bytes that the host has `granted`
    /// first. If the host lacks capacity, joins the host's wait queue.
    fn take_for_first(&self, bytes: usize, granted: &mut usize) -> bool {
        let Some(host) = &self.host else {
            return self.take(bytes);
        };
        if self.waits_for_host.load(SeqCst) || !self.take(bytes) {
            return false;
        }
        if let Some(left) = granted.checked_sub(bytes) {
            *granted = left;
            return true;
        }
        if host.take_or_queue(bytes, self.me.clone(), &self.waits_for_host) {
            return true;
        }
        self.taken.fetch_sub(bytes, SeqCst);
        false
    }

    /// Acquires `more` bytes of this budget if they fit, regardless of the queue and the host.
    fn take(&self, more: usize) -> bool {
        let with_more = |taken: usize| {
            taken
                .checked_add(more)
                .filter(|taken| *taken <= self.bytes_max)
        };
        self.taken.try_update(SeqCst, SeqCst, with_more).is_ok()
    }

    /// Queues a request, which is sent to the node once capacity is free. Dropping the token before
    /// that cancels the request. Returns the request if the node has stopped.
    pub(crate) fn wait(self: &Arc<Self>, bytes: usize, request: T) -> Result<WaitToken<T>, T> {
        let mut queue = self.lock();
        if queue.is_closed {
            return Err(request);
        }
        queue.last_number += 1;
        let number = queue.last_number;
        queue.waiting.insert(number, Waiting { bytes, request });
        self.queued.store(queue.waiting.len(), SeqCst);
        self.serve(queue, 0);
        Ok(WaitToken {
            budget: self.clone(),
            number,
        })
    }

    /// Releases the `bytes` of completed requests.
    pub(crate) fn release(&self, bytes: usize) {
        if let Some(host) = &self.host {
            host.release(bytes);
        }
        self.release_own(bytes);
    }

    /// Releases `bytes` of this budget but not of the host's budget, and serves the waiting
    /// requests.
    fn release_own(&self, bytes: usize) {
        self.taken.fetch_sub(bytes, SeqCst);
        if self.queued.load(SeqCst) > 0 {
            self.serve(self.lock(), 0);
        }
    }

    /// Sends waiting requests to the node while capacity lasts. Returns the unused part of the
    /// bytes that the host has `granted`.
    fn serve(&self, mut queue: MutexGuard<'_, WaitQueue<T>>, mut granted: usize) -> usize {
        let mut unsent = Vec::new();
        while let Some(next) = queue.waiting.first_entry()
            && self.take_for_first(next.get().bytes, &mut granted)
        {
            // The node closes this budget before its channel.
            let request = next.remove().request;
            if let Some(requests) = self.requests.upgrade() {
                if let Err(refused) = requests.send(request) {
                    unsent.push(refused.0);
                }
            } else {
                unsent.push(request);
            }
        }
        // Update the count only after sending, so that no new request overtakes the requests that
        // waited.
        self.queued.store(queue.waiting.len(), SeqCst);
        drop(queue);
        drop(unsent);
        granted
    }

    /// Closes the wait queue, and returns its requests.
    pub(crate) fn close(&self) -> impl Iterator<Item = T> + use<T> {
        let mut queue = self.lock();
        queue.is_closed = true;
        mem::take(&mut queue.waiting)
            .into_values()
            .map(|waiting| waiting.request)
    }
}

impl<T: Send + 'static> HostWaiter for Budget<T> {
    fn grant(&self, bytes: usize) -> usize {
        let queue = self.lock();
        self.waits_for_host.store(false, SeqCst);
        self.serve(queue, bytes)
    }
}

/// A request's place in the wait queue. Dropping the token cancels the request if it is still
/// waiting.
pub(crate) struct WaitToken<T: Send + 'static> {
    budget: Arc<Budget<T>>,
    number: u64,
}

impl<T: Send + 'static> Drop for WaitToken<T> {
    fn drop(&mut self) {
        let mut queue = self.budget.lock();
        if let Some(cancelled) = queue.waiting.remove(&self.number) {
            // The requests behind the cancelled request may fit now.
            self.budget.serve(queue, 0);
            drop(cancelled);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;
    use std::time::Duration;

    use super::*;

    fn received<T>(node: &mut UnboundedReceiver<T>) -> Vec<T> {
        std::iter::from_fn(|| node.try_recv().ok()).collect()
    }

    #[test]
    fn try_take_over_capacity_fails() {
        let (budget, ..) = Budget::<()>::channel(10, None);
        assert!(!budget.try_take(11));
        assert!(budget.try_take(4) && budget.try_take(6));
        assert!(!budget.try_take(1) && budget.try_take(0));
        budget.release(4);
        assert!(!budget.try_take(5) && budget.try_take(4));
    }

    #[test]
    fn group_waiting_for_host_is_not_overtaken() {
        let host = Arc::new(HostBudget::new(10));
        let [(large, _a, mut of_large), (small, _b, mut of_small)] =
            [(); 2].map(|()| Budget::channel(10, Some(host.clone())));
        assert!(small.try_take(6));
        let _tokens = (
            large.wait(9, "large").unwrap(),
            small.wait(2, "small").unwrap(),
        );
        small.release(3);
        assert!(received(&mut of_small).is_empty() && received(&mut of_large).is_empty());
        small.release(3);
        assert_eq!(
            (received(&mut of_large), received(&mut of_small)),
            (vec!["large"], vec![])
        );
        large.release(9);
        assert_eq!(received(&mut of_small), ["small"]);
        // Bytes that the host grants for a cancelled request are released.
        drop(large.wait(9, "given up").unwrap());
        small.release(2);
        assert!(small.try_take(10) && received(&mut of_large).is_empty());
    }

    #[test]
    fn waiting_request_is_not_overtaken() {
        let (budget, _handle, mut node) = Budget::channel(10, None);
        assert!(budget.try_take(10));
        let tokens = [(6, "large"), (4, "small")]
            .map(|(bytes, request)| budget.wait(bytes, request).unwrap());
        budget.release(5);
        assert!(!budget.try_take(1));
        assert_eq!(received(&mut node), [""; 0]);
        budget.release(5);
        assert_eq!(received(&mut node), ["large", "small"]);
        assert!(!budget.try_take(1));
        // The requests are in flight, even if no client waits for their responses.
        drop(tokens);
        assert!(!budget.try_take(1));
        budget.release(10);
        assert!(budget.try_take(10));
    }

    #[test]
    fn cancelled_request_unblocks_next_request() {
        let (budget, _handle, mut node) = Budget::channel(10, None);
        assert!(budget.try_take(8));
        let gone = budget.wait(7, "gone").unwrap();
        let _next = budget.wait(2, "next").unwrap();
        assert_eq!(received(&mut node), [""; 0]);
        drop(gone);
        assert_eq!(received(&mut node), ["next"]);
        budget.release(10);
        assert!(budget.try_take(10));
    }

    #[test]
    fn wait_with_free_capacity_sends_at_once() {
        let (budget, _handle, mut node) = Budget::channel(10, None);
        let _token = budget.wait(10, "lucky").unwrap();
        assert_eq!(received(&mut node), ["lucky"]);
    }

    #[test]
    fn wait_concurrent_with_release_is_not_lost() {
        let (budget, handle, mut node) = Budget::channel(10, None);
        let client = || {
            for _ in 0..20_000 {
                assert!(budget.try_take(10) && handle.send(None).is_ok());
                let (response, responded) = mpsc::channel();
                let _token = budget.wait(10, Some(response)).unwrap();
                responded
                    .recv_timeout(Duration::from_secs(20))
                    .expect("the waiting request was sent");
            }
        };
        thread::scope(|scope| {
            let client = scope.spawn(client);
            while !client.is_finished() {
                if let Ok(request) = node.try_recv() {
                    budget.release(10);
                    request
                        .into_iter()
                        .for_each(|response| response.send(()).unwrap());
                }
            }
        });
    }

    #[test]
    fn wait_after_close_fails() {
        let (budget, _handle, _node) = Budget::channel(10, None);
        assert!(budget.try_take(10));
        let token = budget.wait(1, "waiting").unwrap();
        assert!(budget.close().eq(["waiting"]));
        drop(token);
        assert_eq!(budget.wait(1, "later").err(), Some("later"));
    }

    /// A request that uses the budget when it is dropped.
    struct Reentrant(Arc<Budget<Self>>);

    impl Drop for Reentrant {
        fn drop(&mut self) {
            self.0.release(0);
            drop(self.0.lock());
        }
    }

    #[test]
    fn request_drop_using_budget_does_not_deadlock() {
        let (budget, handle, node) = Budget::channel(10, None);
        let wait = |bytes| budget.wait(bytes, Reentrant(budget.clone()));
        let [_first, given_up, _second, _third] = [8; 4].map(wait);
        drop(given_up);
        drop(node);
        budget.release(8);
        drop(handle);
        budget.release(8);
        budget.release(8);
        assert!(budget.try_take(10));
        let late = wait(1);
        drop(budget.close());
        assert!(late.is_ok() && wait(1).is_err());
    }
}

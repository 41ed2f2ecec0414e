//! Models of `Budget` and `HostBudget`, and of the windows of a client's `Sessions`.

use std::sync::Arc;
use std::thread;

use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};

use super::Exclusive;
use crate::client::session::{COUNTED_BYTES_MAX, Sessions};
use crate::handle::budget::{Budget, WaitToken};
use crate::handle::host_budget::HostBudget;
use crate::worker::block_on::block_on;

models! {
    budget_wait_during_release_is_served: [4, 5],
    budget_of_2_clients_stays_within_limit: [3, 4],
    budget_waiting_request_is_not_overtaken: [4, 5],
    budget_wait_during_close_returns_request_once: [3, 4],
    host_budget_of_2_groups_stays_within_limit: [3, 4],
    host_budget_refusal_does_not_strand_request_of_group: [3, 4],
    host_budget_grant_during_cancellation_is_released: [3, 4],
    session_with_full_window_continues_after_oldest_command: [2, 3],
}

const BYTES_MAX: usize = 10;
/// The size of a request. Only one request fits into a budget.
const BYTES: usize = 6;

/// A client's side of a budget.
#[derive(Clone)]
struct Client {
    budget: Arc<Budget<char>>,
    requests: UnboundedSender<char>,
}

impl Client {
    fn new(host: Option<&Arc<HostBudget>>) -> (Self, UnboundedReceiver<char>) {
        let (budget, requests, node) = Budget::channel(BYTES_MAX, host.cloned());
        (Self { budget, requests }, node)
    }

    /// Sends `request` to the node, or queues it.
    fn submit(&self, request: char) -> Option<WaitToken<char>> {
        if self.budget.try_take(BYTES) {
            self.requests.send(request).unwrap();
            return None;
        }
        Some(self.budget.wait(BYTES, request).unwrap())
    }

    fn release_on_thread(&self) -> thread::JoinHandle<()> {
        let budget = self.budget.clone();
        thread::spawn(move || budget.release(BYTES))
    }

    fn assert_unused(&self) {
        assert!(self.budget.try_take(BYTES_MAX), "bytes are not released");
        self.budget.release(BYTES_MAX);
    }
}

fn budget_wait_during_release_is_served() {
    let (client, mut node) = Client::new(None);
    assert!(client.budget.try_take(BYTES));
    client.release_on_thread();
    let _token = client.submit('a');
    assert_eq!(block_on(node.recv()), Some('a'));
}

fn budget_of_2_clients_stays_within_limit() {
    let (client, mut node) = Client::new(None);
    let clients = ['a', 'b'].map(|request| {
        let client = client.clone();
        thread::spawn(move || client.submit(request))
    });
    let received = [(); 2].map(|()| {
        let request = block_on(node.recv());
        assert!(node.try_recv().is_err(), "the limit is exceeded");
        client.budget.release(BYTES);
        request
    });
    assert_ne!(received[0], received[1]);
    drop(clients.map(thread::JoinHandle::join));
    client.assert_unused();
}

fn budget_waiting_request_is_not_overtaken() {
    let (client, mut node) = Client::new(None);
    assert!(client.budget.try_take(BYTES));
    let _token = client.submit('a');
    client.release_on_thread();
    if client.budget.try_take(1) {
        assert_eq!(node.try_recv(), Ok('a'));
    }
}

fn budget_wait_during_close_returns_request_once() {
    let (client, mut node) = Client::new(None);
    assert!(client.budget.try_take(BYTES));
    let releaser = client.release_on_thread();
    let budget = client.budget.clone();
    let closer = thread::spawn(move || budget.close().count());
    let token = client.budget.wait(BYTES, 'a');
    let closed = closer.join().unwrap();
    let sent = usize::from(node.try_recv().is_ok());
    releaser.join().unwrap();
    assert_eq!(usize::from(token.is_err()) + closed + sent, 1);
    assert!(node.try_recv().is_err(), "a request is sent after `close`");
}

fn host_budget_of_2_groups_stays_within_limit() {
    let host = Arc::new(HostBudget::new(BYTES_MAX));
    let section = Arc::<Exclusive>::default();
    let group = || {
        let (client, mut node) = Client::new(Some(&host));
        let section = section.clone();
        move || {
            let _token = client.submit('a');
            block_on(node.recv());
            section.pass();
            client.budget.release(BYTES);
            client
        }
    };
    let other = thread::spawn(group());
    [group()(), other.join().unwrap()]
        .iter()
        .for_each(Client::assert_unused);
}

/// `try_take` holds the group's bytes until the host refuses. Another request of the group may
/// start to wait for those bytes meanwhile.
fn host_budget_refusal_does_not_strand_request_of_group() {
    let host = Arc::new(HostBudget::new(BYTES_MAX));
    let [(holder, _), (client, mut node)] = [(); 2].map(|()| Client::new(Some(&host)));
    assert!(holder.budget.try_take(BYTES));
    let budget = client.budget.clone();
    let refused = thread::spawn(move || assert!(!budget.try_take(BYTES)));
    let _token = client.submit('a');
    refused.join().unwrap();
    holder.budget.release(BYTES);
    assert_eq!(node.try_recv(), Ok('a'));
}

fn host_budget_grant_during_cancellation_is_released() {
    let host = Arc::new(HostBudget::new(BYTES_MAX));
    let [(holder, _), (client, mut node)] = [(); 2].map(|()| Client::new(Some(&host)));
    assert!(holder.budget.try_take(BYTES));
    let cancelled = client.submit('a');
    let releaser = holder.release_on_thread();
    drop(cancelled);
    let _token = client.submit('b');
    while block_on(node.recv()) != Some('b') {
        client.budget.release(BYTES);
    }
    client.budget.release(BYTES);
    releaser.join().unwrap();
    [holder, client].iter().for_each(Client::assert_unused);
}

fn session_with_full_window_continues_after_oldest_command() {
    /// Number of large commands that take all permits.
    const WINDOW: u64 = 512;
    let session = Arc::new(Sessions::new());
    let oldest = block_on(session.next_sequence(COUNTED_BYTES_MAX));
    (1..WINDOW).for_each(|_| drop(block_on(session.next_sequence(COUNTED_BYTES_MAX))));
    let waiters = [(); 2].map(|()| {
        let session = session.clone();
        // The command stays in flight, so its end wakes no other waiter.
        thread::spawn(move || {
            std::mem::ManuallyDrop::new(block_on(session.next_sequence(0))).sequence
        })
    });
    drop(oldest);
    let [first, second] = waiters.map(|waiter| waiter.join().unwrap());
    assert_eq!(
        (first.min(second), first.max(second)),
        (WINDOW + 1, WINDOW + 2)
    );
}

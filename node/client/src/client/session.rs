//! [`Sessions`]: the client side of sessions, which allocates the sequence numbers of commands.
//!
//! The replicas accept a fixed window of sequence numbers in a session. A client with more commands
//! in flight opens further sessions.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

use quorate_consensus_api::SessionId;
use quorate_lock::lock;
use tokio::sync::{Mutex as AsyncMutex, Semaphore};

/// Maximum number of sequence numbers from the lowest unfinished number on. The replicas of all
/// releases refuse a number beyond that.
const WINDOW: usize = 1024;
/// Maximum number of sessions of a client.
const SESSIONS_MAX: usize = 4;
/// The bytes of a command and its response that count as one permit.
const PERMIT_BYTES: usize = 1 << 10;
/// The size in bytes from which a command and its response take no further permits. A client can
/// therefore have 512 commands of any size in flight.
pub(crate) const COUNTED_BYTES_MAX: usize = 8 * PERMIT_BYTES;
/// The bytes that all permits stand for.
const CAPACITY_BYTES: usize = SESSIONS_MAX * WINDOW * PERMIT_BYTES;

/// The sessions of a client, shared by the commands in flight.
#[derive(Debug)]
pub(crate) struct Sessions {
    all: [Session; SESSIONS_MAX],
    /// The window of each session. A window continues its numbers if its session is replaced.
    windows: Mutex<[Window; SESSIONS_MAX]>,
    /// A permit for each free number in the windows. A large command takes several permits, because
    /// the replicas cache its response until the window has passed the command.
    capacity: Semaphore,
}

/// A session, which is opened on first use.
#[derive(Debug, Default)]
pub(crate) struct Session {
    id: Mutex<Option<SessionId>>,
    /// Locked by the request that opens or closes the session.
    pub(crate) changing: AsyncMutex<()>,
}

/// A sequence number that is in use until this is dropped.
#[derive(Debug)]
pub(crate) struct SequenceGuard<'a> {
    pub(crate) sequence: u64,
    /// The position of the number's session and window.
    position: usize,
    /// Number of commands in all windows at the allocation, including this command.
    in_flight: usize,
    sessions: &'a Sessions,
}

impl Sessions {
    pub(crate) fn new() -> Self {
        Self {
            all: Default::default(),
            windows: Mutex::default(),
            capacity: Semaphore::new(SESSIONS_MAX * WINDOW),
        }
    }

    pub(crate) fn all(&self) -> &[Session] {
        &self.all
    }

    /// Allocates a sequence number in the first window that has room, for a command that takes
    /// `bytes` together with its response. Waits in FIFO order while the windows are full.
    pub(crate) async fn next_sequence(&self, bytes: usize) -> SequenceGuard<'_> {
        let permits = bytes.clamp(1, COUNTED_BYTES_MAX).div_ceil(PERMIT_BYTES) as u8;
        let acquired = self.capacity.acquire_many(permits.into()).await;
        acquired.expect("the semaphore is never closed").forget();
        let mut windows = lock(&self.windows);
        let (position, sequence) = windows
            .iter_mut()
            .enumerate()
            .find_map(|(position, window)| Some((position, window.take(permits)?)))
            .expect("each number in a window holds a permit");
        SequenceGuard {
            sequence,
            position,
            in_flight: windows.iter().map(|window| window.commands.len()).sum(),
            sessions: self,
        }
    }
}

impl Session {
    /// Returns the ID of the session, if it is open.
    pub(crate) fn id(&self) -> Option<SessionId> {
        *lock(&self.id)
    }

    pub(crate) fn set_id(&self, id: SessionId) {
        *lock(&self.id) = Some(id);
    }

    /// Forgets `id` if it is still current, so that the next command opens a new session.
    pub(crate) fn discard(&self, id: SessionId) {
        lock(&self.id).take_if(|current| *current == id);
    }
}

impl SequenceGuard<'_> {
    /// Returns the session in which the number must be used.
    pub(crate) const fn session(&self) -> &Session {
        &self.sessions.all[self.position]
    }

    /// Returns the size with which later commands must count to end within `target`, if this command
    /// has ended after `latency`. Latency grows with the commands in flight if the member is
    /// saturated, or serves few requests of a connection, as release 0.1.3 does.
    pub(crate) fn bytes_for_latency(&self, latency: Duration, target: Duration) -> usize {
        // A client may always have this number in flight.
        let in_flight = self.in_flight.max(CAPACITY_BYTES / COUNTED_BYTES_MAX);
        let share = (CAPACITY_BYTES / in_flight) as u128;
        let bytes = share * latency.as_nanos() / target.as_nanos().max(1);
        bytes.min(COUNTED_BYTES_MAX as u128) as usize
    }

    /// Returns the number below which all commands of the session are finished or abandoned, so that
    /// the replicas can drop their cached responses.
    pub(crate) fn acknowledged(&self) -> u64 {
        lock(&self.sessions.windows)[self.position].lowest_outstanding()
    }
}

impl Drop for SequenceGuard<'_> {
    fn drop(&mut self) {
        let permits = lock(&self.sessions.windows)[self.position].finish(self.sequence);
        self.sessions.capacity.add_permits(permits);
    }
}

/// Allocator of sequence numbers, which tracks the unfinished commands. Numbers start at 1 and are
/// never reused.
#[derive(Debug, Default)]
struct Window {
    /// The number up to which all commands are finished or abandoned.
    passed: u64,
    /// The commands with the numbers after `passed`. The first command is unfinished.
    commands: VecDeque<Numbered>,
}

/// A command in a [`Window`].
#[derive(Debug)]
struct Numbered {
    permits: u8,
    is_finished: bool,
}

impl Window {
    /// Allocates the next number, which holds `permits`. Returns `None` while the window is full.
    fn take(&mut self, permits: u8) -> Option<u64> {
        if self.commands.len() >= WINDOW {
            return None;
        }
        self.commands.push_back(Numbered {
            permits,
            is_finished: false,
        });
        Some(self.passed + self.commands.len() as u64)
    }

    /// Marks a command as finished or abandoned. Returns the permits of the commands that the window
    /// has now passed.
    fn finish(&mut self, sequence: u64) -> usize {
        let offset = (sequence - self.lowest_outstanding()) as usize;
        self.commands[offset].is_finished = true;
        let mut permits = 0;
        while let Some(command) = self.commands.pop_front_if(|first| first.is_finished) {
            self.passed += 1;
            permits += usize::from(command.permits);
        }
        permits
    }

    /// Returns the number below which all commands are finished or abandoned.
    const fn lowest_outstanding(&self) -> u64 {
        self.passed + 1
    }
}

#[cfg(test)]
mod tests {
    use std::iter::from_fn;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
    use std::task::{Context, Wake, Waker};

    use futures::FutureExt;

    use super::*;

    /// Allocates numbers for commands of `bytes` until the next command would wait.
    fn fill(sessions: &Sessions, bytes: usize) -> VecDeque<SequenceGuard<'_>> {
        from_fn(|| sessions.next_sequence(bytes).now_or_never()).collect()
    }

    #[test]
    fn lowest_outstanding_advances_past_finished_commands() {
        let mut window = Window::default();
        assert_eq!(window.lowest_outstanding(), 1);
        assert_eq!(
            [1, 2, 4].map(|permits| window.take(permits)),
            [Some(1), Some(2), Some(3)]
        );
        assert_eq!((window.finish(2), window.lowest_outstanding()), (0, 1));
        assert_eq!((window.finish(1), window.lowest_outstanding()), (3, 3));
        assert_eq!((window.finish(3), window.lowest_outstanding()), (4, 4));
    }

    #[test]
    fn stuck_command_blocks_only_its_own_window() {
        let sessions = Sessions::new();
        let stuck = fill(&sessions, 0).pop_front().unwrap();
        let others = fill(&sessions, 0);
        assert_eq!(others.len(), (SESSIONS_MAX - 1) * WINDOW);
        assert!(others.iter().all(|it| it.position != stuck.position));
        drop(stuck);
        let next = fill(&sessions, 0);
        assert_eq!((next.len(), next[0].sequence), (WINDOW, WINDOW as u64 + 1));
    }

    #[test]
    fn larger_commands_get_fewer_numbers() {
        let sessions = Sessions::new();
        let counts = [0, 1024, 2048, usize::MAX].map(|bytes| fill(&sessions, bytes).len());
        assert_eq!(counts, [4096, 4096, 2048, 512]);
    }

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Relaxed);
        }
    }

    #[test]
    fn finished_command_wakes_one_waiting_command() {
        let sessions = Sessions::new();
        let mut in_flight = fill(&sessions, 0);
        let wakes = Arc::new(Wakes::default());
        let waker = Waker::from(wakes.clone());
        let mut waiting = [(); 100].map(|()| sessions.next_sequence(0).boxed());
        for next in &mut waiting {
            let polled = next.poll_unpin(&mut Context::from_waker(&waker));
            assert!(polled.is_pending());
        }
        in_flight.pop_front();
        assert_eq!(wakes.0.load(Relaxed), 1);
    }
}

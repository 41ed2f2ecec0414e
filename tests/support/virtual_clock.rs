//! [`VirtualClock`]: a node's clock on tokio's paused time.
//!
//! The clock panics after too many reads. Without that limit, a node that is never idle would stop
//! virtual time and hang the test.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::Duration;

use quorate::NodeConfig;
use quorate::config::ApplyOn;
use quorate::engine::Time;
use quorate::machine::LogTime;
use quorate::transport::{Clock, Timer};
use tokio::time::{Instant, Sleep, sleep_until};

/// The limit on clock reads. The busiest tested cluster needs fewer: it has a heartbeat of 1 ms
/// while another option makes it wait.
const READS_MAX: u64 = 20_000_000;

/// Returns the default options, except that the state machine stays on the node's task. Virtual time
/// does not wait for a thread, and by default a pause of the process can move the state machine to one.
pub fn inline_config() -> NodeConfig {
    NodeConfig::default().apply_on(Some(ApplyOn::Inline))
}

/// A [`Clock`] that reads the runtime's time. Paused time jumps ahead whenever all tasks are idle.
#[derive(Clone)]
pub struct VirtualClock {
    begun: Instant,
    /// The number of clock reads. A node reads its clock at least once per poll.
    reads: Arc<AtomicU64>,
}

impl VirtualClock {
    /// Creates a clock that starts at `Time::ZERO` now.
    pub fn begin() -> Self {
        Self {
            begun: Instant::now(),
            reads: Arc::default(),
        }
    }
}

struct VirtualTimer {
    begun: Instant,
    /// The current deadline, and the sleep that ends at it.
    pending: Option<(Time, Pin<Box<Sleep>>)>,
}

impl Clock for VirtualClock {
    fn now(&self) -> Time {
        let reads = self.reads.fetch_add(1, Relaxed);
        assert!(reads < READS_MAX, "the cluster never becomes idle");
        Time::ZERO + self.begun.elapsed()
    }

    fn wall(&self) -> LogTime {
        LogTime(1_700_000_000_000 + self.begun.elapsed().as_millis() as u64)
    }

    fn timer(&self) -> Box<dyn Timer> {
        Box::new(VirtualTimer {
            begun: self.begun,
            pending: None,
        })
    }
}

/// A duration longer than any test.
pub const NEVER: Duration = Duration::from_hours(24);

impl Timer for VirtualTimer {
    fn poll_until(&mut self, cx: &mut Context<'_>, deadline: Time) -> Poll<()> {
        if self
            .pending
            .as_ref()
            .is_none_or(|(set, _)| *set != deadline)
        {
            let at = self.begun + deadline.since(Time::ZERO).min(NEVER);
            self.pending = Some((deadline, Box::pin(sleep_until(at))));
        }
        let Some((_, sleep)) = &mut self.pending else {
            return Poll::Pending;
        };
        let fired = sleep.as_mut().poll(cx);
        if fired.is_ready() {
            self.pending = None;
        }
        fired
    }
}

//! [`Batcher`]: delays requests on a loaded runtime, so that more of them share an entry or a
//! confirmation of leadership.
//!
//! An entry costs a sync on every node and a message to each follower, however few commands it has.
//! On a loaded runtime, many clients are about to propose in a later poll. So the driver leaves
//! requests in their channel for as long as each pass of the runtime adds several. No timer is
//! involved: on an idle runtime a pass takes microseconds, and a pass that adds few requests ends
//! the wait.
//!
//! A multi-thread runtime runs a woken task next, so the driver finds only the request that woke
//! it, however many callers are ready. Requests in flight show that there are other callers, and one
//! request then starts the wait. A lone caller has none in flight, and never waits.

use std::time::Duration;

use quorate_consensus_api::Time;

/// The wait continues only while each pass of the runtime adds at least this number of requests.
const ADDED_MIN: usize = 4;
/// The wait ends at this number of requests, because larger entries gain little.
const REQUESTS_MAX: usize = 256;

/// Decides in each poll of the driver whether the requests in the channel wait for more requests.
#[derive(Debug)]
pub(super) struct Batcher {
    /// Whether the last request was a write. Reads need no sync, so they do not start a wait on an
    /// idle node.
    pub(super) follows_write: bool,
    /// Whether the last write to the log completed asynchronously. A log in memory has no sync to
    /// save.
    pub(super) is_log_async: bool,
    /// [`NodeConfig::batch_delay_max`](crate::NodeConfig::batch_delay_max).
    delay_max: Duration,
    wait: Option<Wait>,
}

/// A wait for more requests that is in progress.
#[derive(Clone, Copy, Debug)]
struct Wait {
    until: Time,
    /// Number of requests in the channel at the previous poll.
    requests: usize,
}

impl Batcher {
    pub(super) const fn new(delay_max: Duration) -> Self {
        Self {
            follows_write: false,
            is_log_async: false,
            delay_max,
            wait: None,
        }
    }

    /// Returns whether the `queued` requests wait for another pass of the runtime. `is_busy` is
    /// whether earlier requests are in flight.
    pub(super) fn should_wait(
        &mut self,
        is_busy: bool,
        queued: impl FnOnce() -> usize,
        now: impl FnOnce() -> Time,
    ) -> bool {
        let wait = self.wait.take();
        let requests_min = match wait {
            Some(wait) => wait.requests + ADDED_MIN,
            None if is_busy => 1,
            None if self.follows_write && self.is_log_async => ADDED_MIN,
            None => return false,
        };
        let requests = queued();
        if (requests_min..REQUESTS_MAX).contains(&requests) {
            let now = now();
            let until = wait.map_or(now + self.delay_max, |wait| wait.until);
            if now < until {
                self.wait = Some(Wait { until, requests });
            }
        }
        self.wait.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAY_MAX: Duration = Duration::from_millis(5);

    fn after_write(delay_max: Duration) -> Batcher {
        Batcher {
            follows_write: true,
            is_log_async: true,
            ..Batcher::new(delay_max)
        }
    }

    /// Returns the size of the batch, if each pass of the runtime takes `pass` and adds the next
    /// number in `added`.
    fn batch_size(batcher: &mut Batcher, pass: Duration, added: &[usize]) -> usize {
        let mut requests = 0;
        let mut now = Time::ZERO;
        for added in added {
            requests += added;
            now = now + pass;
            if !batcher.should_wait(false, || requests, || now) {
                return requests;
            }
        }
        panic!("{requests} requests still wait");
    }

    #[test]
    fn writes_several_per_pass_wait_up_to_the_limits() {
        let mut batcher = after_write(DELAY_MAX);
        assert_eq!(batch_size(&mut batcher, Duration::ZERO, &[3, 50]), 3);
        assert_eq!(
            batch_size(&mut batcher, Duration::ZERO, &[4, 50, 4, 3, 50]),
            61
        );
        assert_eq!(
            batch_size(&mut batcher, Duration::ZERO, &[200, 55, 4, 50]),
            259,
            "the limit of requests"
        );
        assert_eq!(
            batch_size(&mut batcher, DELAY_MAX / 2, &[10; 9]),
            30,
            "the limit of time"
        );
        assert_eq!(
            batch_size(&mut batcher, DELAY_MAX / 2, &[10; 9]),
            30,
            "each wait has its own deadline"
        );
    }

    #[test]
    fn one_request_starts_wait_only_on_busy_node() {
        let mut batcher = after_write(DELAY_MAX);
        let mut waits = |is_busy, queued| batcher.should_wait(is_busy, || queued, || Time::ZERO);
        assert!(!waits(false, 1));
        assert!(!waits(true, 0));
        assert!(waits(true, 1));
        assert!(!waits(true, 2), "the pass has added few requests");
    }

    #[test]
    fn requests_after_read_or_memory_write_or_with_zero_delay_do_not_wait() {
        for mut batcher in [
            Batcher {
                follows_write: false,
                ..after_write(DELAY_MAX)
            },
            Batcher {
                is_log_async: false,
                ..after_write(DELAY_MAX)
            },
            after_write(Duration::ZERO),
        ] {
            assert_eq!(batch_size(&mut batcher, Duration::ZERO, &[50, 50]), 50);
        }
    }
}

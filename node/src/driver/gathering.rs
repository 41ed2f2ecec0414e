//! [`Gathering`]: lets writes that keep coming share an entry.
//!
//! An entry costs a sync on every node and a message to each follower, however few commands it has. On a busy runtime many clients are
//! about to propose, each in a later turn. So the driver leaves writes in their channel for as long as every turn of the runtime adds several.
//! No timer is involved: a turn that adds few ends the wait, and on an idle runtime a turn takes microseconds.

use std::time::Duration;

use consensus_api::Time;

/// A turn that adds fewer requests ends the wait.
const ADDED_MIN: usize = 4;
/// More requests gain little from sharing an entry.
const REQUESTS_MAX: usize = 256;
/// The wait ends with the first turn after this time, because other tasks can make turns long.
const WAIT_MAX: Duration = Duration::from_millis(5);

/// Decides in each turn whether the requests in the channel wait for more.
#[derive(Default, Debug)]
pub(crate) struct Gathering {
    /// Whether the last request was a write. Reads need no sync, so they do not begin a wait.
    pub(crate) follows_write: bool,
    wait: Option<Wait>,
}

#[derive(Clone, Copy, Debug)]
struct Wait {
    until: Time,
    /// In the channel at the last turn.
    requests: usize,
}

impl Gathering {
    /// Whether so many requests wait for another turn.
    pub(crate) fn waits(&mut self, requests: usize, now: impl FnOnce() -> Time) -> bool {
        let wait = self.wait.take();
        let before = wait.map_or(0, |wait| wait.requests);
        if self.follows_write && (before + ADDED_MIN..REQUESTS_MAX).contains(&requests) {
            let now = now();
            let until = wait.map_or(now + WAIT_MAX, |wait| wait.until);
            self.wait = (now < until).then_some(Wait { until, requests });
        }
        self.is_waiting()
    }

    /// Whether requests waited in the last turn.
    pub(crate) const fn is_waiting(&self) -> bool {
        self.wait.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many requests are taken together, if the turns take that long and add so many.
    fn taken(gathering: &mut Gathering, turn: Duration, added: &[usize]) -> usize {
        let (mut requests, mut now) = (0, Time::ZERO);
        for added in added {
            (requests, now) = (requests + added, now + turn);
            if !gathering.waits(requests, || now) {
                return requests;
            }
        }
        panic!("{requests} requests still wait");
    }

    #[test]
    fn writes_wait_while_several_come_in_each_turn() {
        let mut gathering = Gathering { follows_write: true, wait: None };
        assert_eq!(taken(&mut gathering, Duration::ZERO, &[3, 50]), 3);
        assert_eq!(taken(&mut gathering, Duration::ZERO, &[4, 50, 4, 3, 50]), 61);
        assert_eq!(taken(&mut gathering, Duration::ZERO, &[200, 55, 4, 50]), 259, "enough of them");
        assert_eq!(taken(&mut gathering, WAIT_MAX / 2, &[10; 9]), 30, "long enough");
        assert_eq!(taken(&mut gathering, WAIT_MAX / 2, &[10; 9]), 30, "each wait has its own time");
    }

    #[test]
    fn reads_do_not_wait() {
        assert_eq!(taken(&mut Gathering::default(), Duration::ZERO, &[50, 50]), 50);
    }
}

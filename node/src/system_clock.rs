//! [`SystemClock`]: the operating system's monotonic clock and wall clock.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate_consensus_api::{Clock, LogTime, Time, Timer};
use tokio::time::Sleep;

use self::boot_clock::BootTime;

/// The operating system's clocks. Its timers need a tokio runtime.
///
/// The monotonic clock keeps counting while the machine sleeps, so a node that resumes knows that
/// its leases have expired. FreeBSD and NetBSD have no such clock. Neither has a machine that is
/// paused from outside, such as a suspended or migrated virtual machine. See
/// [`ReadLevel::Lease`](crate::ReadLevel::Lease).
#[derive(Clone, Copy, Debug)]
pub struct SystemClock {
    origin: BootTime,
}

/// A monotonic clock that counts sleep. The standard library's `Instant` does not count sleep on
/// Linux or macOS.
#[cfg(unix)]
mod boot_clock {
    use std::time::Duration;

    use rustix::time::{ClockId, clock_gettime};

    #[cfg(any(target_os = "linux", target_os = "android"))]
    const CLOCK: ClockId = ClockId::Boottime;
    /// The monotonic clock, which counts sleep on the systems that support that.
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    const CLOCK: ClockId = ClockId::Monotonic;

    /// The time since boot, or since another fixed moment.
    #[derive(Clone, Copy, Debug)]
    pub(crate) struct BootTime(pub(crate) Duration);

    impl BootTime {
        pub(crate) fn now() -> Self {
            // The clock is never negative.
            Self(clock_gettime(CLOCK).try_into().unwrap_or_default())
        }

        pub(crate) fn elapsed(self) -> Duration {
            Self::now().0.saturating_sub(self.0)
        }
    }
}

/// On Windows the standard library's clock counts sleep.
#[cfg(not(unix))]
mod boot_clock {
    pub(crate) use std::time::Instant as BootTime;
}

impl SystemClock {
    /// Returns a clock whose monotonic time starts at 0 now.
    pub fn new() -> Self {
        Self {
            origin: BootTime::now(),
        }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for SystemClock {
    fn now(&self) -> Time {
        Time::ZERO + self.origin.elapsed()
    }

    fn wall(&self) -> LogTime {
        let since = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        LogTime(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
    }

    fn timer(&self) -> Box<dyn Timer> {
        Box::new(SystemTimer {
            origin: self.origin,
            sleep: None,
        })
    }
}

/// A timer on tokio's clock, which may stand still while the machine sleeps. The timer then fires
/// late, by at most the remaining wait. A task that is woken earlier by another event reads
/// [`Clock::now`].
struct SystemTimer {
    origin: BootTime,
    /// The current deadline, and the sleep that waits for it.
    sleep: Option<(Time, Pin<Box<Sleep>>)>,
}

/// Maximum duration of a sleep. A timer without a deadline fires once a day, and the driver sets it
/// again.
const SLEEP_MAX: Duration = Duration::from_hours(24);

impl Timer for SystemTimer {
    fn poll_until(&mut self, cx: &mut Context<'_>, deadline: Time) -> Poll<()> {
        let at = || {
            let wait = deadline.since(Time::ZERO + self.origin.elapsed());
            (Instant::now() + wait.min(SLEEP_MAX)).into()
        };
        match &mut self.sleep {
            Some((set, _)) if *set == deadline => {}
            Some((set, sleep)) => {
                sleep.as_mut().reset(at());
                *set = deadline;
            }
            None => self.sleep = Some((deadline, Box::pin(tokio::time::sleep_until(at())))),
        }
        let Some((_, sleep)) = &mut self.sleep else {
            return Poll::Pending;
        };
        let result = sleep.as_mut().poll(cx);
        if result.is_ready() {
            // A timer that has fired would stay ready, so the next call sets a new one.
            self.sleep = None;
        }
        result
    }
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use super::*;

    /// Linux's uptime counts sleep.
    #[test]
    fn clock_matches_uptime() {
        let uptime = || {
            let text = std::fs::read_to_string("/proc/uptime").unwrap();
            Duration::from_secs_f64(text.split(' ').next().unwrap().parse().unwrap())
        };
        let before = uptime();
        let now = BootTime::now().0;
        let after = uptime();
        let hundredth = Duration::from_millis(10);
        assert!(
            before <= now + hundredth && now <= after + hundredth,
            "{before:?} {now:?} {after:?}"
        );
    }

    /// On a machine that never slept, any monotonic clock passes the uptime test. So run that test
    /// in a time namespace with a boot time offset.
    #[cfg(target_os = "linux")]
    #[test]
    fn clock_with_boot_time_offset_counts_sleep() {
        let probe = std::process::Command::new("unshare")
            .args(["--time", "true"])
            .status();
        if !probe.is_ok_and(|status| status.success()) {
            eprintln!("skipped: no time namespace can be made here");
            return;
        }
        let name = "system_clock::tests::clock_matches_uptime";
        let program = std::env::current_exe().unwrap();
        let output = std::process::Command::new("unshare")
            .args(["--time", "--fork", "--boottime", "1000"])
            .arg(program)
            .args([name, "--exact"])
            .output()
            .unwrap();
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(
            output.status.success() && stdout.contains("1 passed"),
            "{stdout}"
        );
    }
}

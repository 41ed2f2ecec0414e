//! The resource usage of this process. It is known only on Linux.

use std::time::Duration;

#[cfg(target_os = "linux")]
use procfs::process::{LimitValue, Process};

/// The resources that this process uses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Usage {
    /// The resident memory, in bytes.
    pub resident_bytes: u64,
    /// The virtual memory, in bytes.
    pub virtual_bytes: u64,
    /// The processor time so far, in user and kernel mode.
    pub processor_time: Duration,
    /// The start of the process, as the time since the Unix epoch.
    pub started_at: Duration,
    /// The number of open file descriptors.
    pub open_files: u64,
    /// The maximum number of open file descriptors.
    pub open_files_max: u64,
}

impl Usage {
    /// Returns the current usage. Blocks while it lists the open files.
    #[cfg(target_os = "linux")]
    pub fn now() -> Option<Self> {
        let process = Process::myself().ok()?;
        let stat = process.stat().ok()?;
        let time = |ticks: u64| {
            let millis = ticks
                .saturating_mul(1000)
                .checked_div(procfs::ticks_per_second())?;
            Some(Duration::from_millis(millis))
        };
        let booted_at = Duration::from_secs(procfs::boot_time_secs().ok()?);
        Some(Self {
            resident_bytes: resident_bytes()?,
            virtual_bytes: stat.vsize,
            processor_time: time(stat.utime + stat.stime)?,
            started_at: booted_at + time(stat.starttime)?,
            open_files: process.fd_count().ok()? as u64,
            open_files_max: match process.limits().ok()?.max_open_files.soft_limit {
                LimitValue::Value(limit) => limit,
                LimitValue::Unlimited => u64::MAX,
            },
        })
    }

    /// Returns `None`, because this system is not Linux.
    #[cfg(not(target_os = "linux"))]
    pub fn now() -> Option<Self> {
        None
    }
}

/// Returns the resident memory of this process, in bytes.
pub fn resident_bytes() -> Option<u64> {
    #[cfg(target_os = "linux")]
    return Some(Process::myself().ok()?.statm().ok()?.resident * procfs::page_size());
    #[cfg(not(target_os = "linux"))]
    None
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::time::SystemTime;

    use super::*;
    use crate::memory_limit_bytes;

    #[test]
    fn usage_on_linux_is_plausible() {
        let usage = Usage::now().unwrap();
        let resident = 1 << 20..=memory_limit_bytes().unwrap().min(usage.virtual_bytes);
        assert!(resident.contains(&usage.resident_bytes), "{usage:?}");
        assert!(
            (1..usage.open_files_max).contains(&usage.open_files),
            "{usage:?}"
        );
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap();
        assert!(now.abs_diff(usage.started_at).as_secs() < 3600, "{usage:?}");
    }
}

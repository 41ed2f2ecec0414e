//! [`CpuTimes`]: the CPU time of a process, from `/proc`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::time::Duration;
use std::{fs, io};

/// The CPU time that each current thread of a process has used, by thread ID.
pub(crate) struct CpuTimes(BTreeMap<OsString, Duration>);

impl CpuTimes {
    pub(crate) fn of(process: u32) -> io::Result<Self> {
        let mut times = BTreeMap::new();
        for thread in fs::read_dir(format!("/proc/{process}/task"))? {
            let thread = thread?;
            // The thread may have ended meanwhile.
            let schedstat = fs::read_to_string(thread.path().join("schedstat")).unwrap_or_default();
            if let Some(Ok(nanos)) = schedstat.split(' ').next().map(str::parse) {
                times.insert(thread.file_name(), Duration::from_nanos(nanos));
            }
        }
        Ok(Self(times))
    }

    /// Returns the CPU time that the current threads have used since `earlier`.
    pub(crate) fn since(&self, earlier: &Self) -> Duration {
        let used = |(thread, time): (&OsString, &Duration)| {
            time.saturating_sub(earlier.0.get(thread).copied().unwrap_or_default())
        };
        self.0.iter().map(used).sum()
    }
}

//! The memory limit and the resource usage of this process. Both come mostly from Linux's `/proc`,
//! and are absent on other systems.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The unit of the times in `/proc`, in milliseconds. It is the same on all current architectures.
const CLOCK_TICK_MS: u64 = 10;
/// The number of the first field after the program's name in `/proc/self/stat`, as
/// `proc_pid_stat(5)` counts them.
const FIRST_FIELD_AFTER_NAME: usize = 3;
/// The field of `/proc/self/stat` with the processor time in user mode.
const USER_TIME_FIELD: usize = 14;
/// The field of `/proc/self/stat` with the processor time in kernel mode.
const KERNEL_TIME_FIELD: usize = 15;
/// The field of `/proc/self/stat` with the time from the boot to the start of the process.
const START_TIME_FIELD: usize = 22;
/// The files of a control group of version 1 that hold a memory limit, each with the label of the
/// limit. A container cannot see its group's ancestors, so only `memory.stat` shows their limits.
const VERSION_1_FILES: [(&str, &str); 2] = [
    ("memory.limit_in_bytes", ""),
    ("memory.stat", "hierarchical_memory_limit "),
];
/// The files of a control group of version 2 that hold a memory limit. They have no labels.
const VERSION_2_FILES: [(&str, &str); 2] = [("memory.max", ""), ("memory.high", "")];

/// Returns the memory that this process may use, in bytes: the lowest of the physical memory, the
/// limits of its control group and of the group's ancestors (version 1 or 2), `RLIMIT_DATA` and
/// `RLIMIT_AS`.
pub fn memory_limit_bytes() -> Option<u64> {
    system_limit(&read).into_iter().chain(process_limit()).min()
}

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
    pub fn now() -> Option<Self> {
        let status = read("/proc/self/status".as_ref())?;
        let stat = read("/proc/self/stat".as_ref())?;
        // The program's name may contain spaces, so split only the text after the name.
        let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
        let time = |field: usize| {
            let ticks: u64 = fields.get(field - FIRST_FIELD_AFTER_NAME)?.parse().ok()?;
            Some(Duration::from_millis(ticks.saturating_mul(CLOCK_TICK_MS)))
        };
        let booted_at = Duration::from_secs(number_after(&read("/proc/stat".as_ref())?, "btime")?);
        Some(Self {
            resident_bytes: number_after(&status, "VmRSS:")?.saturating_mul(1024),
            virtual_bytes: number_after(&status, "VmSize:")?.saturating_mul(1024),
            processor_time: time(USER_TIME_FIELD)? + time(KERNEL_TIME_FIELD)?,
            started_at: booted_at + time(START_TIME_FIELD)?,
            open_files: fs::read_dir("/proc/self/fd").ok()?.count() as u64,
            open_files_max: number_after(&read("/proc/self/limits".as_ref())?, "Max open files")?,
        })
    }
}

fn read(path: &Path) -> Option<String> {
    fs::read(path)
        .ok()
        .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns the first number on the line of `text` that starts with `label`.
fn number_after(text: &str, label: &str) -> Option<u64> {
    text.lines()
        .find_map(|line| line.strip_prefix(label))?
        .split_whitespace()
        .next()?
        .parse()
        .ok()
}

/// Returns the lower of the soft limits on the data segment and on the address space.
fn process_limit() -> Option<u64> {
    let limits = read("/proc/self/limits".as_ref())?;
    ["Max data size", "Max address space"]
        .into_iter()
        .filter_map(|label| number_after(&limits, label))
        .min()
}

/// Returns the lowest of the physical memory and the limits of the control groups. `read` returns
/// the content of a file.
fn system_limit(read: &dyn Fn(&Path) -> Option<String>) -> Option<u64> {
    let text = |path: &str| read(path.as_ref()).unwrap_or_default();
    let physical =
        number_after(&text("/proc/meminfo"), "MemTotal:").map(|kib| kib.saturating_mul(1024));
    let groups = text("/proc/self/cgroup");
    let mounts = text("/proc/self/mountinfo");
    let files = mounts
        .lines()
        .filter_map(|mount| limit_files(mount, &groups))
        .flatten();
    // An unlimited group has the value "max", or a number far above the physical memory.
    files
        .filter_map(|(file, label)| number_after(&read(&file)?, label))
        .chain(physical)
        .min()
}

/// Returns the files below a `mount` of `/proc/self/mountinfo` that may limit the memory of a
/// process in `groups`, each with the label that precedes the limit in the file.
fn limit_files(mount: &str, groups: &str) -> Option<Vec<(PathBuf, &'static str)>> {
    let (place, file_system) = mount.split_once(" - ")?;
    let has_memory = |list: &str| list.split(',').any(|controller| controller == "memory");
    let (is_version_2, names) = match file_system.split(' ').collect::<Vec<_>>()[..] {
        ["cgroup2", ..] => (true, VERSION_2_FILES),
        ["cgroup", _, options, ..] if has_memory(options) => (false, VERSION_1_FILES),
        _ => return None,
    };
    let group = groups.lines().find_map(|line| {
        // A line has the form `ID:CONTROLLERS:GROUP`.
        let (_id, rest) = line.split_once(':')?;
        let (controllers, group) = rest.split_once(':')?;
        let limits_memory = if is_version_2 {
            controllers.is_empty()
        } else {
            has_memory(controllers)
        };
        limits_memory.then_some(group)
    })?;
    // Skip the mount's ID, its parent's ID and its device.
    let mut fields = place.split(' ').skip(3);
    let root = fields.next()?;
    let mount_point = Path::new(fields.next()?);
    // A container may have only its own group mounted.
    let own = mount_point.join(Path::new(group).strip_prefix(root).unwrap_or(Path::new("")));
    let directories = own
        .ancestors()
        .take_while(|directory| directory.starts_with(mount_point));
    Some(
        directories
            .flat_map(|directory| names.map(|(name, label)| (directory.join(name), label)))
            .collect(),
    )
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const VERSION_1: &str = "40 36 0:36 /pod /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory";
    const VERSION_2: &str = "46 36 0:42 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw";

    fn limit(mounts: &str, groups: &str, limits: &[(&str, &str)]) -> Option<u64> {
        let system = [
            ("/proc/meminfo", "MemTotal:  8 kB\n"),
            ("/proc/self/mountinfo", mounts),
            ("/proc/self/cgroup", groups),
        ];
        let find = |path: &Path| {
            system
                .iter()
                .chain(limits)
                .find(|(name, _)| path == Path::new(name))
        };
        system_limit(&|path| find(path).map(|(_, text)| (*text).to_owned()))
    }

    #[test]
    fn memory_limit_is_lowest_of_groups_and_physical_memory() {
        let own = "/sys/fs/cgroup/a/b/memory.max";
        let parent = "/sys/fs/cgroup/a/memory.max";
        assert_eq!(limit(VERSION_2, "0::/a/b\n", &[(own, "max\n")]), Some(8192));
        assert_eq!(
            limit(
                VERSION_2,
                "0::/a/b\n",
                &[(own, "4000\n"), (parent, "3000\n")]
            ),
            Some(3000)
        );
        assert_eq!(
            limit(
                VERSION_2,
                "0::/\n",
                &[("/sys/fs/cgroup/memory.high", "2000\n")]
            ),
            Some(2000)
        );
        let groups = "5:cpu:/\n4:memory:/pod/app\n0::/\n";
        let own = "/sys/fs/cgroup/memory/app/memory.limit_in_bytes";
        assert_eq!(limit(VERSION_1, groups, &[(own, "1000\n")]), Some(1000));
        assert_eq!(
            limit(VERSION_1, groups, &[(own, "9223372036854771712\n")]),
            Some(8192)
        );
        assert_eq!(system_limit(&|_| None), None);
    }

    #[test]
    fn memory_limit_in_container_of_version_1_includes_hidden_parent() {
        let files = [
            (
                "/sys/fs/cgroup/memory/memory.limit_in_bytes",
                "9223372036854771712\n",
            ),
            (
                "/sys/fs/cgroup/memory/memory.stat",
                "cache 5\nhierarchical_memory_limit 1000\nhierarchical_memsw_limit 2000\n",
            ),
        ];
        assert_eq!(limit(VERSION_1, "4:memory:/pod\n", &files), Some(1000));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn usage_on_linux_is_plausible() {
        let usage = Usage::now().unwrap();
        assert!(
            (1..=memory_limit_bytes().unwrap()).contains(&usage.resident_bytes),
            "{usage:?}"
        );
        assert!(
            (1..usage.open_files_max).contains(&usage.open_files),
            "{usage:?}"
        );
    }

    proptest! {
        #[test]
        fn memory_limit_with_malformed_files_is_physical_memory(
            mounts in "([ /.a0]{0,12} - (cgroup2?| |memory|,){0,6}\n){0,3}",
            groups in "((:|/|\\.\\.|memory|0){0,6}\n){0,3}",
        ) {
            prop_assert_eq!(limit(&mounts, &groups, &[]), Some(8192));
        }
    }
}

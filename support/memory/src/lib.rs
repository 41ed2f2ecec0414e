//! The memory limit of this process, and its usage. Both come from Linux's `/proc`, and are absent
//! on other systems.
//!
//! A process in a container sees the memory of the whole machine, and is killed at the limit of its
//! control group. So budgets and caches must follow that limit.
//!
//! | item | purpose |
//! |---|---|
//! | [`memory_limit_bytes`] | sizes budgets at the start of a program |
//! | [`MemoryUsage`] | tells whether a large allocation fits now |
//!
//! ```
//! use quorate_memory::{MemoryUsage, memory_limit_bytes};
//!
//! if let (Some(limit), Some(usage)) = (memory_limit_bytes(), MemoryUsage::now()) {
//!     assert!(usage.free_bytes <= limit);
//! }
//! ```

use std::fs;
use std::path::{Path, PathBuf};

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

/// The memory of this process at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemoryUsage {
    /// The memory that the process has written and that no file backs, in bytes.
    pub used_bytes: u64,
    /// The further memory that the process can get, in bytes.
    pub free_bytes: u64,
}

impl MemoryUsage {
    /// Returns the current usage, or `None` if the system does not tell it.
    pub fn now() -> Option<Self> {
        Self::read(&read, process_limit())
    }

    fn read(read: &dyn Fn(&Path) -> Option<String>, process_limit: Option<u64>) -> Option<Self> {
        let bytes = |path: &str, label| {
            number_after(&read(path.as_ref())?, label).map(|kib| kib.saturating_mul(1024))
        };
        let used_bytes = bytes("/proc/self/status", "RssAnon:")?;
        let below_system_limit = system_limit(read)?.saturating_sub(used_bytes);
        // The limits of a process also count the memory that it has only reserved.
        let reserved = bytes("/proc/self/status", "VmData:").unwrap_or(used_bytes);
        let below_process_limit = process_limit.map(|limit| limit.saturating_sub(reserved));
        let limits = [below_process_limit, bytes("/proc/meminfo", "MemAvailable:")];
        Some(Self {
            used_bytes,
            free_bytes: limits
                .into_iter()
                .flatten()
                .fold(below_system_limit, u64::min),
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
    fn free_memory_is_lowest_room_below_any_limit() {
        let free_kib = |available_kib: u64, process_limit_kib: Option<u64>| {
            let read = |path: &Path| match path.to_str()? {
                "/proc/meminfo" => {
                    Some(format!("MemTotal: 90 kB\nMemAvailable: {available_kib} kB"))
                }
                "/proc/self/status" => Some("VmData:\t30 kB\nRssAnon:\t10 kB".to_owned()),
                _ => None,
            };
            let usage = MemoryUsage::read(&read, process_limit_kib.map(|kib| kib << 10))?;
            assert_eq!(usage.used_bytes, 10 << 10);
            Some(usage.free_bytes >> 10)
        };
        assert_eq!(free_kib(85, None), Some(80));
        assert_eq!(free_kib(50, None), Some(50));
        assert_eq!(free_kib(50, Some(70)), Some(40));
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

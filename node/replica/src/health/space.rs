//! Derives the conditions of a member that is short of disk space.

use quorate_consensus_api::health::{Condition, DiskUsage, ProblemKind};
use quorate_consensus_api::internal::DirectoryUsage;

use crate::config::NodeConfig;
use crate::health::text::byte_size;

const REMEDY: &str = "free space or enlarge the disk";

/// Returns the conditions of the file systems of `directories`. `log` is the usage of the log's
/// disk, which is all that a custom storage reports.
pub(super) fn conditions(
    log: Option<DiskUsage>,
    directories: Vec<DirectoryUsage>,
    config: &NodeConfig,
) -> Vec<Condition> {
    let mut conditions = Vec::new();
    for usage in by_file_system(directories) {
        let path = usage.path.display();
        let found = [disk_low(usage.disk, config), no_room_for_copy(&usage)];
        for mut condition in found.into_iter().flatten() {
            condition.cause = format!("{}, at {path}", condition.cause);
            conditions.push(condition.subject(path.to_string()));
        }
    }
    if conditions
        .iter()
        .all(|condition| condition.kind != ProblemKind::DiskLow)
    {
        conditions.extend(log.and_then(|disk| disk_low(disk, config)));
    }
    conditions
}

/// Merges the directories that share a file system. Each result has the path of its first
/// directory.
fn by_file_system(directories: Vec<DirectoryUsage>) -> Vec<DirectoryUsage> {
    let mut merged: Vec<DirectoryUsage> = Vec::new();
    for usage in directories {
        let same = merged
            .iter_mut()
            .find(|first| first.file_system == usage.file_system);
        let Some(first) = same else {
            merged.push(usage);
            continue;
        };
        first.disk.data_bytes += usage.disk.data_bytes;
        first.temporary_bytes += usage.temporary_bytes;
        first.copy_bytes = first.copy_bytes.max(usage.copy_bytes);
    }
    merged
}

/// Returns the condition of a disk that is nearly full. A snapshot needs about as much space as the
/// data has. The share of the capacity keeps a small, empty volume from being a problem.
pub(crate) fn disk_low(disk: DiskUsage, config: &NodeConfig) -> Option<Condition> {
    let needed = config
        .disk_free_bytes_min
        .saturating_add(disk.data_bytes)
        .min(disk.capacity_bytes / 5);
    (disk.free_bytes < needed).then(|| {
        let free = byte_size(disk.free_bytes);
        let capacity = byte_size(disk.capacity_bytes);
        let cause = format!("its disk has only {free} of {capacity} free");
        Condition::warning(ProblemKind::DiskLow, cause, REMEDY)
    })
}

/// Returns the condition of a disk on which the next copy would not fit beside the reserve. The
/// copies in progress count as free space, so that a backup that fits raises no problem.
fn no_room_for_copy(usage: &DirectoryUsage) -> Option<Condition> {
    let room = usage.disk.free_bytes.saturating_add(usage.temporary_bytes);
    let needed = usage.copy_bytes.saturating_add(usage.reserve_bytes);
    (usage.copy_bytes > 0 && room < needed).then(|| {
        let cause = format!(
            "its disk has no room for a copy of the state: the copy takes {} and the reserve {}, and {} are free",
            byte_size(usage.copy_bytes),
            byte_size(usage.reserve_bytes),
            byte_size(usage.disk.free_bytes)
        );
        let remedy = format!("{REMEDY}; until then, snapshots, transfers and backups may fail");
        Condition::warning(ProblemKind::NoRoomForCopy, cause, remedy)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a directory on a file system of 100,000 bytes.
    fn directory(file_system: u64, data_bytes: u64, free_bytes: u64) -> DirectoryUsage {
        DirectoryUsage {
            path: format!("disk-{file_system}").into(),
            file_system,
            disk: DiskUsage {
                data_bytes,
                free_bytes,
                capacity_bytes: 100_000,
            },
            reserve_bytes: 10_000,
            copy_bytes: 0,
            temporary_bytes: 0,
        }
    }

    fn problems(directories: &[DirectoryUsage]) -> Vec<(ProblemKind, String)> {
        let config = NodeConfig::default().disk_free_bytes_min(1000);
        let found = conditions(Some(directories[0].disk), directories.to_vec(), &config);
        let key = |condition: Condition| (condition.kind, condition.subject);
        found.into_iter().map(key).collect()
    }

    #[test]
    fn disk_low_counts_state_on_its_own_file_system() {
        let log = directory(1, 2000, 5000);
        let low = |name: &str| [(ProblemKind::DiskLow, name.to_owned())];
        assert_eq!(problems(&[log.clone(), directory(2, 3000, 5000)]), []);
        assert_eq!(
            problems(&[log.clone(), directory(1, 3000, 5000)]),
            low("disk-1")
        );
        assert_eq!(problems(&[log, directory(2, 3000, 3000)]), low("disk-2"));
    }

    #[test]
    fn no_room_for_copy_counts_reserve_and_ignores_copy_in_progress() {
        let lacks_room = |free_bytes, temporary_bytes| {
            let usage = DirectoryUsage {
                copy_bytes: 40_000,
                temporary_bytes,
                ..directory(1, 40_000, free_bytes)
            };
            problems(&[usage]).contains(&(ProblemKind::NoRoomForCopy, "disk-1".to_owned()))
        };
        assert!(lacks_room(49_999, 0) && !lacks_room(50_000, 0));
        assert!(!lacks_room(10_000, 40_000));
    }
}

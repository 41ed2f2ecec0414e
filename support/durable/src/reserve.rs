//! [`Claim`]: keeps the copies of a state from using up the disk space that the live state and the
//! log need.
//!
//! Each file system has a [reserve](Space::reserve_bytes). Work that writes a copy claims its size
//! first, and is refused unless the copy fits beside the reserve and the other claims of this
//! process. The work then reports each write, and is abandoned if other data has taken its space.
//! A file system of unknown size has no reserve.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::space::Space;

/// Time for which a refusal is remembered. It exceeds the backoff of all work that is retried.
const REFUSAL_EXPIRY: Duration = Duration::from_secs(300);

/// The accounts of all file systems, by device number. The nodes and groups of a process share
/// their disks, so they share the accounts.
static ACCOUNTS: Mutex<BTreeMap<u64, Account>> = Mutex::new(BTreeMap::new());

/// The claims on a file system.
#[derive(Default)]
struct Account {
    /// Number of bytes that are claimed, and not written yet.
    claimed_bytes: u64,
    /// The size of the largest copy that was refused recently, and the time of that refusal.
    refusal: Option<(u64, Instant)>,
}

impl Account {
    fn refused_bytes(&self) -> u64 {
        self.refusal
            .filter(|(_, at)| at.elapsed() < REFUSAL_EXPIRY)
            .map_or(0, |(bytes, _)| bytes)
    }
}

fn accounts() -> MutexGuard<'static, BTreeMap<u64, Account>> {
    ACCOUNTS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The use of a copy, which determines the space that the copy must leave free.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    /// A copy that only adds data, such as an export. It leaves the whole reserve.
    Copy,
    /// A snapshot of a log. It frees the older snapshot and the log, which would otherwise grow
    /// until no snapshot fits. So it leaves only an eighth of the reserve, or its own size if that
    /// is less.
    Snapshot,
}

/// The disk space for a copy that is being written. Dropping the claim releases the unwritten part.
#[derive(Debug)]
pub struct Claim {
    directory: PathBuf,
    purpose: Purpose,
    /// The account that includes `unwritten_bytes`, if the file system is known.
    file_system: Option<u64>,
    unwritten_bytes: u64,
    written_bytes: u64,
}

impl Claim {
    /// Claims `bytes` on the file system of `directory`. A copy of unknown size claims 0 bytes.
    ///
    /// # Errors
    /// Fails if the copy does not fit.
    pub fn new(directory: &Path, bytes: u64, purpose: Purpose) -> io::Result<Self> {
        let mut claim = Self::ungranted(directory, bytes, purpose);
        if let Some(space) = Space::of(directory) {
            claim.grant(space)?;
        }
        Ok(claim)
    }

    /// Claims `bytes` for a copy that may take much less, or all that is left beside the reserve.
    pub fn up_to(directory: &Path, bytes: u64) -> Self {
        let mut claim = Self::ungranted(directory, 0, Purpose::Copy);
        if let Some(space) = Space::of(directory) {
            let mut accounts = accounts();
            let account = accounts.entry(space.file_system).or_default();
            let taken_bytes = account.claimed_bytes + space.reserve_bytes();
            claim.unwritten_bytes = bytes.min(space.free_bytes.saturating_sub(taken_bytes));
            account.claimed_bytes += claim.unwritten_bytes;
            claim.file_system = Some(space.file_system);
        }
        claim
    }

    fn ungranted(directory: &Path, bytes: u64, purpose: Purpose) -> Self {
        Self {
            directory: directory.to_owned(),
            purpose,
            file_system: None,
            unwritten_bytes: bytes,
            written_bytes: 0,
        }
    }

    /// Adds the claim to the account of `space`, if it fits beside the other claims.
    fn grant(&mut self, space: Space) -> io::Result<()> {
        let mut accounts = accounts();
        let account = accounts.entry(space.file_system).or_default();
        let unclaimed = Space {
            free_bytes: space.free_bytes.saturating_sub(account.claimed_bytes),
            ..space
        };
        self.check(self.unwritten_bytes, unclaimed, account)?;
        account.claimed_bytes += self.unwritten_bytes;
        self.file_system = Some(space.file_system);
        Ok(())
    }

    /// Reports that `bytes` are about to be written. They may exceed the claim.
    ///
    /// # Errors
    /// Fails if the bytes do not fit. The caller then removes the copy.
    pub fn spend(&mut self, bytes: u64) -> io::Result<()> {
        let Some(file_system) = self.file_system else {
            return Ok(());
        };
        let space = Space::of(&self.directory);
        let mut accounts = accounts();
        let account = accounts.entry(file_system).or_default();
        if let Some(space) = space {
            self.check(bytes, space, account)?;
        }
        let claimed = bytes.min(self.unwritten_bytes);
        account.claimed_bytes -= claimed;
        self.unwritten_bytes -= claimed;
        self.written_bytes += bytes;
        Ok(())
    }

    /// Checks that `bytes` further bytes fit into `space`. Records a refusal in `account`.
    fn check(&self, bytes: u64, space: Space, account: &mut Account) -> io::Result<()> {
        let copy_bytes = self
            .written_bytes
            .saturating_add(self.unwritten_bytes.max(bytes));
        let left_bytes = match self.purpose {
            Purpose::Copy => space.reserve_bytes(),
            Purpose::Snapshot => copy_bytes.min(space.reserve_bytes() / 8),
        };
        if bytes.saturating_add(left_bytes) <= space.free_bytes {
            return Ok(());
        }
        if copy_bytes >= account.refused_bytes() {
            account.refusal = Some((copy_bytes, Instant::now()));
        }
        let size = match bytes.div_ceil(1 << 10) {
            0 => String::new(),
            kibibytes => format!("the copy needs {kibibytes} KiB, "),
        };
        // The error does not have the kind `StorageFull`, because the disk still has free space.
        Err(io::Error::other(format!(
            "no room for a copy of the state: {size}the disk has {} KiB available, and {} KiB must stay free; free space or enlarge the disk",
            space.free_bytes >> 10,
            left_bytes >> 10
        )))
    }

    /// Returns the size in bytes of the largest copy that did not fit on the file system of `space`
    /// in the last 5 minutes, or 0.
    pub fn refused_bytes(space: &Space) -> u64 {
        accounts()
            .get(&space.file_system)
            .map_or(0, Account::refused_bytes)
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if let Some(file_system) = self.file_system {
            accounts().entry(file_system).or_default().claimed_bytes -= self.unwritten_bytes;
        }
    }
}

/// Checks that a complete copy in `directory` may keep its space.
///
/// # Errors
/// Fails if less than the reserve is free. The caller then removes the copy.
pub fn check_reserve(directory: &Path) -> io::Result<()> {
    let Some(space) = Space::of(directory) else {
        return Ok(());
    };
    let claim = Claim::ungranted(directory, 0, Purpose::Copy);
    claim.check(0, space, accounts().entry(space.file_system).or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a file system with a reserve of 800 bytes. Each test has its own `file_system`.
    const fn space(file_system: u64, free_bytes: u64) -> Space {
        Space {
            file_system: u64::MAX - file_system,
            free_bytes,
            capacity_bytes: 8000,
        }
    }

    fn claim(space: Space, bytes: u64, purpose: Purpose) -> io::Result<Claim> {
        let mut claim = Claim::ungranted(Path::new("data"), bytes, purpose);
        claim.grant(space).map(|()| claim)
    }

    #[test]
    fn concurrent_copies_share_the_space_beside_the_reserve() {
        let space = space(0, 1800);
        let first = claim(space, 600, Purpose::Copy).unwrap();
        assert_eq!(Claim::refused_bytes(&space), 0);
        claim(space, 401, Purpose::Copy).unwrap_err();
        claim(space, 400, Purpose::Copy).unwrap();
        drop(first);
        claim(space, 1000, Purpose::Copy).unwrap();
        assert_eq!(Claim::refused_bytes(&space), 401);
        claim(space, u64::MAX, Purpose::Copy).unwrap_err();
    }

    #[test]
    fn snapshot_leaves_an_eighth_of_the_reserve_or_its_own_size() {
        let fits =
            |free_bytes, bytes| claim(space(1, free_bytes), bytes, Purpose::Snapshot).is_ok();
        assert!(fits(700, 600) && !fits(700, 601));
        assert!(fits(20, 10) && !fits(20, 11));
    }
}

//! The warnings of a restore: what the new cluster lacks, and what will fail in it.

use bcrypt::HashParts;
use quorate::internal::byte_size;

use crate::config::ServerConfig;
use crate::state::quotas::low_water_bytes;
use crate::state::{Alarm, State};

const COMPACT: &str = "delete keys and run `etcdctl compact`";

impl State {
    /// Returns warnings about what fails if a member with `config` starts on this state: writes
    /// beyond the quota or the memory, logins, and new accounts.
    pub fn startup_warnings(&self, config: &ServerConfig) -> Vec<String> {
        let safe_bytes = ServerConfig::default_quota_bytes();
        let quota_bytes = config.quota_bytes.unwrap_or(safe_bytes);
        let mut warnings = Vec::new();
        warnings.extend(size_warning(self.size_bytes(), quota_bytes, safe_bytes));
        for user in self.accounts.users() {
            if let Some((hash, _)) = self.accounts.password(&user)
                && hash.0.parse::<HashParts>().is_err()
            {
                warnings.push(format!(
                    "the user {user:?} cannot log in, because the stored password is not a bcrypt hash; set a \
                     new password in the old cluster, and save another snapshot"
                ));
            }
        }
        if self.accounts.is_full() {
            let warning = "the users and roles exceed their size limit, so none can be added; delete users or roles";
            warnings.push(warning.to_owned());
        }
        warnings
    }

    /// Returns warnings about what [`into_restored`](Self::into_restored) leaves out.
    pub fn restore_warnings(&self) -> Vec<String> {
        let alarms = self.active_alarms();
        alarms.iter().copied().map(dropped_alarm).collect()
    }
}

/// Returns the warning about an alarm of the old cluster.
pub(super) fn dropped_alarm(alarm: Alarm) -> String {
    let advice = if alarm.kind == Alarm::CORRUPT {
        "; the data may be damaged, so check the keys, or restore from an intact member"
    } else {
        ""
    };
    format!(
        "the alarm {} of member {:x} is not carried over{advice}",
        alarm.name(),
        alarm.member
    )
}

/// Returns the warning about a state of `size_bytes`, if any. `safe_bytes` is the largest state
/// that the memory allows.
fn size_warning(size_bytes: u64, quota_bytes: u64, safe_bytes: u64) -> Option<String> {
    let size = byte_size(size_bytes);
    let quota = byte_size(quota_bytes);
    let raise = "start all members with a larger --quota-backend-bytes and enough memory";
    if size_bytes > quota_bytes {
        Some(format!(
            "the state of {size} exceeds the quota of {quota}, so puts and lease grants will be refused; {raise}, or {COMPACT}"
        ))
    } else if size_bytes > safe_bytes {
        Some(format!(
            "the state of {size} is held in memory, and the memory limit here is safe only for {}; give the members more memory, or {COMPACT}",
            byte_size(safe_bytes)
        ))
    } else if size_bytes > low_water_bytes(quota_bytes) {
        Some(format!(
            "the state of {size} nearly fills the quota of {quota}; {raise}, or {COMPACT}"
        ))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_warning_names_the_limit_that_is_reached() {
        assert_eq!(size_warning(90, 100, 100), None);
        for (size_bytes, quota_bytes, words) in [
            (91, 100, "nearly fills the quota"),
            (101, 100, "exceeds the quota"),
            (101, u64::MAX, "memory limit"),
        ] {
            let warning = size_warning(size_bytes, quota_bytes, 100).unwrap();
            assert!(warning.contains(words), "{warning}");
        }
    }
}

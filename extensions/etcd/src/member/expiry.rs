//! [`Expiry`]: what this member has observed of the leases' renewals and the tokens' use.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Mutex;
use std::time::Duration;

use quorate_coordination::{Command, LeaseId, LeaseTimer, Store};
use quorate_lock::lock;
use tokio::time::Instant;

use crate::member::MemberHandle;
use crate::state::TokenExtension;
use crate::state::tokens::TokenId;

/// Upper bound of [`MemberHandle::token_step`].
const TOKEN_STEP_MAX: Duration = Duration::from_secs(30);
/// Maximum number of tokens that wait for their extension. The next use of a further token tries
/// again.
const USED_TOKENS_MAX: usize = 10_000;

/// The local state by which leases end and tokens are extended.
pub(super) struct Expiry {
    /// The instant from which the times of `leases` count.
    start: Instant,
    leases: Mutex<LeaseTimer>,
    /// The tokens that need an extension, with their expiry times.
    used_tokens: Mutex<BTreeMap<TokenId, u64>>,
}

impl Default for Expiry {
    fn default() -> Self {
        Self {
            start: Instant::now(),
            leases: Mutex::default(),
            used_tokens: Mutex::default(),
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl MemberHandle {
    /// Returns the command that ends the expired leases of `store`, which must be this member's
    /// latest state.
    pub(crate) fn poll_lease_timer(&self, store: &Store, leads: bool) -> Option<Command> {
        let expiry = &self.shared.expiry;
        lock(&expiry.leases).poll(store, expiry.start.elapsed(), leads)
    }

    /// Returns the remaining TTL of `lease` by this member's clock, rounded up to seconds.
    pub(crate) fn lease_seconds_left(&self, store: &Store, lease: LeaseId) -> Option<u64> {
        let expiry = &self.shared.expiry;
        lock(&expiry.leases)
            .remaining(store, lease, expiry.start.elapsed())
            .map(|left| millis(left).div_ceil(1000))
    }

    /// Returns the interval at which an idle cluster advances log time, and at which a token in use
    /// is extended.
    pub(crate) fn token_step(&self) -> Duration {
        TOKEN_STEP_MAX.min(self.token_lifetime() / 10)
    }

    /// Returns the time from a login or an extension to the token's expiry, in milliseconds. Beyond
    /// the lifetime, it has one step by which log time may lag, and one step in which uses need no
    /// extension.
    pub(crate) fn token_validity_ms(&self) -> u64 {
        millis(self.token_lifetime() + 2 * self.token_step())
    }

    /// Records the use of a valid token that expires at `ends_ms`.
    pub(crate) fn record_token_use(&self, token: TokenId, ends_ms: u64) {
        let needed_ms = self
            .feeds()
            .log_time()
            .0
            .saturating_add(millis(self.token_lifetime() + self.token_step()));
        if ends_ms < needed_ms {
            let mut used = lock(&self.shared.expiry.used_tokens);
            if used.len() < USED_TOKENS_MAX {
                used.insert(token, ends_ms);
            }
        }
    }

    /// Returns the extension of the tokens that were used since the last call, if any token needs
    /// an extension.
    pub(crate) fn take_token_extension(&self) -> Option<TokenExtension> {
        let tokens: Vec<_> = mem::take(&mut *lock(&self.shared.expiry.used_tokens))
            .into_iter()
            .collect();
        if tokens.is_empty() {
            return None;
        }
        Some(TokenExtension {
            tokens,
            lifetime_ms: self.token_validity_ms(),
        })
    }
}

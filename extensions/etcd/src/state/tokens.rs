//! [`ExtendedTokens`]: the later expiry times of tokens that are in use.

use imbl::{OrdMap, OrdSet};
use quorate::machine::LogTime;
use serde::{Deserialize, Serialize};

/// Maximum number of extended tokens. Beyond this number, the extension that ends first is dropped.
const TOKENS_MAX: usize = 100_000;
/// Time after a token's expiry for which an extension is still accepted, because the token may have
/// been used just before its expiry.
const EXTENSION_DELAY_MAX_MS: u64 = 1000;

/// The first half of a token's signature.
pub(crate) type TokenId = [u8; 16];

/// A request to extend the tokens that a member has seen in use.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TokenExtension {
    /// The tokens, each with its expiry time as the member knew it, in milliseconds of log time.
    pub(crate) tokens: Vec<(TokenId, u64)>,
    /// The time from the application of the command to the new expiry, in milliseconds.
    pub(crate) lifetime_ms: u64,
}

/// The expiry times of extended tokens, in milliseconds of log time. Cloning is cheap.
///
/// A token contains its first expiry time. A member that sees the token in use proposes a later
/// time, which then holds at all members. An extension only replaces the expiry time: the
/// signature, the user and the password are checked as before.
#[derive(Clone, Default, Debug)]
pub(crate) struct ExtendedTokens {
    ends_ms: OrdMap<TokenId, u64>,
    /// The same tokens, in the order of their expiry.
    by_end: OrdSet<(u64, TokenId)>,
    /// The sum of all expiry times.
    digest: u64,
}

impl ExtendedTokens {
    /// Returns the expiry time of `token`, if it was extended.
    pub(crate) fn ends_ms(&self, token: &TokenId) -> Option<u64> {
        self.ends_ms.get(token).copied()
    }

    pub(super) const fn digest(&self) -> u64 {
        self.digest
    }

    pub(crate) fn to_list(&self) -> Vec<(TokenId, u64)> {
        self.ends_ms
            .iter()
            .map(|(token, ends_ms)| (*token, *ends_ms))
            .collect()
    }

    pub(super) fn from_list(list: &[(TokenId, u64)]) -> Self {
        let mut tokens = Self::default();
        for (token, ends_ms) in list {
            tokens.raise(*token, *ends_ms);
        }
        tokens
    }

    /// Applies `extension` at `now`, and drops expired extensions.
    pub(super) fn extend(&mut self, extension: &TokenExtension, now: LogTime) {
        for (token, known_end_ms) in &extension.tokens {
            // A member that was cut off has an old log time, and must not revive a token.
            if known_end_ms.saturating_add(EXTENSION_DELAY_MAX_MS) >= now.0 {
                self.raise(*token, now.0.saturating_add(extension.lifetime_ms));
            }
        }
        while let Some(&(ends_ms, token)) = self.by_end.get_min()
            && (ends_ms < now.0 || self.by_end.len() > TOKENS_MAX)
        {
            self.remove(token);
        }
    }

    /// Sets the expiry time of `token` to `ends_ms`, unless it is later already.
    fn raise(&mut self, token: TokenId, ends_ms: u64) {
        let ends_ms = match self.remove(token) {
            Some(before) => before.max(ends_ms),
            None => ends_ms,
        };
        self.ends_ms.insert(token, ends_ms);
        self.by_end.insert((ends_ms, token));
        self.digest = self.digest.wrapping_add(ends_ms);
    }

    fn remove(&mut self, token: TokenId) -> Option<u64> {
        let ends_ms = self.ends_ms.remove(&token)?;
        self.by_end.remove(&(ends_ms, token));
        self.digest = self.digest.wrapping_sub(ends_ms);
        Some(ends_ms)
    }
}

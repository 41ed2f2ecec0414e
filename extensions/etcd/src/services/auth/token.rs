//! [`Token`]: the credential that a client sends after its login. Tokens are signed, so every
//! member can verify them.

use std::fmt::Write;

use bytes::{Bytes, BytesMut};
use hmac::{Hmac, KeyInit, Mac};
use quorate::machine::{LogTime, Payload};
use serde::{Deserialize, Serialize};
use sha2::Sha256;

use crate::accounts::{Accounts, Caller};
use crate::state::tokens::TokenId;

/// Length of a token's HMAC-SHA256 signature.
const SIGNATURE_BYTES: usize = 32;

/// A parsed token: its claims, its signature, and the encoded claims that the signature covers.
#[derive(Debug)]
pub(crate) struct Token {
    claims: Claims,
    signature: Bytes,
    signed: Bytes,
}

/// The signed content of a token.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Claims {
    pub(crate) user: String,
    /// The revision of the accounts at which the user's password was set.
    pub(crate) since: u64,
    /// The revision of the accounts when the token was issued. A member with an older revision
    /// catches up before it verifies the token.
    pub(crate) revision: u64,
    /// The log time after which the token has expired, unless it was extended.
    pub(crate) ends_ms: u64,
}

impl Claims {
    /// Returns the signed token in hexadecimal, or `None` while authentication is disabled.
    pub(crate) fn sign(&self, cluster: &str, accounts: &Accounts) -> Option<String> {
        let mut claims = BytesMut::new();
        self.encode(&mut claims).ok()?;
        let signature = signature(cluster, accounts.key()?, &claims)
            .finalize()
            .into_bytes();
        let mut text = String::with_capacity(2 * (SIGNATURE_BYTES + claims.len()));
        for byte in signature.iter().chain(&claims) {
            let _ = write!(text, "{byte:02x}");
        }
        Some(text)
    }
}

impl Token {
    /// Parses a token without verifying its signature.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let digit = |digit: u8| char::from(digit).to_digit(16);
        let byte =
            |pair: &[u8]| u8::try_from(digit(*pair.first()?)? << 4 | digit(*pair.get(1)?)?).ok();
        let mut signed = text
            .chunks(2)
            .map(byte)
            .collect::<Option<Vec<u8>>>()
            .map(Bytes::from)?;
        if signed.len() < SIGNATURE_BYTES {
            return None;
        }
        let signature = signed.split_to(SIGNATURE_BYTES);
        Some(Self {
            claims: Claims::decode(signed.clone()).ok()?,
            signature,
            signed,
        })
    }

    pub(crate) const fn revision(&self) -> u64 {
        self.claims.revision
    }

    /// Returns the ID under which the token is extended.
    pub(crate) fn id(&self) -> TokenId {
        self.signature.first_chunk().copied().unwrap_or_default()
    }

    /// Raises the expiry time to that of an extension, and returns the resulting expiry time.
    pub(crate) fn extend(&mut self, ends_ms: Option<u64>) -> u64 {
        self.claims.ends_ms = self.claims.ends_ms.max(ends_ms.unwrap_or_default());
        self.claims.ends_ms
    }

    /// Verifies the signature and the expiry, and returns the caller. Each request later checks
    /// that the user and its password are unchanged.
    pub(crate) fn caller(self, cluster: &str, accounts: &Accounts, now: LogTime) -> Caller {
        let Some(key) = accounts.key() else {
            return Caller::Nobody;
        };
        let is_authentic = signature(cluster, key, &self.signed)
            .verify_slice(&self.signature)
            .is_ok();
        if !is_authentic || now.0 > self.claims.ends_ms {
            return Caller::Stranger;
        }
        Caller::Password {
            user: self.claims.user,
            since: self.claims.since,
        }
    }
}

/// Computes the HMAC of `claims`. It covers the cluster name, so a cluster with another name
/// rejects the token even if it has the same key.
fn signature(cluster: &str, key: &[u8; 32], claims: &[u8]) -> Hmac<Sha256> {
    let mut signature = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    signature.update(&(cluster.len() as u64).to_le_bytes());
    signature.update(cluster.as_bytes());
    signature.update(claims);
    signature
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::accounts::{AccountChange, Hidden};

    fn accounts(key: u8) -> Accounts {
        let mut accounts = Accounts::default();
        let root = || "root".to_owned();
        for change in [
            AccountChange::AddUser {
                name: root(),
                password: None,
            },
            AccountChange::GrantRole {
                user: root(),
                role: root(),
            },
            AccountChange::Enable {
                key: Hidden([key; 32]),
            },
        ] {
            accounts.change(change).unwrap();
        }
        accounts
    }

    #[test]
    fn token_forged_or_expired_is_rejected() {
        let claims = Claims {
            user: "a".to_owned(),
            since: 7,
            revision: 9,
            ends_ms: 100,
        };
        let token = claims.sign("c", &accounts(1)).unwrap();
        let caller = |token: &str, cluster, accounts, now| {
            Token::parse(token.as_bytes())
                .map(|token| token.caller(cluster, &accounts, LogTime(now)))
        };
        let known = Some(Caller::Password {
            user: "a".to_owned(),
            since: 7,
        });
        assert_eq!(caller(&token, "c", accounts(1), 100), known);
        assert_eq!(
            caller(&token, "c", accounts(1), 101),
            Some(Caller::Stranger),
            "expired"
        );
        assert_eq!(
            caller(&token, "d", accounts(1), 0),
            Some(Caller::Stranger),
            "another cluster"
        );
        assert_eq!(
            caller(&token, "c", accounts(2), 0),
            Some(Caller::Stranger),
            "another key"
        );
        assert_eq!(
            caller(&token, "c", Accounts::default(), 0),
            Some(Caller::Nobody),
            "auth is disabled"
        );
        for at in 0..token.len() {
            let mut forged = token.clone().into_bytes();
            forged[at] = if forged[at] == b'1' { b'2' } else { b'1' };
            let caller = caller(&String::from_utf8(forged).unwrap(), "c", accounts(1), 0);
            assert!(
                matches!(caller, None | Some(Caller::Stranger)),
                "{at}: {caller:?}"
            );
        }
    }

    #[test]
    fn parse_malformed_token_fails() {
        for text in [
            "",
            "1",
            "zz",
            "+1",
            "ä",
            &"0".repeat(63),
            &"0".repeat(64),
            &"f".repeat(90),
        ] {
            assert!(Token::parse(text.as_bytes()).is_none(), "{text}");
        }
    }
}

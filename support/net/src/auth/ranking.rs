//! [`Ranking`]: keeps a reload from giving the same secret to two permissions.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

use quorate_consensus_api::health::{Condition, Findings, ProblemKind};
use quorate_lock::lock;
use quorate_text::printable_path;
use sha2::{Digest, Sha256};

use crate::Secret;
use crate::auth::secret_file::SecretFile;

/// Secrets and passwords, each with its permission `P`.
///
/// Two credentials with different permissions can never come to accept the same secret. The
/// exception is a pair that does so already when it is added, because both may use the same file,
/// and must follow its rotation.
#[derive(Clone, Debug)]
pub struct Ranking<P>(Vec<(P, Fingerprints)>);

/// The digests of the secrets that a credential accepts. Clones share them.
#[derive(Clone)]
pub struct Fingerprints(Arc<Shared>);

struct Shared {
    file: Option<PathBuf>,
    accepted: Mutex<Vec<Fingerprint>>,
    /// The credentials with which this credential must share no secret.
    others: Mutex<Vec<Weak<Self>>>,
}

type Fingerprint = [u8; 32];

impl<P> Default for Ranking<P> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<P: Copy + Ord> Ranking<P> {
    /// Adds a credential.
    pub fn add(&mut self, permission: P, credential: Fingerprints) {
        for (granted, other) in &self.0 {
            if *granted != permission && !credential.overlaps(other) {
                credential.exclude(other);
                other.exclude(&credential);
            }
        }
        self.0.push((permission, credential));
    }

    /// Returns the lowest two permissions that accept the same secret, if any do.
    pub fn shared(&self) -> Option<[P; 2]> {
        let pairs = self.0.iter().flat_map(|(lower, one)| {
            let above = self.0.iter().filter(move |(higher, _)| lower < higher);
            let sharing = above.filter(|(_, other)| one.overlaps(other));
            sharing.map(move |(higher, _)| [*lower, *higher])
        });
        pairs.min()
    }

    /// Adds a [shared](Self::shared) secret to a health check, unless another ranking has added it.
    pub fn check_health(&self, findings: &mut Findings)
    where
        P: fmt::Display,
    {
        let Some([lower, higher]) = self.shared() else {
            return;
        };
        let cause =
            format!("a secret that should only let clients {lower} also lets them {higher}");
        let remedy = "give each permission its own secret, or remove the lower permission's secret";
        let problem = Condition::warning(ProblemKind::Insecure, cause, remedy).subject("secrets");
        if !findings.conditions.contains(&problem) {
            findings.conditions.push(problem);
        }
    }
}

impl Fingerprints {
    /// Returns the fingerprints of `secret`, which follow its reloads.
    pub fn of(secret: &Secret) -> Self {
        secret.fingerprints().clone()
    }

    pub(crate) fn new<'a>(file: Option<&Path>, secrets: impl Iterator<Item = &'a [u8]>) -> Self {
        Self(Arc::new(Shared {
            file: file.map(Path::to_owned),
            accepted: Mutex::new(digests(secrets)),
            others: Mutex::default(),
        }))
    }

    /// Records the secrets of a reload, or returns the reason to refuse it.
    pub(crate) fn replace<'a>(
        &self,
        secrets: impl Iterator<Item = &'a [u8]>,
    ) -> Result<(), String> {
        let next = digests(secrets);
        let previous = self.accepted();
        let added: Vec<_> = next.iter().filter(|it| !previous.contains(it)).collect();
        let others = lock(&self.0.others).clone();
        for other in others.iter().filter_map(Weak::upgrade).map(Self) {
            // Its file counts too, so that the result does not depend on the order of the reloads.
            let taken = [other.accepted(), other.in_file()].concat();
            if added.iter().any(|it| taken.contains(it)) {
                let file = other.0.file.as_deref();
                let place = file.map_or_default(|it| format!(", in {}", printable_path(it)));
                return Err(format!(
                    "a new secret is also that of another permission{place}; give each permission its own secret"
                ));
            }
        }
        *lock(&self.0.accepted) = next;
        Ok(())
    }

    fn accepted(&self) -> Vec<Fingerprint> {
        lock(&self.0.accepted).clone()
    }

    /// Returns the fingerprints that the next reload would accept. That reload reports an invalid
    /// file.
    fn in_file(&self) -> Vec<Fingerprint> {
        let file = self.0.file.as_deref();
        let file = file.and_then(|path| SecretFile::read(path, "the secret").ok());
        file.map_or_default(|file| digests(file.secrets().all()))
    }

    fn overlaps(&self, other: &Self) -> bool {
        let others = other.accepted();
        self.accepted().iter().any(|it| others.contains(it))
    }

    fn exclude(&self, other: &Self) {
        let other = Arc::downgrade(&other.0);
        let mut others = lock(&self.0.others);
        others.retain(|it| it.strong_count() > 0 && !it.ptr_eq(&other));
        others.push(other);
    }
}

impl fmt::Debug for Fingerprints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Fingerprints(..)")
    }
}

fn digests<'a>(secrets: impl Iterator<Item = &'a [u8]>) -> Vec<Fingerprint> {
    secrets.map(|it| Sha256::digest(it).into()).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tempfile::NamedTempFile;

    use super::*;

    #[test]
    fn same_new_secret_in_two_files_is_refused_unless_they_were_equal() {
        let [a, b, new] = ["a", "b", "c"].map(|letter| letter.repeat(16));
        for (initial, is_shared) in [([&a, &b], false), ([&a, &a], true)] {
            let mut ranking = Ranking::default();
            let credentials = [0, 1].map(|rank| {
                let file = NamedTempFile::new().unwrap();
                fs::write(&file, initial[rank]).unwrap();
                let secret = Secret::from_file(&file).unwrap();
                ranking.add(rank, Fingerprints::of(&secret));
                fs::write(&file, &new).unwrap();
                (secret, file)
            });
            for (secret, _) in credentials.iter().rev() {
                let before = secret.accepted_keys();
                assert_eq!(secret.reload().is_ok(), is_shared);
                assert_eq!(secret.accepted_keys() != before, is_shared);
            }
            assert_eq!(ranking.shared(), is_shared.then_some([0, 1]));
        }
    }
}

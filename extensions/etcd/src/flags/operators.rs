//! The flags of the port for the program `quorate`.

use std::path::PathBuf;

use quorate_program::{Explanation, address};

use super::Flags;

/// The values of `--listen-operator-address`, `--operator-secret-file` and `--refuse-old-clients`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OperatorPortSettings {
    pub address: String,
    pub secret_file: PathBuf,
    pub refuses_old_clients: bool,
}

impl OperatorPortSettings {
    /// Returns `None` without an address. The port bypasses etcd's users and roles, so it needs a
    /// secret.
    pub(super) fn from_flags(flags: &Flags) -> Result<Option<Self>, Explanation> {
        let Some(given) = flags.given("listen-operator-address") else {
            return Ok(None);
        };
        let address = address::listen(given)
            .map_err(|remedy| format!("--listen-operator-address={given}: {remedy}"))?;
        let secret_file = flags.given("operator-secret-file").ok_or_else(|| {
            Explanation::new("--listen-operator-address gives access to all data")
                .with_remedy("give --operator-secret-file, too")
        })?;
        Ok(Some(Self {
            address,
            secret_file: secret_file.into(),
            refuses_old_clients: flags.is_on("refuse-old-clients"),
        }))
    }
}

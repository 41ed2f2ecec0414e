//! Shared secrets and passwords, and the files from which they are read and reloaded.

pub(crate) mod file_mode;
mod grant;
mod password_list;
mod ranking;
mod reload_failures;
pub mod saved;
mod secret;
mod secret_file;
pub mod secret_list;

pub use grant::{Changes, Grant, Guarded, Revocation};
pub use password_list::{PasswordFile, PasswordFormat, PasswordList};
pub use ranking::{Fingerprints, Ranking};
pub use reload_failures::ReloadFailures;
pub use secret::{Key, PROOF_BYTES, Secret, Side};

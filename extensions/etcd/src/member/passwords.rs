//! [`Passwords`]: hashes and verifies passwords on blocking threads, because bcrypt is slow by
//! design.

use tonic::Status;

use crate::accounts::Hidden;
use crate::member::blocking_pool::BlockingPool;

/// Number of bytes of a password that bcrypt uses.
const PASSWORD_BYTES_MAX: usize = 72;

/// Hashes passwords with bcrypt, as etcd does.
pub(crate) struct Passwords {
    cost: u32,
    pool: BlockingPool,
}

impl Passwords {
    pub(crate) fn new(cost: u32) -> Self {
        Self {
            cost,
            pool: BlockingPool::default(),
        }
    }

    /// Hashes a new password. Refuses a password that bcrypt would truncate, with etcd's error.
    pub(crate) async fn hash(&self, password: String) -> Result<Hidden<String>, Status> {
        if password.len() > PASSWORD_BYTES_MAX {
            return Err(Status::unknown(format!(
                "bcrypt: password length exceeds {PASSWORD_BYTES_MAX} bytes"
            )));
        }
        let cost = self.cost;
        let hashed = self.pool.run(move || bcrypt::hash(password, cost)).await?;
        hashed
            .map(Hidden)
            .map_err(|error| Status::internal(format!("the password cannot be hashed: {error}")))
    }

    /// Returns true if the password matches `hash`. Takes equally long without a hash, so that
    /// timing does not reveal which users exist.
    pub(crate) async fn verify(
        &self,
        password: String,
        hash: Option<Hidden<String>>,
    ) -> Result<bool, Status> {
        let cost = self.cost;
        self.pool
            .run(move || {
                let Some(Hidden(hash)) = hash else {
                    let _ = bcrypt::hash(password, cost);
                    return false;
                };
                // Truncate as etcd does: its earlier versions have accepted longer passwords.
                bcrypt::verify(password, &hash).unwrap_or(false)
            })
            .await
    }
}

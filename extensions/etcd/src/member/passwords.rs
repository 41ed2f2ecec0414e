//! [`Passwords`]: hashes and verifies passwords on blocking threads, because bcrypt is slow by
//! design.

use bcrypt::BcryptError;
use tonic::Status;

use crate::accounts::Hidden;
use crate::member::blocking_pool::BlockingPool;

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

    pub(crate) async fn hash(&self, password: String) -> Result<Hidden<String>, Status> {
        let cost = self.cost;
        let hashed = self
            .pool
            .run(move || bcrypt::non_truncating_hash(password, cost))
            .await?;
        hashed.map(Hidden).map_err(|error| match error {
            BcryptError::Truncation(_) => {
                Status::invalid_argument("etcdserver: a password has at most 72 bytes")
            }
            other => Status::internal(format!("the password cannot be hashed: {other}")),
        })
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
                bcrypt::non_truncating_verify(password, &hash).unwrap_or(false)
            })
            .await
    }
}

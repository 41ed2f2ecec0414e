//! [`Permission`]: the access level of a client.

use std::fmt;

/// The access level of a client. Each level includes the levels before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[non_exhaustive]
#[doc(alias = "role")]
pub enum Permission {
    /// Run queries, and read the cluster's status and members.
    Read,
    /// Also apply commands.
    Write,
    /// Also change the membership, transfer leadership, and take snapshots and backups.
    Administer,
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Administer => "administer",
        })
    }
}

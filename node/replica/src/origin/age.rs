//! [`ClusterAge`]: whether a cluster has had members of release 0.1.3.

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::internal::Encoding;
use quorate_consensus_api::{MessageError, Wire};

/// The relation of a cluster to release 0.1.3, whose secrets encrypt nothing.
///
/// Each node stores the age with the origin, so it knows the age as soon as it has opened its log.
/// The initial members derive the age from their hellos, and a node that joins takes it from the
/// hello of a member. Afterwards it changes only from `Mixed` to `Upgraded`. Release 0.1.3 neither
/// stores nor sends an age, which reads as `Mixed`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub enum ClusterAge {
    /// Members and clients may run release 0.1.3.
    #[default]
    Mixed = 0,
    /// All members were upgraded. Clients may run release 0.1.3.
    Upgraded = 1,
    /// No initial member has run release 0.1.3.
    New = 2,
}

impl ClusterAge {
    /// Returns the age whose discriminant is `code`. Any other code means that no age was stored.
    pub(crate) const fn from_code(code: u8) -> Self {
        match code {
            1 => Self::Upgraded,
            2 => Self::New,
            _ => Self::Mixed,
        }
    }
}

/// An age as the last field, which release 0.1.3 ignores. `Mixed` takes no byte.
pub(crate) struct TrailingAge;

impl Encoding<ClusterAge> for TrailingAge {
    fn put(age: &ClusterAge, out: &mut BytesMut) {
        if *age != ClusterAge::Mixed {
            (*age as u8).put(out);
        }
    }

    fn take(from: &mut Bytes) -> Result<ClusterAge, MessageError> {
        Ok(u8::take(from).map_or_default(ClusterAge::from_code))
    }
}

//! [`View`]: the values of some keys at one moment.

use std::collections::BTreeMap;

use consensus_api::Payload;

use crate::error::Error;
use crate::protocol::Version;
use crate::small_bytes::SmallBytes;
use crate::time::HybridTime;

/// What keys held at one moment: the effect of all transactions up to it, and of no later one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct View {
    moment: HybridTime,
    versions: BTreeMap<SmallBytes, Version>,
}

impl View {
    pub(crate) const fn new(moment: HybridTime, versions: BTreeMap<SmallBytes, Version>) -> Self {
        Self { moment, versions }
    }

    /// The moment. [`Table::read_at`](crate::Table::read_at) reads more keys at the same one, on any host. It may be older than
    /// answered commits of other keys: the time of an idle partition stands still.
    pub const fn moment(&self) -> HybridTime {
        self.moment
    }

    /// The value that the key had, if it had one.
    ///
    /// # Errors
    /// [`Error::Encoding`] if it is no `V`; [`Error::Refused`] if the key is none of those that were read.
    pub fn get<V: Payload>(&self, key: impl AsRef<[u8]>) -> Result<Option<V>, Error> {
        let key = key.as_ref();
        let unread = || Error::Refused {
            reason: format!(
                "the key \"{}\" was not read; name it when you ask for the view",
                key.escape_ascii()
            ),
        };
        decode(key, self.versions.get(key).ok_or_else(unread)?.value.clone())
    }

    /// Whether the key had the version of that time.
    pub(crate) fn shows(&self, key: &[u8], time: HybridTime) -> bool {
        self.versions.get(key).is_some_and(|version| version.time == time)
    }
}

pub(crate) fn decode<V: Payload>(key: &[u8], value: Option<SmallBytes>) -> Result<Option<V>, Error> {
    value
        .map(|value| V::decode(value.into_shared()))
        .transpose()
        .map_err(|problem| Error::of_key(key, problem))
}

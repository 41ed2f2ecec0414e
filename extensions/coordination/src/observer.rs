//! [`Observer`]: a stream of the latest value of a key, unaffected by compaction.

use quorate_node::ReadLevel;

use crate::coordination::LOCAL_READ;
use crate::queue::oldest_key_query;
use crate::{Coordination, Error, KeyRange, KeyValue, Subscription};

/// A stream of the values of a key, or of the leaders of an election. See [`Coordination::observe`]
/// and [`Coordination::observe_leader`].
///
/// Short-lived values may be skipped, but the latest value is always delivered. Use
/// [`watch`](Coordination::watch) to see every change.
#[derive(Debug)]
pub struct Observer {
    coordination: Coordination,
    /// The observed keys. The value is that of the key with the lowest create revision.
    range: KeyRange,
    /// True once `next` has returned a value.
    has_started: bool,
    last_value: Option<KeyValue>,
}

impl Observer {
    pub(crate) const fn new(coordination: Coordination, range: KeyRange) -> Self {
        Self {
            coordination,
            range,
            has_started: false,
            last_value: None,
        }
    }

    /// Returns the current value on the first call, and waits for a new value on later calls.
    /// `None` means that there is no value. Cancel safe.
    ///
    /// # Errors
    /// [`Error::Node`] if there is no leader during the first call, or if the node has stopped.
    pub async fn next(&mut self) -> Result<Option<KeyValue>, Error> {
        loop {
            let level = if self.has_started {
                LOCAL_READ
            } else {
                ReadLevel::Linearizable
            };
            let (contents, watches) = self.coordination.applied_contents(level).await?;
            let first = contents
                .range(&oldest_key_query(self.range.clone()))?
                .pairs
                .pop();
            if !self.has_started || self.last_value != first {
                self.has_started = true;
                self.last_value.clone_from(&first);
                return Ok(first);
            }
            let watch = watches.watch(self.range.clone(), Some(contents.revision().next()));
            match Subscription::new(self.coordination.clone(), watch)
                .next()
                .await
            {
                // Compacted events do not matter, because the loop reads the current value.
                Ok(_) | Err(Error::Refused(_)) => {}
                Err(error) => return Err(error),
            }
        }
    }
}

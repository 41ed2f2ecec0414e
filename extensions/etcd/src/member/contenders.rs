//! [`Contenders`]: the pending lock and campaign requests of a member.

use std::collections::HashMap;
use std::sync::Mutex;

use bytes::Bytes;
use quorate_coordination::Revision;

/// The contenders (clients that wait for a lock or an election) on this member, by their key
/// `NAME/LEASE` in the wait queue.
pub(crate) type Contenders = Mutex<HashMap<Bytes, Contender>>;

/// The pending requests for a queue key. There can be several, because a client may retry before
/// its cancelled request has ended.
#[derive(Default)]
pub(crate) struct Contender {
    /// The number of pending requests.
    pub(crate) requests: usize,
    /// The revision at which a pending request created the key.
    pub(crate) created: Revision,
    /// The creation revision of the key that last reached the front of the queue.
    pub(crate) served: Revision,
}

//! [`TypeCheck`]: the types of this host, and the hosts to which it may route requests.
//!
//! A replica checks its program against the schema in its own log. But a host also routes requests
//! while it has no replica, or before its replicas have read their logs. It is then a client of the
//! other hosts, and makes the same check as a remote client.

use std::collections::BTreeMap;
use std::sync::Mutex;

use quorate_client::ClientSchema;
use quorate_consensus_api::NodeId;
use quorate_lock::lock;

use crate::rpc::message::Incarnation;

/// The types of this host, and the hosts whose types match them.
pub(crate) struct TypeCheck {
    pub(crate) own: ClientSchema,
    /// The checksum of the encoding of `own`.
    pub(crate) digest: u32,
    /// The last incarnation of each host that has passed. A host may restart with another program.
    passed: Mutex<BTreeMap<NodeId, Incarnation>>,
}

impl TypeCheck {
    pub(crate) fn new(own: ClientSchema) -> Self {
        Self {
            digest: crc32c::crc32c(&own.encode()),
            own,
            passed: Mutex::default(),
        }
    }

    /// Returns true if this incarnation of `host` has passed the check.
    pub(crate) fn has_passed(&self, host: NodeId, incarnation: Incarnation) -> bool {
        lock(&self.passed).get(&host) == Some(&incarnation)
    }

    /// Records that this incarnation of `host` has passed the check.
    pub(crate) fn record_passed(&self, host: NodeId, incarnation: Incarnation) {
        lock(&self.passed).insert(host, incarnation);
    }
}

//! [`TypeCheck`]: compares the types of this host with those of each host to which it routes
//! requests.
//!
//! A replica checks its program against the schema in its own log. But a host also routes requests
//! while it has no replica, or before its replicas have read their logs. It is then a client of the
//! other hosts, and makes the same check as a remote client.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Mutex;

use bytes::Bytes;
use quorate_client::ClientSchema;
use quorate_consensus_api::{GroupId, NodeId, Time};
use quorate_lock::lock;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::retry::{FailedAttempt, reason_of};
use crate::router::Router;
use crate::rpc::message::Incarnation;
use crate::rpc::procedure::Procedure;
use crate::timer::cancel_on;

/// The types of this host, and the hosts whose types match them.
pub(crate) struct TypeCheck {
    own: ClientSchema,
    /// The checksum of the encoding of `own`.
    digest: u32,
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
}

impl Router {
    /// Checks that `host` and this host read each other's requests and responses as they were
    /// written. A difference is [`Error::Unavailable`], because `host` may be the host that has
    /// changed, and another replica of `group` may then serve the request.
    pub(crate) async fn check_types(
        &self,
        host: NodeId,
        incarnation: Incarnation,
        group: GroupId,
        deadline: Time,
    ) -> Result<(), FailedAttempt> {
        let call = self.attempt_call(host, ReadSchema(self.types.digest), deadline);
        let Some(response) = cancel_on(self.wait_until_unreachable(host, group), call).await else {
            let error = Error::unavailable(format!("host {host} no longer responds"));
            return Err(FailedAttempt::without_response(error));
        };
        let schema = match response {
            Ok(schema) => schema,
            // A host of release 0.1.3 does not know the procedure.
            Err(failed) if matches!(failed.error, Error::Refused { .. }) => None,
            Err(failed) => return Err(failed),
        };
        if let Some(schema) = schema
            && let Err(error) = self.types.own.check(&schema)
        {
            let reason = format!(
                "host {} runs a program with other types than host {host}, and is refused as its client: {}",
                self.context.id,
                reason_of(Error::from(error))
            );
            return Err(Error::unavailable(reason).into());
        }
        lock(&self.types.passed).insert(host, incarnation);
        Ok(())
    }
}

/// The request for a host's encoded [`ClientSchema`], unless that has this checksum.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReadSchema(u32);

impl Procedure for ReadSchema {
    const ID: u16 = 65;

    type Output = Option<Bytes>;

    fn serve(self, router: &Router) -> impl Future<Output = Result<Self::Output, Error>> + Send {
        let types = &router.types;
        ready(Ok((types.digest != self.0).then(|| types.own.encode())))
    }
}

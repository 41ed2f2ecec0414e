//! [`ReadSchema`]: fetches the types of another host for the
//! [`TypeCheck`](crate::type_check::TypeCheck).

use std::future::ready;

use bytes::Bytes;
use quorate_consensus_api::{GroupId, NodeId, Time};
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::retry::{FailedAttempt, reason_of};
use crate::router::Router;
use crate::rpc::message::Incarnation;
use crate::rpc::procedure::Procedure;
use crate::timer::cancel_on;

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
        self.types.record_passed(host, incarnation);
        Ok(())
    }
}

/// The request for a host's encoded [`ClientSchema`](quorate_client::ClientSchema), unless that has this checksum.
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

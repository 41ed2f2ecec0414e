//! [`ClusterBinding`]: keeps the connections of a client to the members of a single cluster.
//!
//! The handshake compares only the cluster's name, which a restored cluster, or a later cluster at
//! the same address, may have too.

use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{ClusterId, Error};
use quorate_net::{ByteStream, Socket, printable};

use crate::protocol::admin_call::AdminCall;
use crate::protocol::message::Reply;
use crate::protocol::status;
use crate::protocol::stream::{read_frame, write_flushed};
use crate::protocol::wire::{self, Call, RESPONSE_BYTES_MAX};

/// The ID of the first cluster that a client has reached.
#[derive(Debug, Default)]
pub(crate) struct ClusterBinding(OnceLock<ClusterId>);

impl ClusterBinding {
    /// Binds the client to `cluster`, unless the client is bound already.
    pub(crate) fn bind(&self, cluster: ClusterId) -> ClusterId {
        *self.0.get_or_init(|| cluster)
    }

    pub(crate) fn is_bound(&self) -> bool {
        self.0.get().is_some()
    }

    /// Checks that a new connection leads to a running member of the cluster. The cluster of a
    /// connection never changes, because a listener closes its connections to a replaced node.
    pub(crate) async fn check(
        &self,
        socket: &mut Socket<ByteStream>,
        address: &str,
    ) -> Result<(), Error> {
        let failed = |problem: &str| Error::handshake_failed(address, &printable(problem));
        let Some(response) = request_status(socket).await else {
            return Err(Error::unreachable(address, "it did not send its status"));
        };
        let invalid = |_| failed("its status is invalid");
        let status = status::decode(response.clone()).map_err(invalid)?;
        let cluster = status::decode_cluster_id(response).map_err(invalid)?;
        if let Some(cause) = status.stopped {
            return Err(Error::Stopped { cause });
        }
        let Some(cluster) = cluster else {
            let reason = status
                .why_no_leader()
                .unwrap_or_else(|| "its members have not agreed on the ID".to_owned());
            return Err(failed(&format!("it has no cluster ID yet: {reason}")));
        };
        if let Some(removal) = status.removed {
            return Err(Error::NoLeader {
                waited: Duration::ZERO,
                removed: Some(removal.at),
            });
        }
        let bound = self.bind(cluster);
        if bound != cluster {
            return Err(failed(&format!(
                "it belongs to cluster ID {cluster}, and this client to cluster ID {bound}; check the address, or create a new client after a restore"
            )));
        }
        Ok(())
    }
}

/// Returns the encoded status of the member, on a connection without other requests.
async fn request_status(socket: &mut Socket<ByteStream>) -> Option<Bytes> {
    let call = wire::encode_call(0, &Call::Admin(AdminCall::Status));
    write_flushed(socket, &call).await.ok()?;
    let contents = read_frame(socket, RESPONSE_BYTES_MAX).await.ok()?;
    match wire::decode_reply(contents).ok()?.result {
        (_, Ok(Reply::Query(response))) => Some(response),
        _ => None,
    }
}

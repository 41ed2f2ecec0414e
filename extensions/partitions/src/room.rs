//! [`CheckRoom`]: asks the hosts of a group whether their disks have room for more keys.
//!
//! The keys of a split or an import reach the databases through the log, where no replica can
//! refuse them. So the sender asks first.

use futures::future::join_all;
use quorate_consensus_api::GroupId;
use quorate_node::internal::NodeInternals;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::router::Router;
use crate::rpc::procedure::Procedure;
use crate::timer::sleep;

/// The request to check that data fits beside the reserve of a host's disk.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum CheckRoom {
    /// The data has this size in bytes.
    Bytes(u64),
    /// The data is at most a copy of the host's replica of this group.
    CopyOf(GroupId),
}

impl Procedure for CheckRoom {
    const ID: u16 = 24;

    /// The reason why the data does not fit, or `None` if it fits.
    type Output = Option<String>;

    async fn serve(self, router: &Router) -> Result<Option<String>, Error> {
        let Some(disk) = router.context.disk.clone() else {
            return Ok(None);
        };
        let check = move || {
            let claim = match self {
                Self::Bytes(bytes) => disk.claim(bytes),
                Self::CopyOf(group) => disk.claim_copy_of(&disk.path_of(group)),
            };
            claim.err().map(|refusal| refusal.to_string())
        };
        Ok(router.context.map_replica().run_blocking(check).await?)
    }
}

impl CheckRoom {
    /// Fails with [`Error::Refused`] if a host of `group` has no room. A host that does not
    /// respond delays nothing for long and refuses nothing.
    pub(crate) async fn on_hosts_of(self, router: &Router, group: GroupId) -> Result<(), Error> {
        let context = &*router.context;
        let map = context.latest.get();
        let Some(placement) = map.placement(group).filter(|_| context.disk.is_some()) else {
            return Ok(());
        };
        let deadline = context.after(context.config.probe_timeout);
        let ask = |host| async move {
            let reason = router.call(host, self, deadline).await.ok()??;
            Some(Error::refused(format!("host {host} has {reason}")))
        };
        let hosts = placement
            .replicas()
            .filter(|host| !context.rpc.is_suspected(*host));
        let refusals = join_all(hosts.map(ask)).await;
        refusals.into_iter().flatten().next().map_or(Ok(()), Err)
    }
}

/// Returns an error once the disk of a host of `group` has only its reserve left.
pub(crate) async fn until_exhausted(router: &Router, group: GroupId) -> Error {
    let context = &*router.context;
    loop {
        sleep(&*context.clock, context.config.probe_timeout).await;
        if let Err(error) = CheckRoom::Bytes(0).on_hosts_of(router, group).await {
            return error;
        }
    }
}

//! The methods of [`Node`] that finalize an upgrade.

use std::pin::pin;

use futures::future::select;
use quorate_consensus_api::{Error, StateMachine};
use quorate_replica::ReadLevel;

use crate::handle::Node;
use crate::handle::request::Request;
use crate::handle::shared::NodeShared;
use crate::handle::ticket::ReadFn;

const NOT_AGREED: &str =
    "the members have not agreed on the version in time; finalize again, which is always safe";

impl<S: StateMachine, D> Node<S, D> {
    /// Raises the agreed version of the state machine to `version`, in a cluster with
    /// [`manual_finalize`](crate::NodeConfig#structfield.manual_finalize). **From then on, no
    /// member can roll back to an earlier version.**
    ///
    /// Any member accepts the call, and asks all members for their versions first. The call
    /// succeeds at once if `version` is agreed already, so a retry is safe. It does not wait for a
    /// migration that the new version starts.
    ///
    /// # Errors
    /// [`Error::Refused`] with the members that run an earlier version or do not respond.
    /// [`Error::OutcomeUnknown`] after a timeout. Also the errors of [`read`](Self::read).
    pub async fn finalize_upgrade(&self, version: u32) -> Result<(), Error> {
        let shared = &self.shared;
        // The read also brings this node's membership up to date.
        if shared.read_agreed_version().await? < version {
            let refused = |obstacles| Error::Refused {
                reason: format!("version {version} cannot be finalized: {obstacles}"),
            };
            self.health().await.can_finalize(version).map_err(refused)?;
            shared.send(Request::FinalizeUpgrade(version))?;
        }
        let mut status = shared.status.watch();
        let ended = status.wait_for(|status| status.stopped.is_some() || shared.is_agreed(version));
        drop(select(pin!(ended), pin!(shared.sleep(shared.request_timeout))).await);
        if shared.is_agreed(version) {
            Ok(())
        } else {
            Err(Error::outcome_unknown(NOT_AGREED))
        }
    }

    /// Raises the limit that the builder's `allowed_version` has set.
    pub(crate) fn allow_version(&self, version: u32) {
        // A stopped node agrees on nothing.
        let _ = self.shared.send(Request::AllowVersion(version));
    }
}

impl NodeShared {
    /// Returns the agreed version of the state machine after a linearizable read.
    pub(super) async fn read_agreed_version(&self) -> Result<u32, Error> {
        let barrier = |response| Request::Read {
            level: ReadLevel::Linearizable,
            read: ReadFn::Barrier(response),
            bytes: 0,
            started: None,
        };
        self.call(barrier).await?.receive()?;
        Ok(self.call(Request::Upgrade).await?.agreed.machine)
    }
}

//! Validates the addresses in admin requests with the transport, before they are replicated to all
//! members.

use quorate_consensus_api::{Engine, Error, Membership, Transport, TransportError};
use quorate_replica::AdminRequest;

use crate::driver::Driver;

impl<E: Engine> Driver<E> {
    /// Returns `admin_request` with its addresses validated and normalized by the transport.
    pub(crate) fn check_addresses(
        &self,
        admin_request: AdminRequest,
    ) -> Result<AdminRequest, Error> {
        let checked = check(
            admin_request,
            self.replica.engine().membership(),
            &*self.transport,
        );
        checked.map_err(|error| Error::Refused {
            reason: error.to_string(),
        })
    }
}

/// Validates and normalizes the new addresses in `admin_request`. `current` is the current
/// membership.
fn check(
    admin_request: AdminRequest,
    current: &Membership,
    transport: &dyn Transport,
) -> Result<AdminRequest, TransportError> {
    Ok(match admin_request {
        AdminRequest::AddLearner { node, address } => AdminRequest::AddLearner {
            node,
            address: transport.check_address(&address)?,
        },
        AdminRequest::SetAddress { node, address } => AdminRequest::SetAddress {
            node,
            address: transport.check_address(&address)?,
        },
        AdminRequest::Replace { mut membership } => {
            // Addresses that are already in the log are not checked again.
            let new: Vec<_> = membership
                .members()
                .filter_map(|node| Some((node, membership.address(node)?.to_owned())))
                .filter(|(node, address)| current.address(*node) != Some(address))
                .collect();
            for (node, address) in new {
                let address = transport.check_address(&address)?;
                let updated = membership.with_address(node, &address);
                membership = updated.map_err(|error| TransportError(error.to_string()))?;
            }
            AdminRequest::Replace { membership }
        }
        admin_request => admin_request,
    })
}

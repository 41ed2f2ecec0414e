//! Passes the commands of quorate's own work to the replica.

use quorate_consensus_api::{Engine, Time};

use crate::driver::Driver;
use crate::handle::internal_requests::InternalCommand;
use crate::handle::ticket::ProposalTicket;

impl<E: Engine> Driver<E> {
    /// Queues an internal command. Its ticket holds no bytes of the request budget.
    pub(super) fn propose_internal(&mut self, now: Time, internal: InternalCommand) {
        let InternalCommand {
            op,
            command,
            waiter,
        } = internal;
        let ticket = ProposalTicket {
            waiter,
            permit: self.inputs.issuer.permit(0),
            deadline: now + self.replica.config().request_timeout,
            timeline: None,
        };
        self.metrics.proposed(1, command.len());
        self.replica.propose_internal(now, op, command, ticket);
    }
}

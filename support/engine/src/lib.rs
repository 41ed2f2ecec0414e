//! Building blocks that the leader-based engines share: timers, flow control, reads, membership
//! changes and leadership transfer.

pub(crate) mod catch_up;
pub(crate) mod election_timers;
pub(crate) mod heartbeat_timer;
pub(crate) mod leadership_transfer;
pub(crate) mod membership_change;
pub(crate) mod prng;
pub(crate) mod read_queue;
pub(crate) mod tracked_log;
pub(crate) mod transfer_request;
pub(crate) mod window;

//! The state machine, cluster builders and fault injection that the tests of this suite share.

pub(crate) mod distant;
pub(crate) mod fault_injection;
pub(crate) mod ledger;

//! Items that only `quorate-partitions-testkit` uses. They may change in any release.

pub use crate::conformance::broken::{panic_on_violation, require};
pub use crate::conformance::script::attempt;
pub use crate::encodings::{encode, is_same, is_same_payload};
pub use crate::service::drive::Drive;
pub use crate::service::history::Source;
pub use crate::service::kinds::Kinds;
pub use crate::service::outcome::{conclude, failed_start, simulate_seeds};
pub use crate::service::probe::{Tagged, tag_timer};
pub use crate::service::seen::Exchanges;
pub use crate::shared::Shared;

/// The kinds of faults in the simulation of a service.
pub const FAULTS: &[crate::hosts::Fault] = &crate::hosts::Fault::BASIC;

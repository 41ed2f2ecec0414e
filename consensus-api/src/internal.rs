//! Items that only quorate's own crates use. They may change in any release.

/// Seeded bugs for mutation testing.
pub mod mutation {
    pub use crate::mutation::*;
}

pub use crate::dedup::recent_requests::{RecentRequests, RequestState};
pub use crate::dedup::table::DedupTable;
pub use crate::encoding::payload_schema::{PayloadSchema, Reads};
pub use crate::encoding::serde_snapshot::{OldState, StateFormat, WithoutDefault};
pub use crate::engine::field_encoding::{
    Encoding, Flag, List, Map, Optional, Padded, Plain, Rest, Text, Unused, WithLength, ZeroIsNone,
    Zeros,
};
pub use crate::engine::wire::Variants;
pub use crate::engine_support::heartbeat_timer::HeartbeatTimer;
pub use crate::error::{RESPONSE_UNAVAILABLE, RESPONSE_UNDECODABLE};
pub use crate::explanation::{Explain, Explanation};
pub use crate::health::DirectoryUsage;
pub use crate::options::{Amount, OptionField, check_amount};
pub use crate::poison::{ignore_poison, lock};
pub use crate::primitives::display::{are_node_ids_hexadecimal, show_node_ids_in_hexadecimal};
pub use crate::primitives::identity::Lineage;
pub use crate::printable::printable;
pub use crate::program_name::{program_name, set_program_name};
pub use crate::retry::backoff::{Backoff, BackoffUnit};
pub use crate::retry::failures::{FailureKind, Failures, RetryError, RetrySafety};
pub use crate::retry::policy::Retry;
pub use crate::retry::slow_targets::SlowTargets;
pub use crate::state_machine::cancellation::{Cancellation, Guarded};
pub use crate::state_machine::database;

/// Defines the module `mutation` of an extension. Its switch `ON` exists only in the extension's
/// unit tests, so that no other crate needs a feature for the extension's bugs.
#[doc(hidden)]
#[macro_export]
macro_rules! mutation_module {
    () => {
        mod mutation {
            #[cfg(not(test))]
            pub(crate) use $crate::internal::mutation::mutated;

            #[cfg(test)]
            thread_local!(pub(crate) static ON: std::cell::Cell<Option<&'static str>> = Default::default());

            #[cfg(test)]
            pub(crate) fn mutated(name: &str) -> bool {
                ON.get() == Some(name)
            }
        }
    };
}

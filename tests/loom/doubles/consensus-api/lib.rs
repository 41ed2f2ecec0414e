//! `consensus-api`, with its module `poison` compiled against the double of `std`. All other items
//! are those of the real crate.

pub use quorate_consensus_api::*;

#[path = "../../../../support/lock/src/lib.rs"]
mod poison;

pub mod internal {
    #[allow(unused_imports)]
    pub use quorate_consensus_api::internal::*;

    pub use crate::poison::{ignore_poison, lock};
}

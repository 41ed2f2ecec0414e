//! Deprecated names, kept so that programs written against earlier releases still compile.

use crate::register::{Registers, Request, RequestId, RequestOutcome, Timeouts};

#[doc(hidden)]
pub use crate::register::RequestOutcome as Ending;

#[doc(hidden)]
#[deprecated(note = "use `LeaderInfo`")]
pub type Tidings = crate::LeaderInfo;

#[doc(hidden)]
#[deprecated(note = "use `QuorumConfig`")]
pub type Sizes = crate::QuorumConfig;

#[doc(hidden)]
#[deprecated(note = "use `MultiPaxosConfig`")]
pub type Options = crate::MultiPaxosConfig;

/// Re-exported as `single::Options`.
#[doc(hidden)]
#[deprecated(note = "use `PaxosConfig`")]
pub type SingleOptions = crate::PaxosConfig;

#[doc(hidden)]
#[deprecated(note = "use `Timeouts`")]
pub type Times = Timeouts;

#[doc(hidden)]
#[deprecated(note = "use `Request`")]
pub type Asked = Request;

impl Registers {
    #[doc(hidden)]
    #[deprecated(note = "use `take_outcomes`")]
    pub fn take_endings(&mut self) -> Vec<(RequestId, RequestOutcome)> {
        self.take_outcomes()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `take_warnings`")]
    pub fn take_notes(&mut self) -> Vec<String> {
        self.take_warnings()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `non_voting_reason`")]
    pub fn obstacle(&self) -> Option<String> {
        self.non_voting_reason()
    }
}

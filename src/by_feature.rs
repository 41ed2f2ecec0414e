//! [`engine_by_feature!`](crate::engine_by_feature): the engine that the Cargo features of the
//! calling crate select.

use crate::engine::Engine;

/// The engine that the Cargo features of **the calling crate** select: `Paxos` with its feature
/// `paxos`, or else `MultiPaxos` with its feature `multi-paxos`, or else `Raft`.
///
/// Cargo unifies the features of `quorate` over all dependencies, but no dependency can enable a
/// feature of your program. Each of your features must enable its engine:
///
/// ```toml
/// [features]
/// multi-paxos = ["quorate/multi-paxos"]
/// paxos = ["quorate/paxos"]
/// ```
///
/// ```
/// # #[cfg(feature = "__engine")]
/// type Engine = quorate::engine_by_feature!(); // for `.engine::<Engine>()`
/// ```
#[macro_export]
macro_rules! engine_by_feature {
    () => {
        <$crate::internal::Features<
            {
                #[allow(unexpected_cfgs, reason = "the caller need not have the feature")]
                const IS_ENABLED: bool = ::core::cfg!(feature = "multi-paxos");
                IS_ENABLED
            },
            {
                #[allow(unexpected_cfgs, reason = "the caller need not have the feature")]
                const IS_ENABLED: bool = ::core::cfg!(feature = "paxos");
                IS_ENABLED
            },
        > as $crate::internal::SelectEngine>::Engine
    };
}

/// The features of the crate that calls the macro. A type cannot have `#[cfg]`, so the macro passes
/// the features as constants.
#[derive(Clone, Copy, Debug)]
pub struct Features<const MULTI_PAXOS: bool, const PAXOS: bool>;

/// Maps [`Features`] to their engine.
#[diagnostic::on_unimplemented(
    message = "the engine that the features of this crate select is not enabled in `quorate`",
    note = "a feature must enable its engine, as in `paxos = [\"quorate/paxos\"]`; without `paxos` and `multi-paxos`, enable `quorate/raft`"
)]
pub trait SelectEngine {
    /// The selected engine.
    type Engine: Engine;
}

#[cfg(feature = "raft")]
impl SelectEngine for Features<false, false> {
    type Engine = crate::Raft;
}

#[cfg(feature = "multi-paxos")]
impl SelectEngine for Features<true, false> {
    type Engine = crate::MultiPaxos;
}

#[cfg(feature = "paxos")]
impl<const MULTI_PAXOS: bool> SelectEngine for Features<MULTI_PAXOS, true> {
    type Engine = crate::Paxos;
}

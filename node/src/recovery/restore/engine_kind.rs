//! [`EngineKind`]: an engine that is selected at run time.

use quorate_consensus_api::{Capabilities, Engine, EngineName};

/// The name and the capabilities of an engine. A restore and a recovery need nothing else of it, so
/// a program can select it at run time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct EngineKind {
    /// The name that the engine's logs record.
    pub name: EngineName,
    /// The optional features of the engine.
    pub capabilities: Capabilities,
}

impl EngineKind {
    /// Returns the kind of the engine `E`.
    pub const fn of<E: Engine>() -> Self {
        Self {
            name: E::NAME,
            capabilities: E::CAPABILITIES,
        }
    }
}

//! [`Engine`]: the choice of an engine at run time.

use clap::ValueEnum;
use quorate::engine::Engine as _;

/// A consensus engine. Each variant needs the Cargo feature of its name.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
#[non_exhaustive]
pub enum Engine {
    /// Raft
    #[cfg(feature = "raft")]
    Raft,
    /// Multi-Paxos
    #[cfg(feature = "multi-paxos")]
    MultiPaxos,
    /// Single-decree Paxos, which has no leader
    #[cfg(feature = "paxos")]
    Paxos,
}

impl Engine {
    /// Returns the name that logs and the status have for this engine.
    pub const fn name(self) -> &'static str {
        match self {
            #[cfg(feature = "raft")]
            Self::Raft => quorate::Raft::NAME.0,
            #[cfg(feature = "multi-paxos")]
            Self::MultiPaxos => quorate::MultiPaxos::NAME.0,
            #[cfg(feature = "paxos")]
            Self::Paxos => quorate::Paxos::NAME.0,
        }
    }

    /// Returns the engine with this [name](Self::name), if it is compiled in.
    pub(crate) fn named(name: &str) -> Option<Self> {
        let engines = Self::value_variants().iter();
        engines.copied().find(|engine| engine.name() == name)
    }
}

/// Raft, or the first variant in a build without Raft.
impl Default for Engine {
    fn default() -> Self {
        Self::value_variants()[0]
    }
}

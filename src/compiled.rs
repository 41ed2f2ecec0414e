//! Compiles the node once for each enabled engine.

use quorate_node::internal::CompiledEngine;

/// The replica and the driver are generic over the engine, and `quorate-node` knows no engine.
/// This static instantiates them here, so that a service does not compile them after each edit.
/// Nothing reads it, so the linker drops the engines that a program does not use.
pub static COMPILED_ENGINES: &[CompiledEngine] = &[
    #[cfg(feature = "raft")]
    CompiledEngine::of::<crate::Raft>(),
    #[cfg(feature = "multi-paxos")]
    CompiledEngine::of::<crate::MultiPaxos>(),
    #[cfg(feature = "paxos")]
    CompiledEngine::of::<crate::Paxos>(),
];

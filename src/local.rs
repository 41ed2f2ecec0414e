//! A cluster in one process, with logs and a network in memory: for examples and tests.
//!
//! The nodes have [strict checks](NodeConfig#structfield.strict_checks). They all stop at the first
//! command that gives them different responses or states, so a test finds a nondeterministic
//! `apply`, and a snapshot that lacks a field.
//!
//! | need | function |
//! |---|---|
//! | start a cluster on an engine | [`cluster_on`] |
//! | also choose the options | [`cluster_with_config`] |
//! | use whichever engine the build has | [`cluster`] |

use quorate_node::NodeConfig;
#[doc(inline)]
pub use quorate_node::{LocalNetwork, LocalTransport, MemoryLog, MemoryReader, SharedMemoryLog};

use crate::engine::{DefaultEngine, Engine};
use crate::{Node, StartError, StateMachine};

/// Starts `N` nodes on the engine `E` with the default options, for an example or a test. `new`
/// returns the state machine of each node; all must begin in the same state.
///
/// Call this function within a tokio runtime. The nodes stop when their handles are dropped.
///
/// # Errors
/// [`StartError::NoRuntime`] outside of a runtime.
pub fn cluster_on<E: Engine, S: StateMachine, const N: usize>(
    new: impl Fn() -> S,
) -> Result<[Node<S>; N], StartError> {
    cluster_with_config::<E, S, N>(new, &NodeConfig::default())
}

/// Starts `N` nodes like [`cluster_on`], on the [`DefaultEngine`]. The features of any dependency
/// can change that engine.
///
/// # Errors
/// [`StartError::NoRuntime`] outside of a runtime.
#[expect(
    unused_lifetimes,
    reason = "defers the bound to the call: no engine at all still builds"
)]
pub fn cluster<S: StateMachine, const N: usize>(
    new: impl Fn() -> S,
) -> Result<[Node<S>; N], StartError>
where
    for<'a> DefaultEngine: Engine,
{
    cluster_on::<DefaultEngine, S, N>(new)
}

/// Starts `N` nodes like [`cluster_on`], with the options `config`.
///
/// # Errors
/// [`StartError::NoRuntime`] outside of a runtime, and [`StartError::Options`] if `config` is
/// invalid.
pub fn cluster_with_config<E: Engine, S: StateMachine, const N: usize>(
    new: impl Fn() -> S,
    config: &NodeConfig,
) -> Result<[Node<S>; N], StartError> {
    let mut config = config.clone();
    config.strict_checks.get_or_insert(true);
    let network = LocalNetwork::new();
    let members = || 1..=N as u64;
    let started: Result<Vec<_>, _> = members()
        .map(|id| {
            Node::builder("local", id, members(), new())
                .storage(MemoryLog::new())
                .transport(network.transport(id))
                .engine::<E>()
                .config(config.clone())
                .start()
        })
        .collect();
    let mut started = started?.into_iter();
    Ok(std::array::from_fn(|_| {
        started.next().expect("`N` nodes were started")
    }))
}

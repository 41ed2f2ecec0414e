//! Macros that instantiate generic tests for every engine, and the capabilities that a test may
//! require.
//!
//! Suites that start many programs or sockets do not use these macros. They run on the
//! [`selected`](crate::selected) engine.

use std::env;
use std::ffi::OsStr;
use std::panic::Location;
use std::path::Path;

use quorate::engine::{Capabilities, Engine, EngineName};

/// Calls a macro once per compiled-in engine. The arguments are a module name, the engine's type,
/// and the tokens after the colon.
#[macro_export]
macro_rules! on_every_engine {
    ($($mount:ident)::+ $(: $($rest:tt)+)?) => {
        #[cfg(feature = "raft")]
        $($mount)::+!(raft, quorate::Raft $(, $($rest)+)?);
        #[cfg(feature = "multi-paxos")]
        $($mount)::+!(multi_paxos, quorate::MultiPaxos $(, $($rest)+)?);
        #[cfg(feature = "paxos")]
        $($mount)::+!(paxos, quorate::Paxos $(, $($rest)+)?);
    };
}

/// Defines a `#[test]` on one engine for each listed function. The list may begin with `async`.
/// Pass this macro to [`on_every_engine`].
#[macro_export]
macro_rules! each {
    ($name:ident, $engine:ty, async $($test:ident),+ $(,)?) => {
        mod $name {
            $(#[tokio::test]
            async fn $test() {
                super::$test::<$engine>().await;
            })+
        }
    };
    ($name:ident, $engine:ty, $($(#[$attribute:meta])* $test:ident),+ $(,)?) => {
        mod $name {
            $(#[test]
            $(#[$attribute])*
            fn $test() {
                super::$test::<$engine>();
            })+
        }
    };
}

/// Defines a `#[test]` on one engine for each listed function of each listed module. Pass this
/// macro to [`on_every_engine`].
///
/// A test is skipped if the engine lacks the capability after `needs`. The listed modules, and a
/// function `run` that calls a test, must be in scope.
#[macro_export]
macro_rules! mount {
    ($name:ident, $engine:ty, $($module:ident { $($test:ident $(needs $needs:ident)?),+ $(,)? })+) => {
        mod $name {
            $(mod $module {
                $(#[test]
                fn $test() {
                    let name = concat!(stringify!($module), "::", stringify!($test));
                    if $crate::engines::can_take::<$engine>(name, $crate::needs!($($needs)?)) {
                        super::super::run(super::super::$module::$test::<$engine>);
                    }
                })+
            })+
        }
    };
}

/// Converts the optional word after `needs` in a [`mount`] list to a [`Needs`].
#[macro_export]
macro_rules! needs {
    () => {
        $crate::engines::Needs::Nothing
    };
    ($needs:ident) => {
        $crate::engines::Needs::$needs
    };
}

/// Returns the name in `QUORATE_ENGINE`, or else `raft`, for tests of a program that has all
/// engines in every build.
pub fn requested() -> String {
    env::var("QUORATE_ENGINE").unwrap_or_else(|_| "raft".to_owned())
}

/// The optional engine capability that a test requires.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Needs {
    /// The test runs on every engine.
    Nothing,
    /// The engine must have a leader.
    Leader,
    /// The engine must support leadership transfer.
    LeadershipTransfer,
}

impl Needs {
    /// Returns the reason to skip the test, or `None` if `capabilities` suffice.
    const fn lack(self, capabilities: Capabilities) -> Option<&'static str> {
        match self {
            Self::Leader if !capabilities.leader => Some("it has no leader"),
            Self::LeadershipTransfer if !capabilities.leadership_transfer => {
                Some("it cannot transfer leadership")
            }
            Self::Nothing | Self::Leader | Self::LeadershipTransfer => None,
        }
    }
}

/// The golden list of all skipped tests, with reasons.
const SKIPS: &str = include_str!("../skips.txt");

/// Returns true if engine `E` can run `test`, which may also name a part of a test.
///
/// Prints the engine's name and any skip. Panics if `tests/skips.txt` disagrees.
#[track_caller]
pub fn can_take<E: Engine>(test: &str, needs: Needs) -> bool {
    is_capable(E::NAME, E::CAPABILITIES, test, needs)
}

#[track_caller]
pub(crate) fn is_capable(
    engine: EngineName,
    capabilities: Capabilities,
    test: &str,
    needs: Needs,
) -> bool {
    let lack = needs.lack(capabilities);
    match lack {
        None => println!("engine {engine}"),
        Some(lack) => println!("engine {engine}: {test} is skipped: {lack}"),
    }
    let skipped = format!("{}, {engine}: {test}: ", suite());
    let listed = SKIPS.lines().find_map(|line| line.strip_prefix(&skipped));
    assert_eq!(
        lack, listed,
        "{skipped}tests/skips.txt disagrees; add or remove that line"
    );
    lack.is_none()
}

/// Returns the caller's suite: the directory below `tests` that has the caller's source file.
#[track_caller]
fn suite() -> &'static str {
    let directories = Path::new(Location::caller().file()).iter();
    let suite = directories.skip_while(|name| *name != "tests").nth(1);
    suite
        .and_then(OsStr::to_str)
        .expect("the caller is in a suite")
}

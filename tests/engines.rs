//! The list of engines on which tests are mounted, and the capabilities that a test may need.
//!
//! Suites that start many programs or sockets are not mounted. They run on the [`selected`](crate::selected) engine.

use quorate::engine::{Capabilities, Engine, EngineName};

/// Calls a macro once per engine that is compiled in, with a name, the type, and what follows the colon.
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

/// Makes a test on one engine of each function in a list, which may begin with `async`. For [`on_every_engine`].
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

/// Mounts every test of every chapter on one engine, if that can take it. For [`on_every_engine`], beside the modules of the
/// chapters and a function `run` that calls a test.
#[macro_export]
macro_rules! mount {
    ($name:ident, $engine:ty, $($chapter:ident { $($test:ident $(needs $needs:ident)?),+ $(,)? })+) => {
        mod $name {
            $(mod $chapter {
                $(#[test]
                fn $test() {
                    let name = concat!(stringify!($chapter), "::", stringify!($test));
                    if $crate::engines::can_take::<$engine>(name, $crate::needs!($($needs)?)) {
                        super::super::run(super::super::$chapter::$test::<$engine>);
                    }
                })+
            })+
        }
    };
}

/// The capability that a test needs, from the word after its name in a list; without one, none.
#[macro_export]
macro_rules! needs {
    () => {
        $crate::engines::Needs::Nothing
    };
    ($needs:ident) => {
        $crate::engines::Needs::$needs
    };
}

/// What a test needs of an engine beyond what all can do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Needs {
    /// Any engine can take the test.
    Nothing,
    /// One with a leader.
    Leader,
    /// One whose leader can hand over its place.
    LeadershipTransfer,
    /// One whose members can change.
    MembershipChange,
}

impl Needs {
    /// Why an engine of these capabilities cannot take the test, if it cannot.
    const fn lack(self, capabilities: Capabilities) -> Option<&'static str> {
        match self {
            Self::Leader if !capabilities.leader => Some("it has no leader"),
            Self::LeadershipTransfer if !capabilities.leadership_transfer => {
                Some("it cannot hand over leadership")
            }
            Self::MembershipChange if !capabilities.membership_change => Some("its members are fixed"),
            Self::Nothing | Self::Leader | Self::LeadershipTransfer | Self::MembershipChange => None,
        }
    }
}

/// What is skipped anywhere, and why: the golden list.
const SKIPS: &str = include_str!("skips.txt");

/// Whether the engine can take the test, or that part of one. Prints which engine it is, and what is skipped; and checks
/// that exactly that is on the golden list.
pub fn can_take<E: Engine>(test: &str, needs: Needs) -> bool {
    is_capable(E::NAME, E::CAPABILITIES, test, needs)
}

pub(crate) fn is_capable(engine: EngineName, capabilities: Capabilities, test: &str, needs: Needs) -> bool {
    let lack = needs.lack(capabilities);
    match lack {
        None => println!("engine {engine}"),
        Some(lack) => println!("engine {engine}: {test} is skipped: {lack}"),
    }
    let skipped = format!("{}, {engine}: {test}: ", suite());
    let listed = SKIPS.lines().find_map(|line| line.strip_prefix(&skipped));
    assert_eq!(lack, listed, "{skipped}tests/skips.txt says otherwise");
    lack.is_none()
}

/// The name of the test that runs: cargo puts a hash behind it.
fn suite() -> String {
    let program = std::env::current_exe().expect("a running program has a path");
    let name = program.file_stem().unwrap_or_default().to_string_lossy();
    name.rsplit_once('-').map_or_else(|| name.to_string(), |(name, _)| name.to_owned())
}

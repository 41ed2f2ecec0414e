//! Successive incarnations of one group on simulated [`hosts`](crate::hosts), under the mistakes of
//! an operator.
//!
//! A run bootstraps a group, serves clients, deletes the group, and bootstraps it again under the
//! same cluster name and group number. Each incarnation begins blank, with a given state, or from a
//! backup. Machines crash and the network fails meanwhile. The seed also draws these faults:
//!
//! * A host misses the deletion. It returns with its old log, as an initial member or as a new
//!   member.
//! * An initial member has another state than the others, or a new member is given a state.
//! * Clients of earlier incarnations keep using their sessions, and a consumer of changes keeps its
//!   cursor.
//!
//! The operator corrects each mistake after a while. Then all members must converge.

mod clients;
mod history;
mod machine;
mod operator;
mod scenario;
mod service;
mod tool;
mod world;

use std::collections::BTreeMap;
use std::fmt;

use quorate_consensus_api::Engine;

use crate::hosts::{Disk, Scenario};
use scenario::Incarnations;

/// A property that a run checks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Property {
    /// A replica with the log of an earlier incarnation is not recorded as a member, applies no
    /// newer command and answers no read.
    Isolation,
    /// Every replica begins with the initial state and applies the same commands. A read returns
    /// all acknowledged writes.
    Agreement,
    /// No two clients get the same session ID. A client gets the response to its own command, which
    /// is applied once.
    Sessions,
    /// No replica stops without a cause. Once faults and mistakes have ended, every member serves
    /// clients.
    Progress,
    /// A change stream continues only at a cursor of its own incarnation, and then omits no
    /// command.
    Cursors,
}

impl fmt::Display for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Isolation => "no log of another incarnation takes part",
            Self::Agreement => "all replicas continue the same initial state",
            Self::Sessions => "a session belongs to one client",
            Self::Progress => "healthy members make progress",
            Self::Cursors => "a cursor belongs to one incarnation",
        })
    }
}

/// The parameters of a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Plan {
    /// The source of all randomness.
    pub seed: u64,
    /// The only property to check. `None` checks all properties.
    pub watched_by: Option<Property>,
    /// Whether each journal line is also printed to standard error.
    pub prints_journal: bool,
}

impl Plan {
    /// Returns a plan for `seed` that checks all properties.
    pub const fn new(seed: u64) -> Self {
        Self {
            seed,
            watched_by: None,
            prints_journal: false,
        }
    }
}

/// The result of a run in which all properties held.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Report {
    /// See [`Simulation::digest`](crate::hosts::Simulation::digest).
    pub digest: u64,
    /// Number of hits of each coverage mark.
    pub counts: BTreeMap<&'static str, u64>,
}

/// The failure of a run: a violated property or a panic.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Failed {
    /// The violated property, or `None` after a panic.
    pub property: Option<Property>,
    /// The seed, the observed state, and the last lines of the journal.
    pub what: String,
}

/// Runs a plan on engine `E`. `disk` creates each machine's disk from a seed. The disks must
/// support [`DiskFault::Wiped`](crate::hosts::DiskFault::Wiped).
///
/// # Errors
/// The first violation.
pub fn run<E: Engine, D: Disk>(plan: Plan, disk: impl FnMut(u64) -> D) -> Result<Report, Failed> {
    let mut scenario = Incarnations::start::<E, D>(plan, disk);
    let result = scenario.run(Incarnations::operate);
    let findings = &scenario.world.lock().findings;
    let property = findings.violations().first().map(|(property, _)| *property);
    match result {
        Ok(digest) => Ok(Report {
            digest,
            counts: findings.counts().clone(),
        }),
        Err(what) => Err(Failed { property, what }),
    }
}

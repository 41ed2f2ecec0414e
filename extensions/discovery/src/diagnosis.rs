//! The lasting faults that gossip shows, as conditions of the health model, and the explanation of
//! a machine's wait.
//!
//! A *gossip ID* tells apart clusters of the same name in gossip.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use quorate_consensus_api::health::{Condition, ProblemKind};
use quorate_node::internal::approximate;

use crate::agent::Agent;
use crate::machine::Machine;

/// Time for which a condition must hold before it is reported. Gossip needs a few seconds to settle
/// after a start.
pub(crate) const REPORT_AFTER: Duration = Duration::from_secs(5);
/// Maximum number of addresses in a message.
const LISTED_MAX: usize = 5;
/// The remedy for a machine that runs, but does not respond to gossip.
pub(crate) const OPEN_UDP: &str = "open the members' port for UDP as well as TCP, in both directions, and give all machines the same cluster name and secret";

/// A filter that passes only the conditions that have lasted for [`REPORT_AFTER`].
#[derive(Default, Debug)]
pub(crate) struct Debounce {
    /// The start of each current condition, by its subject.
    since: BTreeMap<String, Duration>,
}

impl Debounce {
    /// Records the conditions that hold at `now`, and returns those that have held for long enough.
    pub(crate) fn lasting(&mut self, now: Duration, mut current: Vec<Condition>) -> Vec<Condition> {
        let since = |it: &Condition| {
            (
                it.subject.clone(),
                self.since.get(&it.subject).copied().unwrap_or(now),
            )
        };
        self.since = current.iter().map(since).collect();
        current.retain(|it| {
            self.since
                .get(&it.subject)
                .is_some_and(|since| now >= *since + REPORT_AFTER)
        });
        current
    }
}

/// A seed as the operator has given it.
#[derive(Clone, Debug)]
pub(crate) struct SeedName {
    pub(crate) name: String,
    /// Whether the seed has only addresses that the gossip socket cannot send to, because their IP
    /// version differs.
    pub(crate) has_other_ip_version: bool,
}

/// Returns the faults that the agent currently sees.
pub(crate) fn conditions(agent: &Agent, seeds: &[SeedName]) -> Vec<Condition> {
    let mut machines = agent.gossip().machines();
    machines.retain(Machine::is_alive);
    let mut conditions = other_clusters(agent, &machines);
    conditions.extend(differing_settings(agent, &machines));
    if !agent.seeds().has_any_machine() {
        let cause = format!(
            "new machines cannot find the cluster, because {}",
            silent_seeds(agent, seeds)
        );
        let remedy =
            "give all machines seeds at which members run, such as a DNS name for all machines";
        conditions.push(Condition::warning(ProblemKind::Discovery, cause, remedy).subject("seeds"));
    }
    conditions
}

/// Returns what the machine waits for, with the remedy, or `None` if the machine is a member.
///
/// `rejected` is the source of a recent datagram that could not be decrypted.
pub(crate) fn waiting_for(
    agent: &Agent,
    seeds: &[SeedName],
    rejected: Option<SocketAddr>,
) -> Option<String> {
    let mut parts = vec![agent.wait_reason()?.to_owned()];
    let mut machines = agent.gossip().machines();
    machines.retain(Machine::is_alive);
    let me = agent.gossip().me().machine;
    if !machines
        .iter()
        .any(|it| it.cluster.is_some() && it.id != me)
    {
        parts.push(silent_seeds(agent, seeds));
        if agent
            .seeds()
            .silent()
            .any(|(_, addresses)| !addresses.is_empty())
        {
            parts.push(format!("start the machines there; if they run, {OPEN_UDP}"));
        }
    }
    parts.extend(
        rejected.map(|from| format!("the machine at {from} has another cluster name or secret")),
    );
    parts.extend(
        differing_settings(agent, &machines).map(|it| format!("{}; {}", it.cause, it.remedy)),
    );
    parts.retain(|part| !part.is_empty());
    Some(parts.join("; "))
}

/// Describes the seeds at which no machine is known. The text is empty if machines respond at all
/// seeds.
fn silent_seeds(agent: &Agent, names: &[SeedName]) -> String {
    let mut silent = Vec::new();
    let mut unresolved = Vec::new();
    let mut unusable = Vec::new();
    for (seed, addresses) in agent.seeds().silent() {
        let Some(SeedName {
            name,
            has_other_ip_version,
        }) = names.get(seed)
        else {
            continue;
        };
        if addresses.is_empty() {
            if *has_other_ip_version {
                unusable.push(name.clone());
            } else {
                unresolved.push(name.clone());
            }
        }
        let describe = |at: String| {
            if at == *name {
                at
            } else {
                format!("{at} ({name})")
            }
        };
        silent.extend(addresses.iter().map(SocketAddr::to_string).map(describe));
    }
    let mut parts = Vec::new();
    if !silent.is_empty() {
        parts.push(format!(
            "no machine responds to gossip (UDP) at {}",
            list(&silent)
        ));
    }
    if !unresolved.is_empty() {
        parts.push(format!("DNS has no address for {}", list(&unresolved)));
    }
    if !unusable.is_empty() {
        parts.push(other_ip_version(&unusable, agent.gossip().me().endpoint));
    }
    parts.join("; ")
}

/// Explains that a socket bound to `local` cannot reach `seeds`, with the remedy.
pub(crate) fn other_ip_version(seeds: &[String], local: SocketAddr) -> String {
    let (own, other, wildcard) = if local.is_ipv4() {
        (4, 6, "[::]")
    } else {
        (6, 4, "0.0.0.0")
    };
    format!(
        "gossip (UDP) cannot reach {} over IPv{own}; listen for members on an IPv{other} address, such as {wildcard}:{}, or give \
         IPv{own} seeds",
        list(seeds),
        local.port()
    )
}

/// Returns a condition for each other cluster of the same name that has a live machine.
fn other_clusters(agent: &Agent, machines: &[Machine]) -> Vec<Condition> {
    let Some(gossip_id) = agent.gossip().me().cluster else {
        return Vec::new();
    };
    let own = Cluster::of(gossip_id, machines);
    let mut foreign = agent.gossip().foreign_machines();
    foreign.retain(Machine::is_alive);
    let gossip_ids: BTreeSet<u64> = foreign
        .iter()
        .filter_map(|machine| machine.cluster)
        .collect();
    let mismatch = |gossip_id| {
        let other = Cluster::of(gossip_id, &foreign);
        let age = match own.began_at.zip(other.began_at) {
            Some((own, other)) if other >= own => {
                format!(
                    "The other cluster is newer, by {}",
                    approximate(Duration::from_millis(other - own))
                )
            }
            Some((own, other)) => {
                format!(
                    "This cluster is newer, by {}",
                    approximate(Duration::from_millis(own - other))
                )
            }
            None => "It is unknown which cluster is newer".to_owned(),
        };
        let cause = format!(
            "two clusters have the same name, and both may take writes. {age}. This cluster {}. The other cluster {}",
            own.description, other.description
        );
        let remedy = "stop the clients, and choose the cluster whose data to keep. Back up the other cluster, stop all its machines, and \
                      start them with empty data directories";
        Condition::error(ProblemKind::ClusterMismatch, cause, remedy)
            .subject(format!("gossip {gossip_id:016x}"))
    };
    gossip_ids.into_iter().map(mismatch).collect()
}

/// A cluster, as the profiles of its machines describe it.
struct Cluster {
    description: String,
    began_at: Option<u64>,
}

impl Cluster {
    fn of(gossip_id: u64, machines: &[Machine]) -> Self {
        let members = || {
            machines
                .iter()
                .filter(|machine| machine.cluster == Some(gossip_id))
        };
        let origins = || members().filter_map(|machine| Some(machine.profile.as_ref()?.origin));
        let id = origins()
            .find_map(|origin| origin.id)
            .map_or("an unknown ID".to_owned(), |id| format!("the ID {id}"));
        let start = match origins().find_map(|origin| origin.derived_gossip_id()) {
            Some(derived) if derived == gossip_id => {
                ", and began with existing data, such as a backup"
            }
            Some(_) => ", and began empty",
            None => "",
        };
        let addresses: BTreeSet<String> =
            members().map(|machine| machine.address.clone()).collect();
        let description = format!(
            "has {id}, runs at {}{start}",
            list(&Vec::from_iter(addresses))
        );
        Self {
            description,
            began_at: origins().filter_map(|origin| origin.began_at).min(),
        }
    }
}

/// Returns a condition if this machine's numbers of expected machines and voters differ from the
/// most common numbers.
fn differing_settings(agent: &Agent, machines: &[Machine]) -> Option<Condition> {
    let mut addresses: BTreeMap<(usize, usize), Vec<String>> = BTreeMap::new();
    for machine in machines {
        let Some(profile) = &machine.profile else {
            continue;
        };
        addresses
            .entry((profile.expected, profile.voters))
            .or_default()
            .push(machine.address.clone());
    }
    let ((expected, voters), at) = addresses
        .iter()
        .max_by_key(|(_, addresses)| addresses.len())?;
    let own = agent.gossip().profile();
    let cause = format!(
        "this machine has the settings expect {} and voters {}, but the machines at {} have expect {expected} and voters {voters}",
        own.expected,
        own.voters,
        list(at)
    );
    let remedy = "restart the machines with equal settings (--expect, --voters), one at a time";
    if own.expected == *expected && own.voters == *voters {
        return None;
    }
    Some(Condition::warning(ProblemKind::Discovery, cause, remedy).subject("settings"))
}

/// Joins up to [`LISTED_MAX`] items, and counts the rest.
pub(crate) fn list(items: &[String]) -> String {
    match items.split_at_checked(LISTED_MAX) {
        Some((listed, rest @ [_, ..])) => format!("{} and {} more", listed.join(", "), rest.len()),
        _ => items.join(", "),
    }
}

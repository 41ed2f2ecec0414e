//! [`Seeds`]: the configured seed addresses, and the machine found at each address.

use std::net::SocketAddr;

use crate::machine::MachineId;

/// The resolved addresses of each seed, by the seed's position in the configured list.
///
/// A *seed* is a configured address or DNS name at which machines look for each other.
#[derive(Clone, Default, Debug)]
pub(crate) struct Seeds(Vec<Vec<SeedAddress>>);

/// An address that a seed resolves to.
#[derive(Clone, Copy, Debug)]
struct SeedAddress {
    address: SocketAddr,
    /// The machine that has responded at `address`.
    machine: Option<MachineId>,
}

/// The share of the seeds that a set of machines covers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Coverage {
    pub(crate) covered: usize,
    pub(crate) total: usize,
}

impl Coverage {
    pub(crate) const fn is_majority(self) -> bool {
        self.covered * 2 > self.total
    }
}

impl Seeds {
    /// Creates `count` unresolved seeds.
    pub(crate) fn new(count: usize) -> Self {
        Self(vec![Vec::new(); count])
    }

    /// Replaces the addresses of a seed. Unchanged addresses keep their machines.
    pub(crate) fn resolve(&mut self, seed: usize, addresses: Vec<SocketAddr>) {
        let Some(known) = self.0.get_mut(seed) else {
            return;
        };
        let with_machine = |address: SocketAddr| {
            let previous = known.iter().find(|entry| entry.address == address);
            SeedAddress {
                address,
                machine: previous.and_then(|entry| entry.machine),
            }
        };
        *known = addresses.into_iter().map(with_machine).collect();
    }

    /// Records that `machine` has responded at the address `at`.
    pub(crate) fn record_response(&mut self, at: SocketAddr, machine: MachineId) {
        for entry in self.0.iter_mut().flatten() {
            if entry.address == at {
                entry.machine = Some(machine);
            }
        }
    }

    /// Clears the machines that are not alive, and returns the addresses without a known machine.
    pub(crate) fn unidentified(&mut self, is_alive: impl Fn(MachineId) -> bool) -> Vec<SocketAddr> {
        let mut unidentified = Vec::new();
        for entry in self.0.iter_mut().flatten() {
            if !entry.machine.is_some_and(&is_alive) {
                entry.machine = None;
                unidentified.push(entry.address);
            }
        }
        unidentified
    }

    /// Returns true if a machine is known at any seed.
    pub(crate) fn has_any_machine(&self) -> bool {
        self.0.iter().flatten().any(|entry| entry.machine.is_some())
    }

    /// Returns the index of each seed that lacks a machine, with its addresses that have no known
    /// machine. An unresolved seed has no addresses.
    pub(crate) fn silent(&self) -> impl Iterator<Item = (usize, Vec<SocketAddr>)> {
        self.0.iter().enumerate().filter_map(|(seed, found)| {
            let silent: Vec<SocketAddr> = found
                .iter()
                .filter(|entry| entry.machine.is_none())
                .map(|entry| entry.address)
                .collect();
            (found.is_empty() || !silent.is_empty()).then_some((seed, silent))
        })
    }

    /// Counts the seeds that are unresolved, or have an address without a machine of `includes`.
    pub(crate) fn count_incomplete(&self, includes: impl Fn(MachineId) -> bool) -> usize {
        let is_included = |entry: &SeedAddress| entry.machine.is_some_and(&includes);
        let is_incomplete =
            |found: &&Vec<SeedAddress>| found.is_empty() || !found.iter().all(is_included);
        self.0.iter().filter(is_incomplete).count()
    }

    /// Counts the seeds that the set of machines `includes` covers. A set covers a seed if it
    /// contains the machines at a majority of the seed's addresses. Any two sets that each cover a
    /// majority of the seeds therefore intersect.
    pub(crate) fn coverage(&self, includes: impl Fn(MachineId) -> bool) -> Coverage {
        let mut covered = 0;
        for addresses in &self.0 {
            let included = addresses
                .iter()
                .filter(|entry| entry.machine.is_some_and(&includes))
                .count();
            if included * 2 > addresses.len() {
                covered += 1;
            }
        }
        Coverage {
            covered,
            total: self.0.len(),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    fn address(machine: u64) -> SocketAddr {
        ([10, 0, 0, machine as u8], 7000).into()
    }

    /// Returns seeds that resolve to the machines in `names`. The machines selected by
    /// `has_responded` are known.
    pub(crate) fn seeds(names: &[&[u64]], has_responded: impl Fn(u64) -> bool) -> Seeds {
        let mut seeds = Seeds::new(names.len());
        for (seed, machines) in names.iter().enumerate() {
            seeds.resolve(seed, machines.iter().copied().map(address).collect());
        }
        for machine in names
            .concat()
            .into_iter()
            .filter(|machine| has_responded(*machine))
        {
            seeds.record_response(address(machine), MachineId(machine));
        }
        seeds
    }

    #[test]
    fn seed_with_many_addresses_needs_majority_to_be_covered() {
        let all = seeds(&[&[1, 2, 3, 4, 5, 6]], |_| true);
        let of_one = |covered| Coverage { covered, total: 1 };
        assert_eq!(all.coverage(|machine| machine.0 <= 3), of_one(0));
        assert_eq!(all.coverage(|machine| machine.0 <= 4), of_one(1));
    }

    #[test]
    fn seed_is_probed_again_after_failure_or_address_change() {
        let mut seeds = seeds(&[&[1], &[2], &[3]], |machine| machine != 3);
        assert_eq!(seeds.unidentified(|_| true), [address(3)]);
        seeds.resolve(0, vec![address(1)]);
        seeds.resolve(1, vec![address(9)]);
        assert_eq!(seeds.unidentified(|_| true), [address(9), address(3)]);
        assert_eq!(seeds.unidentified(|_| false).len(), 3);
    }
}

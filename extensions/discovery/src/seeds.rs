//! [`Seeds`]: the configured seed addresses, and the machine found at each address.

use std::net::SocketAddr;

use crate::machine::MachineId;

/// The resolved addresses of each seed, each with the machine that responded there.
#[derive(Clone, Default, Debug)]
pub(crate) struct Seeds(Vec<Vec<(SocketAddr, Option<MachineId>)>>);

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
        let with_machine = |address| known.iter().copied().find(|(known, _)| *known == address);
        *known = addresses
            .into_iter()
            .map(|address| with_machine(address).unwrap_or((address, None)))
            .collect();
    }

    /// Records that `machine` has responded at the address `at`.
    pub(crate) fn record_response(&mut self, at: SocketAddr, machine: MachineId) {
        let at_address = self
            .0
            .iter_mut()
            .flatten()
            .filter(|(address, _)| *address == at);
        at_address.for_each(|(_, found)| *found = Some(machine));
    }

    /// Clears the machines that are not alive, and returns the addresses without a known machine.
    pub(crate) fn unidentified(&mut self, is_alive: impl Fn(MachineId) -> bool) -> Vec<SocketAddr> {
        self.0
            .iter_mut()
            .flatten()
            .for_each(|(_, machine)| *machine = machine.filter(|it| is_alive(*it)));
        self.0
            .iter()
            .flatten()
            .filter(|(_, machine)| machine.is_none())
            .map(|(address, _)| *address)
            .collect()
    }

    /// Returns true if a machine is known at any seed.
    pub(crate) fn has_any_machine(&self) -> bool {
        self.0
            .iter()
            .flatten()
            .any(|(_, machine)| machine.is_some())
    }

    /// Returns the index of each seed that lacks a machine, with its addresses that have no known
    /// machine. An unresolved seed has no addresses.
    pub(crate) fn silent(&self) -> impl Iterator<Item = (usize, Vec<SocketAddr>)> {
        self.0.iter().enumerate().filter_map(|(seed, found)| {
            let silent: Vec<SocketAddr> = found
                .iter()
                .filter(|(_, it)| it.is_none())
                .map(|(at, _)| *at)
                .collect();
            (found.is_empty() || !silent.is_empty()).then_some((seed, silent))
        })
    }

    /// Returns the number of seeds that the set `includes` covers, and the total number of seeds. A
    /// set covers a seed if it contains the machines at a majority of the seed's addresses. Any 2
    /// sets that each cover a majority of the seeds therefore intersect.
    pub(crate) fn covered(&self, includes: impl Fn(MachineId) -> bool) -> (usize, usize) {
        let is_covered = |seed: &&Vec<(SocketAddr, Option<MachineId>)>| {
            seed.iter()
                .filter(|(_, machine)| machine.is_some_and(&includes))
                .count()
                * 2
                > seed.len()
        };
        (self.0.iter().filter(is_covered).count(), self.0.len())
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
        assert_eq!(all.covered(|machine| machine.0 <= 3), (0, 1));
        assert_eq!(all.covered(|machine| machine.0 <= 4), (1, 1));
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

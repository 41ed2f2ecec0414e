//! [`Zones`]: counts voters by zone, to spread them over the zones.

use std::collections::BTreeMap;

/// The number of voters in each zone. Voters without a zone count for no zone.
#[derive(Default, Debug)]
pub(crate) struct Zones<'a>(BTreeMap<&'a str, usize>);

impl<'a> Zones<'a> {
    pub(crate) fn of(voters: impl IntoIterator<Item = Option<&'a str>>) -> Self {
        let mut zones = Self::default();
        voters.into_iter().for_each(|zone| zones.add(zone));
        zones
    }

    fn add(&mut self, zone: Option<&'a str>) {
        if let Some(zone) = zone {
            *self.0.entry(zone).or_default() += 1;
        }
    }

    /// Returns the number of voters in `zone`.
    pub(crate) fn count(&self, zone: Option<&str>) -> usize {
        zone.and_then(|zone| self.0.get(zone))
            .copied()
            .unwrap_or_default()
    }
}

/// Chooses up to `count` of the `candidates`, each from a zone that has the fewest so far. In a
/// tie, the earlier candidate wins.
pub(crate) fn spread<'a, T>(
    mut candidates: Vec<&'a T>,
    count: usize,
    zone_of: impl Fn(&'a T) -> Option<&'a str>,
) -> Vec<&'a T> {
    let mut chosen = Vec::new();
    let mut zones = Zones::default();
    while chosen.len() < count
        && let Some(best) =
            (0..candidates.len()).min_by_key(|at| zones.count(zone_of(candidates[*at])))
    {
        zones.add(zone_of(candidates[best]));
        chosen.push(candidates.remove(best));
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spread_takes_each_zone_in_turn_and_keeps_order_in_ties() {
        let chosen = |zones: &[&str], count| -> Vec<usize> {
            let candidates: Vec<(usize, &str)> = zones.iter().copied().enumerate().collect();
            let chosen = spread(candidates.iter().collect(), count, |it| {
                Some(it.1).filter(|it| !it.is_empty())
            });
            chosen.into_iter().map(|it| it.0).collect()
        };
        assert_eq!(chosen(&["a", "a", "a", "b", "b", "c"], 3), [0, 3, 5]);
        assert_eq!(chosen(&["a", "a", "a", "b", "b", "c"], 5), [0, 3, 5, 1, 4]);
        assert_eq!(chosen(&["", "", "", ""], 3), [0, 1, 2]);
        assert_eq!(chosen(&["a", "a"], 3), [0, 1]);
    }
}

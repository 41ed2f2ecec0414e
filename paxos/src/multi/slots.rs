//! [`Slots`]: a set of slots, stored as ranges. Unlike Raft's match index, a Paxos acknowledgement
//! covers a set of slots, not a prefix.

use quorate_consensus_api::Index;

/// A set of slots.
#[derive(Clone, Hash, Default, Debug)]
pub(super) struct Slots {
    /// First and last slot of each range. The ranges are sorted, and neither overlap nor touch.
    ranges: Vec<(Index, Index)>,
}

impl Slots {
    /// Adds `first ..= last`.
    #[inline]
    pub(super) fn insert(&mut self, first: Index, last: Index) {
        match self.ranges.last_mut() {
            _ if first > last => {}
            None => self.ranges.push((first, last)),
            Some((_, end)) if end.next() == first => *end = last,
            Some(_) => self.join(first, last),
        }
    }

    /// Adds `first..=last`, and merges it with all ranges that it overlaps or touches.
    #[cold]
    fn join(&mut self, first: Index, last: Index) {
        let from = self.ranges.partition_point(|(_, end)| end.next() < first);
        let upto = self
            .ranges
            .partition_point(|(start, _)| *start <= last.next());
        let mut joined_first = first;
        let mut joined_last = last;
        for (start, end) in &self.ranges[from..upto] {
            joined_first = joined_first.min(*start);
            joined_last = joined_last.max(*end);
        }
        self.ranges
            .splice(from..upto, [(joined_first, joined_last)]);
    }

    /// Returns the last of the consecutive slots that follow `after`, or `after` if the set lacks
    /// the next slot.
    pub(super) fn contiguous_end(&self, after: Index) -> Index {
        let range = match &self.ranges[..] {
            [] => return after,
            [only] => Some(only).filter(|(_, end)| *end > after),
            ranges => ranges.get(ranges.partition_point(|(_, end)| *end <= after)),
        };
        match range {
            Some((start, end)) if *start <= after.next() => *end,
            _ => after,
        }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    pub(super) fn contains(&self, slot: Index) -> bool {
        slot > Index::ZERO && self.contiguous_end(slot.prev()) >= slot
    }

    /// Returns the end of the longest prefix of `first..=last` that lies entirely inside a range of
    /// at least `len_min` slots, or entirely outside all such ranges. The flag is true if the
    /// prefix lies inside.
    pub(super) fn cut(&self, first: Index, last: Index, len_min: u64) -> (Index, bool) {
        if self.ranges.last().is_none_or(|(_, end)| *end < first) {
            return (last, false);
        }
        let at = self.ranges.partition_point(|(_, end)| *end < first);
        match self.ranges[at..]
            .iter()
            .find(|(start, end)| end.next().since(*start) >= len_min)
        {
            Some((start, end)) if *start <= first => (last.min(*end), true),
            Some((start, _)) => (last.min(start.prev()), false),
            None => (last, false),
        }
    }

    /// Removes all slots up to and including `upto`.
    pub(super) fn drop_upto(&mut self, upto: Index) {
        if self.ranges.first().is_none_or(|(first, _)| *first > upto) {
            return;
        }
        self.ranges.retain(|(_, end)| *end > upto);
        if let Some((start, _)) = self.ranges.first_mut() {
            *start = upto.next().max(*start);
        }
    }

    /// Returns the first and last slot of each range, in ascending order.
    pub(super) fn ranges(&self) -> &[(Index, Index)] {
        &self.ranges
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cut_separates_long_ranges_from_other_slots() {
        let mut slots = Slots::default();
        for (first, last) in [(3, 3), (6, 9), (12, 14)] {
            slots.insert(Index(first), Index(last));
        }
        let cut = |first, last, len_min| {
            let (upto, within) = slots.cut(Index(first), Index(last), len_min);
            (upto.0, within)
        };
        assert_eq!(cut(1, 20, 1), (2, false));
        assert_eq!(cut(1, 20, 2), (5, false), "one slot is no range");
        assert_eq!(
            (cut(6, 20, 4), cut(8, 20, 4), cut(9, 20, 4)),
            ((9, true), (9, true), (9, true))
        );
        assert_eq!(
            (cut(6, 8, 4), cut(10, 11, 1)),
            ((8, true), (11, false)),
            "never beyond the given slots"
        );
        assert_eq!((cut(10, 20, 3), cut(10, 20, 4)), ((11, false), (20, false)));
        assert_eq!((cut(15, 20, 1), cut(6, 20, 5)), ((20, false), (20, false)));
        assert_eq!(
            Slots::default().cut(Index(1), Index(2), 1),
            (Index(2), false)
        );
    }

    #[test]
    fn insert_merges_adjacent_ranges_and_keeps_gaps() {
        let mut slots = Slots::default();
        slots.insert(Index(4), Index(5));
        slots.insert(Index(8), Index(9));
        assert_eq!(
            (
                slots.contiguous_end(Index(3)),
                slots.contiguous_end(Index(2))
            ),
            (Index(5), Index(2))
        );
        assert_eq!(slots.contiguous_end(Index(4)), Index(5));
        assert_eq!(slots.contiguous_end(Index(5)), Index(5));
        slots.insert(Index(6), Index(6));
        slots.insert(Index(6), Index(7));
        assert_eq!(slots.ranges(), [(Index(4), Index(9))]);
        slots.drop_upto(Index(6));
        assert_eq!(slots.ranges(), [(Index(7), Index(9))]);
        assert!(
            slots.contains(Index(7)) && !slots.contains(Index(6)) && !slots.contains(Index(10))
        );
        slots.insert(Index(3), Index(2));
        assert_eq!(slots.ranges().len(), 1, "an empty range adds nothing");
        slots.drop_upto(Index(9));
        assert_eq!(slots.contiguous_end(Index(9)), Index(9));
    }
}

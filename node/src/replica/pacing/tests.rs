//! Tests of [`Pacing`] on model machines, on which an entry's delay follows from its size.

use consensus_api::{EntryKind, LogTime, ProposalId};

use super::*;

const START: Time = Time(1_000_000_000);
const MICROSECOND: Duration = Duration::from_micros(1);

fn entry(sequence: u64, commands: usize, bytes: usize) -> Entry {
    let proposal = ProposalId { sequence, ..ProposalId::default() };
    Entry::new(EntryKind::Commands, commands as u32, proposal, LogTime::ZERO, vec![0; bytes].into())
}

fn paced() -> Pacing {
    let mut pacing = Pacing::default();
    pacing.count(START, &entry(1, 1000, 0));
    pacing.review(START, START);
    pacing
}

/// The largest of the last hundred entries of a group that always has commands, if an entry takes `fixed` and `each` for a command.
fn largest_entry(fixed: Duration, each: Duration) -> usize {
    let (mut pacing, mut now) = (paced(), START);
    let entries = (1..=300).map(|sequence| {
        let commands = pacing.allowance(now);
        pacing.proposed(now, &entry(sequence, commands, 0));
        assert_eq!(pacing.allowance(now), 0);
        let applied_at = now + fixed + each * commands as u32;
        pacing.applied(applied_at, sequence);
        now = applied_at.max(pacing.deadline());
        commands
    });
    entries.collect::<Vec<_>>()[200..].iter().copied().max().unwrap()
}

#[test]
fn the_window_grows_until_its_commands_add_an_eighth_to_the_delay() {
    for (fixed_micros, each_nanos) in [(600, 6000), (600, 200), (30_000, 2000)] {
        let (fixed, each) = (MICROSECOND * fixed_micros, Duration::from_nanos(each_nanos));
        let base = fixed + each * WINDOW_MIN as u32;
        let delay = fixed + each * largest_entry(fixed, each) as u32;
        assert!(base * 9 / 8 < delay && delay < base * 6 / 5, "{delay:?} on a base of {base:?}");
    }
}

#[test]
fn a_window_that_holds_nothing_back_does_not_grow() {
    let mut pacing = paced();
    for sequence in 1..100 {
        let now = START + SLOT * sequence;
        assert_eq!(pacing.allowance(now), WINDOW_MIN);
        pacing.proposed(now, &entry(sequence.into(), 5, 0));
        pacing.applied(now + MICROSECOND, sequence.into());
    }
}

#[test]
fn a_large_command_uses_up_one_slot_and_no_more() {
    let mut pacing = paced();
    assert_eq!((pacing.allowance(START), pacing.deadline()), (WINDOW_MIN, Time::MAX));
    pacing.proposed(START, &entry(1, 1, 1 << 20));
    assert_eq!((pacing.allowance(START), pacing.deadline()), (0, START + SLOT));
    pacing.pass(START + SLOT);
    assert_eq!(pacing.deadline(), Time::MAX, "also if nothing can be proposed then");
    assert_eq!(pacing.allowance(START + SLOT), WINDOW_MIN);
}

#[test]
fn only_a_heavy_group_is_paced_and_only_for_a_recent_write_of_another() {
    let is_paced = |pacing: &mut Pacing, now, light_write_at| {
        pacing.review(now, light_write_at);
        pacing.allowance(now) != usize::MAX
    };
    let (mut pacing, later) = (Pacing::default(), START + MICROSECOND);
    pacing.count(START, &entry(1, WINDOW_MIN, 0));
    assert_eq!((pacing.take_light_write(), pacing.take_light_write()), (Some(START), None));
    assert!(!is_paced(&mut pacing, later, later), "it is light itself");
    pacing.count(later, &entry(2, 1, 1 << 20));
    assert_eq!(pacing.take_light_write(), None);
    assert!(!is_paced(&mut pacing, later, START), "that write was its own");
    assert!(is_paced(&mut pacing, later, later));
    pacing.count(later + MEMORY, &entry(3, 1000, 0));
    assert!(!is_paced(&mut pacing, later + MEMORY, later), "that write is long ago");
    assert!(!is_paced(&mut pacing, later + 2 * MEMORY, later + 2 * MEMORY), "it is light again");
}

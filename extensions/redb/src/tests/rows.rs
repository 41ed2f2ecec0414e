//! What the user's code can reach, and its timers and migrations.

use std::ops::Bound::{Excluded, Included};

use quorate_consensus_api::Outbox;
use quorate_node::DiskQueryable;
use quorate_testkit::conformance;

use super::*;
use crate::rows::Scope;

#[test]
fn state_passes_conformance_suite() {
    let commands = || {
        let mut commands = sample_commands();
        commands.extend([
            command("bob", Change::Timer(1, Some(0))),
            command("ann", Change::Note(1, None)),
            Redb::<Accounts<2>>::acknowledge(1),
            command("ann", Change::Add(1)),
        ]);
        commands
    };
    conformance::disk_state_machine(Redb::<Accounts<2>>::open, commands, |state| {
        let digest = state.digest_view().unwrap().digest().unwrap();
        (
            digest,
            state.pending(9).unwrap(),
            state.next_timer().unwrap(),
        )
    });
}

#[test]
fn undeclared_key_fails_with_remedy_and_changes_nothing() {
    let state = Temporary::<Accounts>::new();
    state.run(command("bob", Change::Add(5)));
    let error = |change| state.apply_at(0, command("ann", change)).unwrap_err();
    assert_eq!(
        error(Change::Steal("bob".to_owned())).to_string(),
        "the key \"bob\" is not declared; return it from `State::keys`"
    );
    assert!(error(Change::Scan).to_string().contains("`Rows::list`"));
    let undeclared = state.query(Query::Undeclared("ann".to_owned(), "bob".to_owned()));
    assert!(undeclared.unwrap_err().contains("`State::query_keys`"));
    assert_eq!(state.query(Query::Total), Ok(5));
}

#[test]
fn list_and_scan_keep_their_bounds() -> Result<()> {
    let state = Temporary::<Accounts>::new();
    for key in ["a", "a\0", "b"] {
        state.run(command(key, Change::Add(1)));
        for id in [0, 1, 256, u64::MAX] {
            state.run(command(key, Change::Note(id, Some(String::new()))));
        }
    }
    state.read(|rows| {
        let ids = |bounds| -> Result<Vec<u64>> {
            let listed = rows.list(NOTES, "a", bounds)?;
            listed.rev().map(|row| Ok(row?.id)).collect()
        };
        assert_eq!(ids((Excluded(0), Included(u64::MAX)))?, [u64::MAX, 256, 1]);
        assert_eq!(ids((Included(0), Excluded(256)))?, [1, 0]);
        assert_eq!(ids((Included(256), Excluded(1)))?, [0; 0]);
        assert_eq!(rows.list(NOTES, "a", ..)?.count(), 4);
        let [a, b] = [&b"a"[..], b"b"];
        assert_eq!(rows.scan(SUMS, ..)?.count(), 3);
        assert_eq!(rows.scan(SUMS, a..b)?.count(), 2);
        assert_eq!(rows.scan(NOTES, ..=a)?.count(), 4);
        assert_eq!(rows.scan(NOTES, b..a)?.count(), 0);
        Ok(())
    })
}

#[test]
fn timer_that_is_moved_or_cancelled_after_proposal_does_not_fire() {
    let state = Temporary::<Accounts>::new();
    for timer in 1..=4 {
        state.run(command("ann", Change::Timer(timer, Some(10))));
    }
    let (due, fire) = state.next_timer().unwrap().unwrap();
    assert_eq!(due, LogTime(10));
    state.run(command("ann", Change::Timer(2, Some(11))));
    assert_eq!(state.run(command("ann", Change::Timer(3, None))), 1);
    for _ in 0..2 {
        state.apply_at(10, fire.clone()).unwrap();
    }
    let events = state.pending(9).unwrap();
    assert!(events.iter().map(|(_, it)| it.value).eq([1, 4]));
    assert_eq!(state.next_timer().unwrap().unwrap().0, LogTime(11));
}

#[test]
fn migration_converts_each_key_once_also_in_copy() {
    let state = Temporary::<Accounts<3>>::new();
    let fill = |rows: &mut Rows<'_, _>| {
        for key in 0..600_u32 {
            rows.put(SUMS, key.to_be_bytes(), &1)?;
            rows.put(NOTES, (key.to_be_bytes(), 0), &String::new())?;
        }
        Ok(Vec::new())
    };
    state.commit(0, fill).unwrap();
    let total_at = |state: &Temporary<_>, version| {
        state.commit(version, |_| Ok(Vec::new())).unwrap();
        state.query(Query::Total).unwrap()
    };
    let skipping = state.exported();
    let totals = [1, 2, 0, 3].map(|version| total_at(&state, version));
    assert_eq!(totals, [600, 60_000, 60_000, 60_000]);
    assert_eq!(total_at(&state.exported(), 3), 60_000);
    assert_ne!(skipping.digest(), state.digest());
    assert_eq!(total_at(&skipping, 3), 60_000);
    assert_eq!(skipping.digest(), state.digest());
}

#[test]
fn numbers_of_events_never_fall_and_commands_cannot_set_them() -> Result<()> {
    Temporary::<Accounts>::new().commit(0, |rows| {
        rows.continue_events_after(7)?;
        rows.emit("ann", &0)?;
        assert!(rows.continue_events_after(7).is_err());
        let rows = rows.within(Scope::of(["ann"], ""));
        assert!(rows.continue_events_after(9).is_err());
        Ok(Vec::new())
    })
}

//! Programs that have changed the type of a table, of the timers or of the events.

use quorate_consensus_api::{Outbox, Payload};
use quorate_node::DiskQueryable;
use quorate_partitions::{DiskPartition, KeyRange};

use super::*;
use crate::format::{EVENTS, RowType, TIMERS};

const CHANGED: &str = "this program has changed the type of";

fn write(
    state: &Temporary,
    write: impl FnOnce(&mut Rows<'_, Accounts>) -> Result<()>,
) -> Result<()> {
    state.commit(0, |rows| write(rows).map(|()| Vec::new()))
}

fn put<V: Payload>(state: &Temporary, value: V) -> Result<()> {
    write(state, |rows| rows.put(Table::<V>::new("s"), "ann", &value))
}

#[track_caller]
fn assert_refused<T>(result: Result<T>) {
    let error = result.err().unwrap().to_string();
    assert!(error.starts_with(CHANGED), "{error}");
}

#[test]
fn changed_type_is_refused_also_in_copy_and_after_page() -> Result<()> {
    let state = Temporary::new();
    // These bytes would decode as the `u64` 9.
    put(&state, -5_i64)?;
    let paged = Temporary::new();
    paged.run(state.copy_range(&KeyRange::all(), 99)?.unwrap().command);
    for state in [state.exported(), paged, state] {
        for query in [Query::Sum("ann".to_owned()), Query::Total] {
            assert!(state.query(query).unwrap_err().starts_with(CHANGED));
        }
        assert_refused(write(&state, |rows| rows.put(SUMS, "bob", &1)));
        assert_refused(write(&state, |rows| rows.remove(SUMS, "ann").map(drop)));
        assert_refused(state.read(|rows| rows.list(SUMS, "ann", ..).map(drop)));
        assert_refused(state.read(|rows| rows.get(Table::<i64, u64>::new("s"), ("ann", 0))));
        let table = Table::<i64>::new("s");
        write(&state, |rows| rows.remove(table, "ann").map(drop))?;
        assert_eq!(
            state.run(command("ann", Change::Add(1))),
            1,
            "no rows are left"
        );
    }
    Ok(())
}

#[test]
fn added_variant_passes_and_rolls_back_but_keeps_its_place() -> Result<()> {
    #[derive(Serialize, Deserialize)]
    enum First {
        Open(u8),
    }
    #[derive(Serialize, Deserialize)]
    enum Second {
        Open(u8),
        Closed(u8),
    }
    #[derive(Serialize, Deserialize)]
    enum Other {
        Open(u8),
        Closed(i8),
    }
    let state = Temporary::new();
    put(&state, First::Open(1))?;
    put(&state, Second::Closed(1))?;
    assert!(
        state
            .read(|rows| rows.get(Table::<First>::new("s"), "ann"))
            .is_err()
    );
    put(&state, First::Open(1))?;
    assert_refused(put(&state, Other::Open(1)));
    Ok(())
}

#[test]
fn changed_types_of_timers_and_events_are_refused() -> Result<()> {
    let state = Temporary::new();
    write(&state, |rows| {
        let writer = rows.writer()?;
        writer.declare(TIMERS, &RowType::of::<i8, ()>())?;
        writer.insert((TIMERS, b"ann", &[255]), &[0; 8])?;
        writer.declare(EVENTS, &RowType::of::<i8, u64>())?;
        writer.insert((EVENTS, b"ann", &1_u64.to_be_bytes()), &[255])
    })?;
    assert_refused(state.pending(1));
    let fire = state.next_timer()?.unwrap().1;
    let error = state.apply_at(0, fire).unwrap_err().to_string();
    assert!(
        error.starts_with(&format!("{CHANGED} the timers")),
        "{error}"
    );
    for change in [
        Change::Emit(0),
        Change::Timer(0, None),
        Change::Timer(0, Some(0)),
    ] {
        assert_refused(state.apply_at(0, command("ann", change)));
    }
    Ok(())
}

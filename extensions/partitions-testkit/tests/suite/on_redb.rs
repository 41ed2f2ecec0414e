//! States on redb pass both kinds of tests: the example `disk-partitions`, and a state with timers
//! and an outbox.

use disk_partitions::{Command, Operation, Texts};
use quorate::{ApplyContext, Raft};
use quorate_consensus_api::LogTime;
use quorate_partitions::Key;
use quorate_partitions_testkit::service::Service;
use quorate_partitions_testkit::{Random, conformance};
use quorate_redb::{Redb, Result, Rows, State, Table};

use crate::shop::any_key;

const RINGS: Table<u64> = Table::new("rings");

/// Alarms that each add an event when they ring.
struct Alarms;

impl State for Alarms {
    /// A key, and the delay of its new alarm in milliseconds.
    type Command = (Key, u64);
    /// The number of the key's alarms that have rung.
    type Response = u64;
    type Query = Key;
    type Answer = u64;
    type Timer = u64;
    type Event = u64;

    const INTERNAL_RESPONSE: u64 = 0;

    fn keys((key, _): &(Key, u64)) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [key]
    }

    fn query_keys(key: &Key) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [key]
    }

    fn apply(rows: &mut Rows<'_, Self>, at: ApplyContext, (key, delay): (Key, u64)) -> Result<u64> {
        rows.set_timer(&key, &delay, LogTime(at.time.0 + delay))?;
        Self::query(rows, key)
    }

    fn query(rows: &Rows<'_, Self>, key: Key) -> Result<u64> {
        Ok(rows.get(RINGS, key)?.unwrap_or(0))
    }

    fn on_timer(rows: &mut Rows<'_, Self>, _: ApplyContext, key: &[u8], delay: u64) -> Result<()> {
        let rings = Self::query(rows, key.into())?;
        rows.put(RINGS, key, &(rings + 1))?;
        rows.emit(key, &delay)
    }
}

#[test]
fn example_conforms() {
    let commands = || {
        let append = |key: &str| (key.into(), Operation::Append(key.to_owned()));
        let transaction =
            |keys: &[&str]| Command::Transaction(keys.iter().copied().map(append).collect()).into();
        [&["a"][..], &["a", "b"], &["b"], &["b", "a"], &["b"], &["a"]]
            .map(transaction)
            .into()
    };
    conformance::disk_partition(Texts::open, commands, |_| {
        ["a", "b"].map(|key| vec![key.into()]).into()
    });
}

#[test]
fn timers_and_outbox_on_redb_conform() {
    let commands = || {
        let random = &mut Random::new(0);
        let alarm = |_| (any_key(random, 2), random.below(100)).into();
        (0..12).map(alarm).collect()
    };
    conformance::disk_partition_with_outbox(Redb::<Alarms>::open, commands, |_| {
        vec!["a".into(), "b".into()]
    });
}

#[test]
#[ignore = "takes long"]
fn timers_and_outbox_on_redb_survive_splits_and_moves() {
    let service = Service::new_on_disk(
        Redb::<Alarms>::open,
        |random, _| (any_key(random, 12), random.below(3000)).into(),
        |random, _| any_key(random, 12),
    );
    crate::service::assert_covered(&service.with_outbox().simulate::<Raft>(0..1));
}

//! The mistakes of an operator who restores a table. After each mistake, the remedy that the error
//! names leads to the backup's state.

use std::io::Cursor;
use std::time::Duration;

use futures::executor::block_on;
use quorate_partitions::backup::{Error, Restored, Summary};

use super::backups::{append_to_all, lists_in, restore, take};
use super::clients::{KEYS, read_lists};
use super::history::Lists;
use super::world::{Backend, Scenario, World};

/// A verified backup.
struct Backup {
    summary: Summary,
    bytes: Vec<u8>,
}

/// The operator's files, and a new cluster.
struct Operator<'a> {
    right: &'a Backup,
    /// A later backup of the same table.
    other: &'a Backup,
    target: World,
}

/// A mistake, with its remedy. It ends once the right backup is restored.
type Slip = fn(&mut Operator<'_>);

const SLIPS: [(&str, Slip); 7] = [
    ("cancelled at each step", |it| {
        // The timeouts grow slowly, and each attempt continues the previous attempt.
        let attempts = (1..400).position(|step| {
            let is_over = it.restore_within(Duration::from_millis(7) * step);
            if let Some(lists) = it.visible_lists() {
                let is_empty = lists.values().all(Vec::is_empty);
                assert!(is_empty || lists == lists_in(&it.right.bytes), "{lists:?}");
            }
            is_over
        });
        assert!(attempts > Some(3), "{attempts:?}");
    }),
    ("interrupted by a power failure", |it| {
        it.interrupt(it.right);
        it.target.sim.crash_all();
        for host in it.target.sim.nodes() {
            it.target.sim.start(host);
        }
        it.target.sim.run_for(Duration::from_secs(5));
        assert_eq!(it.visible_lists(), None);
        it.expect(Restored::Now);
    }),
    ("interrupted with the wrong file", |it| {
        it.interrupt(it.other);
        it.expect_refusal(it.right, "abort");
        let id = it.other.summary.id();
        it.target.on(1, async move |app| {
            app.table.bulk_load(id).abort().await.unwrap();
        });
        it.expect(Restored::Now);
    }),
    ("repeated after success", |it| {
        it.expect(Restored::Now);
        let name = it.target.on(1, async |app| app.table.name("a"));
        it.target.sim.run_for(Duration::from_millis(100));
        it.visible_lists();
        it.expect(Restored::Earlier);
        let outcome = it
            .target
            .on(1, async move |app| app.table.outcome::<()>(&name).await);
        assert_eq!(outcome, Ok(None), "the names of the new table stay valid");
    }),
    ("another file after success", |it| {
        it.expect(Restored::Now);
        it.expect_refusal(it.other, "empty");
    }),
    ("truncated file", |it| {
        let half = &it.right.bytes[..it.right.bytes.len() / 2];
        assert!(matches!(
            block_on(Summary::verify(half)),
            Err(Error::File(_))
        ));
        it.expect(Restored::Now);
    }),
    ("target has data", |it| {
        append_to_all(&mut it.target, 9);
        it.expect_refusal(it.right, "empty");
        it.target = new_cluster(2);
        it.expect(Restored::Now);
    }),
];

impl Operator<'_> {
    /// Restores the right backup.
    #[track_caller]
    fn expect(&mut self, outcome: Restored) {
        let Backup { summary, bytes } = self.right;
        assert_eq!(restore(&mut self.target, summary, bytes).unwrap(), outcome);
    }

    /// Checks that the restore of `backup` fails with `words`, and changes nothing.
    #[track_caller]
    fn expect_refusal(&mut self, backup: &Backup, words: &str) {
        let before = self.visible_lists();
        let error = restore(&mut self.target, &backup.summary, &backup.bytes).unwrap_err();
        assert!(
            error.to_string().contains(words) && !error.may_have_happened(),
            "{error}"
        );
        assert_eq!(self.visible_lists(), before);
    }

    /// Returns true if the restore has ended before `timeout`.
    fn restore_within(&mut self, timeout: Duration) -> bool {
        let summary = self.right.summary.clone();
        let bytes = Cursor::new(self.right.bytes.clone());
        let outcome = self.target.sim.call(2, async move |app, process| {
            let admin = app.partitions.unwrap().admin();
            let restore = app.table.restore_through(&admin, &summary, bytes);
            process.timeout(timeout, restore).await
        });
        matches!(outcome, Some(Some(Ok(_))))
    }

    /// Restores a file whose last byte becomes unreadable.
    fn interrupt(&mut self, Backup { summary, bytes }: &Backup) {
        let outcome = restore(&mut self.target, summary, &bytes[..bytes.len() - 1]);
        assert!(
            matches!(outcome, Err(Error::Incomplete { .. })),
            "{outcome:?}"
        );
    }

    /// Returns all keys, or `None` if the table does not serve them.
    fn visible_lists(&mut self) -> Option<Lists> {
        self.target.read(3, 0..KEYS).ok()
    }
}

fn new_cluster(seed: u64) -> World {
    World::new(Scenario::new(Backend::Raft, seed))
}

fn back_up(source: &mut World) -> Backup {
    let taken = source.sim.call(1, async |app, process| {
        take(&app, &process, Duration::ZERO).await
    });
    let (summary, bytes) = taken.unwrap().unwrap();
    Backup { summary, bytes }
}

#[test]
fn restore_of_table_after_each_slip_ends_with_right_state() {
    let mut source = new_cluster(1);
    append_to_all(&mut source, 1);
    let right = back_up(&mut source);
    append_to_all(&mut source, 2);
    let other = back_up(&mut source);
    for (name, slip) in SLIPS {
        println!("{name}");
        let mut operator = Operator {
            right: &right,
            other: &other,
            target: new_cluster(2),
        };
        // All simulations begin at the same wall time.
        operator.target.sim.run_for(source.sim.now());
        slip(&mut operator);
        assert_eq!(
            operator.visible_lists(),
            Some(lists_in(&right.bytes)),
            "{name}"
        );
    }
}

/// The old table had another state at that timestamp.
#[test]
fn read_at_old_timestamp_after_backup_is_refused_by_restored_table() {
    let mut source = new_cluster(1);
    append_to_all(&mut source, 1);
    let backup = back_up(&mut source);
    source.sim.run_for(Duration::from_millis(100));
    append_to_all(&mut source, 2);
    let issued = source.on(1, async |app| app.table.now());
    let mut target = new_cluster(2);
    target.sim.run_for(source.sim.now());
    restore(&mut target, &backup.summary, &backup.bytes).unwrap();
    let read = target.on(1, async move |app| {
        read_lists(&app.table, &[0], Some(issued)).await
    });
    assert!(
        matches!(read, Err(crate::Error::Collected { .. })),
        "{read:?}"
    );
}

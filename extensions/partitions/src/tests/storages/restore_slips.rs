//! The mistakes of an operator who restores an older backup of plain partitions. After each
//! mistake, the remedy that the error names leads to the backup's state.

use std::io::Cursor;
use std::time::Duration;

use futures::executor::block_on;
use futures::future::join_all;

use super::Disk;
use super::cluster::{Storage, StorageSimulation};
use super::prices::{Prices, all_at};
use super::versions::{CENTS, EUROS, install};
use crate::Key;
use crate::backup::{Error, Summary};
use crate::tests::actors::all_keys;
use crate::tests::backups::restore_until_split;
use crate::tests::table::{Lookup, Rows};
use crate::tests::world::SECOND;

/// The operator's files, and a new cluster that runs [`CENTS`].
struct Operator<'a, S: Storage> {
    files: &'a Files,
    target: StorageSimulation<S>,
}

/// The backups that an operator may pick.
struct Files {
    /// Two ranges with euros.
    right: Vec<u8>,
    /// A later backup of the same cluster.
    other: Vec<u8>,
    /// A backup with the other kind of storage.
    other_storage: Vec<u8>,
}

/// A mistake, with its remedy. It ends once the right backup is restored.
type Slip<S> = fn(&mut Operator<'_, S>);

fn slips<S: Storage>() -> [(&'static str, Slip<S>); 12] {
    [
        ("cancelled at each step", |it| {
            // The timeouts grow slowly, and each attempt continues the previous attempt.
            let mut has_stopped = false;
            let attempts = (1..400).position(|step| {
                let is_over = it.restore_within(Duration::from_millis(4) * step);
                let answers = it.answers(all_keys().collect());
                has_stopped |= answers.len() < all_keys().count();
                let is_restored = |rows: &Rows| rows.values().eq([&vec![500]]);
                let is_right = |rows: &Rows| is_restored(rows) || (!has_stopped && rows.is_empty());
                assert!(answers.iter().all(is_right), "step {step}: {answers:?}");
                is_over
            });
            assert!(attempts > Some(3), "{attempts:?}");
        }),
        ("cancelled while it splits, and aborted", |it| {
            it.cancel_during_split();
            it.target.world.sim.run_for(5 * SECOND);
            it.target.restart_all();
            assert_eq!(it.target.world.map(1).partitions().len(), 2);
            assert_eq!(it.answers(all_keys().collect()), []);
            it.abort(&it.files.right).unwrap();
            assert_eq!(it.target.rows(), Rows::new());
            it.restore();
        }),
        ("interrupted by a power failure", |it| {
            it.interrupt(&it.files.right);
            it.target.restart_all();
            assert_eq!(it.visible_rows(), Rows::new());
            it.restore();
        }),
        ("interrupted with the wrong file", |it| {
            it.interrupt(&it.files.other);
            it.expect_refusal(&it.files.right, "finish or abort");
            let error = it.abort(&it.files.right).unwrap_err();
            assert!(error.to_string().contains("another backup"), "{error}");
            it.abort(&it.files.other).unwrap();
            it.restore();
        }),
        ("repeated after success", |it| {
            it.restore();
            it.expect_refusal(&it.files.right, "restored earlier");
        }),
        ("aborted after success", |it| {
            it.restore();
            it.abort(&it.files.right).unwrap_err();
        }),
        ("another file after success", |it| {
            it.restore();
            it.expect_refusal(&it.files.other, "already serves another backup");
        }),
        ("truncated or wrong file", |it| {
            let right = &it.files.right;
            it.expect_refusal(&right[..right.len() - 1], "cut off");
            it.expect_refusal(&right[..right.len() / 2], "cut off");
            it.expect_refusal(b"QRMBACK\n and so on", "cut off");
            it.expect_refusal(b"# no backup", "not a backup");
            it.restore();
        }),
        ("other kind of storage", |it| {
            it.expect_refusal(&it.files.other_storage, "on disk");
            it.restore();
        }),
        ("program older than the backup", |it| {
            it.restore();
            let newer = it.target.take_backup();
            it.target = StorageSimulation::running(EUROS, 1);
            it.expect_refusal(&newer, "version 2");
            install(CENTS, [1]);
            it.target.restart_all();
            it.target.restore(&newer).unwrap();
        }),
        ("target has data", |it| {
            it.target.append(vec!["z".into()], 1);
            it.expect_refusal(&it.files.right, "new cluster");
            it.target = StorageSimulation::running(CENTS, 1);
            it.restore();
        }),
        ("target has another boundary", |it| {
            it.target.split("c");
            it.expect_refusal(&it.files.right, "without that boundary");
            it.target = StorageSimulation::running(CENTS, 1);
            it.restore();
        }),
    ]
}

impl<S: Storage> Operator<'_, S> {
    fn restore(&mut self) {
        self.target.restore(&self.files.right).unwrap();
    }

    /// Returns true if the restore has ended before `timeout`.
    fn restore_within(&mut self, timeout: Duration) -> bool {
        let summary = summary_of(&self.files.right);
        let backup = Cursor::new(self.files.right.clone());
        let outcome = self.target.world.on(1, async move |actor| {
            let admin = actor.partitions.admin();
            let restore = admin.restore_with_outcome(&summary, backup);
            actor.process.timeout(timeout, restore).await
        });
        matches!(outcome, Some(Ok(_)))
    }

    /// Cancels a restore once the map has its split.
    fn cancel_during_split(&mut self) {
        let backup = Cursor::new(self.files.right.clone());
        self.target.world.on(1, async move |actor| {
            restore_until_split(&actor, backup, 1).await;
        });
    }

    /// Restores a file that becomes unreadable in its last partition.
    fn interrupt(&mut self, backup: &[u8]) {
        let summary = summary_of(backup);
        let cut = Cursor::new(backup[..backup.len() - 30].to_vec());
        let outcome = self.target.world.on(1, async move |actor| {
            actor.partitions.admin().restore(&summary, cut).await
        });
        assert!(
            matches!(outcome, Err(Error::Incomplete { .. })),
            "{outcome:?}"
        );
    }

    fn abort(&mut self, backup: &[u8]) -> Result<(), Error> {
        let summary = summary_of(backup);
        self.target.world.on(1, async move |actor| {
            actor.partitions.admin().abort_restore(&summary).await
        })
    }

    /// Checks that the restore of `backup` fails with `words`, and changes nothing.
    #[track_caller]
    fn expect_refusal(&mut self, backup: &[u8], words: &str) {
        let before = (self.visible_rows(), self.target.world.map(1));
        let error = self.target.restore(backup).unwrap_err();
        assert!(
            error.to_string().contains(words) && !error.may_have_happened(),
            "{error}"
        );
        assert_eq!((self.visible_rows(), self.target.world.map(1)), before);
    }

    /// Returns the rows that the partitions serve at once.
    fn visible_rows(&mut self) -> Rows {
        let keys = all_keys().chain(["z".into()]).collect();
        self.answers(keys).into_iter().flatten().collect()
    }

    /// Reads each of `keys`, and returns the answers that arrive at once.
    fn answers(&mut self, keys: Vec<Key>) -> Vec<Rows> {
        self.target.world.on(1, async |actor| {
            let read = |key| {
                let query = actor.partitions.query(Lookup::Last(key));
                actor.process.timeout(SECOND / 4, query)
            };
            let answers = join_all(keys.into_iter().map(read)).await;
            answers.into_iter().flatten().flatten().collect()
        })
    }
}

fn summary_of(backup: &[u8]) -> Summary {
    block_on(Summary::verify(backup)).unwrap()
}

fn check_slips<S: Storage, Other: Storage>() {
    let mut source = StorageSimulation::<S>::with_euros(1);
    source.split("i");
    let right = source.take_backup();
    source.append(vec!["a".into()], 6);
    let files = Files {
        right,
        other: source.take_backup(),
        other_storage: StorageSimulation::<Other>::with_euros(1).take_backup(),
    };
    for (name, slip) in slips::<S>() {
        println!("{name}");
        let mut operator = Operator {
            files: &files,
            target: StorageSimulation::running(CENTS, 1),
        };
        slip(&mut operator);
        assert_eq!(operator.target.rows(), all_at(500), "{name}");
    }
}

#[test]
fn restore_in_memory_after_each_slip_ends_with_right_state() {
    check_slips::<Prices, Disk>();
}

#[test]
fn restore_on_disk_after_each_slip_ends_with_right_state() {
    check_slips::<Disk, Prices>();
}

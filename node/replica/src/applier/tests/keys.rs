//! Tests of idempotency keys, in memory and on disk.
//!
//! `keys/data/<commit>` has what that commit wrote, and every later version must read it. To write
//! the data of a new format, run the tests with `QUORATE_WRITE_DATA=<directory>`.

mod counter;

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex};

use quorate_consensus_api::Prng;
use quorate_consensus_api::internal::database::Database;
use quorate_lock::lock;

use self::counter::{Counter, Disk, response};
use super::*;
use crate::applier::keys::KEY_RETENTION;
use crate::format::request_header::KeyHeader;
use crate::reply::BoxedReply;
use crate::reply::KeyedReply::{self, Applied, KeyReused, Replayed, TooManyKeys};

const RETENTION_MS: u64 = KEY_RETENTION.as_millis() as u64;

/// Limits under which both queues have several pages, and reuse their records.
const SMALL: &KeyLimits = &KeyLimits {
    implied_keys_max: 100,
    responses_bytes_max: 3 * 4096,
    response_bytes_max: 5000,
    ring_pages: 4,
    large_ring_pages: 16,
    emptied_pages_max: 1,
};

/// A key, and a command of [`Counter`].
type Keyed = (u64, u64);

fn open(machine: Counter, limits: &'static KeyLimits) -> Result<Applier<Counter>, Failure> {
    let mut applier = Applier::new(machine, voters(&[1]));
    applier.erased_mut().keys = Keys::new(limits);
    applier.erased_mut().open_database()?;
    Ok(applier)
}

/// Returns an applier whose first entry has agreed on keys.
fn agreed(machine: Counter, limits: &'static KeyLimits) -> Applier<Counter> {
    let mut applier = open(machine, limits).unwrap();
    let agreement = Entry {
        kind: EntryKind::Sessions,
        count: 1,
        body: ClusterVersion::BASELINE.agreement(ClusterId([1; 16])),
        ..entry(1, 0, &[])
    };
    applier.apply(&agreement, drop).unwrap();
    applier
}

/// Returns the next entry for `applier`.
fn keyed_entry(
    applier: &Applier<Counter>,
    time: u64,
    keys_max: Option<u32>,
    commands: &[Keyed],
) -> Entry {
    let mut body = BytesMut::new();
    for (key, len) in commands {
        let command = len.into_bytes().unwrap();
        let header = RequestHeader::Keyed(KeyHeader::new(&key.to_le_bytes(), &command), keys_max);
        header.push(&mut body, &command).unwrap();
    }
    Entry {
        kind: EntryKind::Sessions,
        count: commands.len() as u32,
        body: body.freeze(),
        ..entry(applier.applied().0 + 1, time, &[])
    }
}

fn apply(applier: &mut Applier<Counter>, time: u64, commands: &[Keyed]) -> Vec<KeyedReply> {
    apply_with_limit(applier, time, None, commands)
}

fn apply_with_limit(
    applier: &mut Applier<Counter>,
    time: u64,
    keys_max: Option<u32>,
    commands: &[Keyed],
) -> Vec<KeyedReply> {
    let entry = keyed_entry(applier, time, keys_max, commands);
    let replies = applier.erased_mut().apply_all(&[entry], &|_| true).unwrap();
    let keyed = |reply: BoxedReply| match reply {
        Reply::Answer(mut response) => (*response).take(),
        Reply::Session(_) => panic!("a reply of a session"),
    };
    replies.into_iter().flatten().map(keyed).collect()
}

/// The specification of the keys, which scans a list.
#[derive(Default)]
struct Model {
    /// The key, the time and the response's length of each applied command.
    applied: Vec<(u64, u64, u64)>,
}

impl Model {
    fn remembered(&self, now: u64) -> Range<usize> {
        let is_expired = |(_, time, _): &(u64, u64, u64)| time + RETENTION_MS < now;
        self.applied.partition_point(is_expired)..self.applied.len()
    }

    fn apply(&mut self, now: u64, keys_max: Option<u32>, (key, len): Keyed) -> KeyedReply {
        let keys_max = keys_max.unwrap_or(SMALL.implied_keys_max) as usize;
        let fits = |len: &u64| *len <= SMALL.response_bytes_max as u64;
        match self.remembered(now).find(|at| self.applied[*at].0 == key) {
            Some(at) if self.applied[at].2 != len => KeyReused,
            Some(at) => {
                let lens = self.applied[at..].iter().map(|(.., len)| *len);
                let is_recent = lens.filter(fits).sum::<u64>() <= SMALL.responses_bytes_max;
                let is_cached = len == 0 || fits(&len) && is_recent;
                Replayed(is_cached.then(|| response(at as u64 + 1, len)))
            }
            None if self.remembered(now).len() >= keys_max => TooManyKeys,
            None => {
                self.applied.push((key, now, len));
                Applied(Some(response(self.applied.len() as u64, len)))
            }
        }
    }
}

fn random_command(prng: &mut Prng, keys: u64) -> Keyed {
    let key = prng.below(keys);
    let len = [0, 1, 8, 30, 200, 4096, 5000, 5001][(key % 8) as usize];
    (key, len + u64::from(prng.below(20) == 0))
}

/// Returns a new applier with the state of `source`.
fn restored(source: &Applier<Counter>, machine: Counter) -> Applier<Counter> {
    let (mark, bytes) = write_snapshot(source);
    let state_at = SnapshotHeader::len_with_sessions(&bytes).unwrap() as usize;
    let mut state = Counter::default();
    state.restore(&mut &bytes[state_at..]).unwrap();
    assert_eq!(state.count, source.machine().count);
    let mut applier = open(machine, SMALL).unwrap();
    applier.restore(mark, &mut &bytes[..]).unwrap();
    applier
}

#[test]
fn keys_with_random_retries_restores_and_restarts_match_model() {
    let mut kinds = BTreeSet::new();
    for seed in 0..12 {
        let mut prng = Prng::of(seed, NodeId(1));
        let mut model = Model::default();
        let mut disk = Disk::default();
        let mut in_memory = agreed(Counter::default(), SMALL);
        let mut on_disk = agreed(disk.view(), SMALL);
        let mut now = 0;
        for step in 0..400 {
            match prng.below(40) {
                0 | 1 => in_memory = restored(&in_memory, Counter::default()),
                2..=7 => on_disk = open(disk.view(), SMALL).unwrap(),
                8 => {
                    disk = Disk::default();
                    on_disk = restored(&in_memory, disk.view());
                }
                9 => {
                    // The database falls behind, and is replaced.
                    apply(&mut in_memory, now, &[]);
                    let (mark, bytes) = write_snapshot(&in_memory);
                    on_disk.restore(mark, &mut &bytes[..]).unwrap();
                }
                10 | 11 => now += RETENTION_MS / 4 * prng.below(6) + prng.below(2),
                _ => {}
            }
            // With some seeds, members with different limits propose, and the keys outgrow their ring.
            let (keys, commands_max, keys_max) = match seed {
                0..10 => (150, 12, None),
                _ => (
                    1500,
                    40,
                    [None, Some(20), Some(700), Some(700)][prng.below(4) as usize],
                ),
            };
            let commands: Vec<_> = (0..prng.below(commands_max))
                .map(|_| random_command(&mut prng, keys))
                .collect();
            let expected: Vec<_> = commands
                .iter()
                .map(|it| model.apply(now, keys_max, *it))
                .collect();
            // Log time never decreases, so an earlier timestamp changes nothing.
            let time = now - u64::from(now > 0 && in_memory.log_time().0 == now) * prng.below(2);
            for applier in [&mut in_memory, &mut on_disk] {
                let replies = apply_with_limit(applier, time, keys_max, &commands);
                assert!(replies == expected, "seed {seed}, step {step}");
                assert_eq!(applier.erased().key_count(), model.remembered(now).len());
                let index = applier.applied();
                for (offset, reply) in (0..).zip(&expected) {
                    let position = ChangePosition { index, offset };
                    let is_skipped = applier.erased().skipped().contains(position);
                    assert_eq!(is_skipped, !matches!(reply, Applied(_)));
                }
            }
            assert_eq!(in_memory.machine().count, model.applied.len() as u64);
            assert_eq!(disk.view().count, model.applied.len() as u64);
            kinds.extend(expected.iter().map(|reply| match reply {
                Applied(_) => 0,
                Replayed(Some(_)) => 1,
                Replayed(None) => 2,
                KeyReused => 3,
                _ => 4,
            }));
        }
    }
    assert_eq!(kinds.len(), 5, "the seeds reach each kind of reply");
}

#[test]
fn transaction_with_many_keys_writes_few_bytes_and_expiry_frees_all() {
    let disk = Disk::default();
    let mut applier = agreed(disk.view(), &KeyLimits::CURRENT);
    for key in 0..3000 {
        apply(&mut applier, 0, &[(key, 100)]);
        assert!(lock(&disk.0).written_bytes < 3 * 4096, "key {key}");
    }
    let stored_bytes = || lock(&disk.0).records.values().map(Vec::len).sum::<usize>();
    assert!(stored_bytes() > 3000 * 148);
    applier
        .apply(&entry(3002, RETENTION_MS + 1, &[1]), drop)
        .unwrap();
    assert_eq!(applier.erased().key_count(), 0);
    assert!(stored_bytes() < 3 * 4096);
}

#[test]
fn keys_beyond_their_ring_move_no_page_and_are_emptied_in_steps() {
    let disk = Disk::default();
    let format = || lock(&disk.0).records[&1][0];
    let pages = || {
        let content = lock(&disk.0);
        let records = content.records.range(0x4000_0000..0x5000_0000);
        records.filter(|(_, page)| !page.is_empty()).count()
    };
    let mut applier = agreed(disk.view(), SMALL);
    let mut now = 0;
    // The first round leaves positions that have wrapped around in the ring.
    for (round, count) in [250, 250, 1280, 1280, 1280].into_iter().enumerate() {
        let keys: Vec<_> = (0..count).map(|key| (key, 0)).collect();
        for some in keys.chunks(10) {
            let replies = apply_with_limit(&mut applier, now, Some(u32::MAX), some);
            assert!(replies.iter().all(|reply| matches!(reply, Applied(_))));
            assert!(lock(&disk.0).written_bytes < 3 * 4096);
        }
        assert_eq!(format(), if count == 250 { 1 } else { 2 });
        applier = open(disk.view(), SMALL).unwrap();
        let replies = apply(&mut applier, now, &keys);
        assert!(replies.iter().all(|reply| matches!(reply, Replayed(_))));
        let statistics = applier.erased_mut().take_statistics().unwrap();
        assert_eq!(statistics.key_fill, KeyFill::Above);
        if count == 1280 {
            let beyond_large_ring =
                apply_with_limit(&mut applier, now, Some(u32::MAX), &[(5000, 0)]);
            assert_eq!(beyond_large_ring, [TooManyKeys]);
        }
        now += RETENTION_MS + 1;
        let before = pages();
        apply(&mut applier, now, &[]);
        assert_eq!(applier.erased().key_count(), 0, "round {round}");
        assert!(count == 250 || pages() == before - 1, "round {round}");
    }
    for _ in 0..16 {
        applier = open(disk.view(), SMALL).unwrap();
        apply(&mut applier, now, &[]);
    }
    assert!(pages() <= 1);
}

#[test]
fn snapshot_written_after_later_commands_has_only_earlier_keys() {
    let mut applier = agreed(Counter::default(), SMALL);
    apply(&mut applier, 0, &[(1, 8)]);
    let (_, at_once) = write_snapshot(&applier);
    let point = applier.snapshot().unwrap();
    apply(&mut applier, RETENTION_MS + 1, &[(2, 8)]);
    let mut later = Vec::new();
    point.write_to(&mut later).unwrap();
    assert_eq!(later, at_once);
}

#[test]
fn keys_beyond_their_limits_evict_no_session() {
    let mut applier = agreed(Counter::default(), SMALL);
    let open = SessionOp::Open {
        idle_max_ms: RETENTION_MS,
    };
    let opened = replies(&mut applier, &in_session(2, 0, &[(open, 0)]));
    let [Ok(SessionAnswer::Opened(session))] = opened[..] else {
        panic!("no session")
    };
    let op = SessionOp::Command {
        session,
        sequence: 1,
        acknowledged: 1,
    };
    let first = replies(&mut applier, &in_session(3, 0, &[(op, 8)]));
    let many: Vec<_> = (0..200).map(|key| (key, 5000)).collect();
    assert_eq!(apply(&mut applier, 0, &many).pop(), Some(TooManyKeys));
    let mut applier = restored(&applier, Counter::default());
    assert_eq!(replies(&mut applier, &in_session(5, 0, &[(op, 8)])), first);
}

#[test]
fn key_without_agreement_or_with_persistent_machine_is_refused() {
    let persistent = Counter {
        persisted: Some(Index::ZERO),
        ..Counter::default()
    };
    let without_level = open(Counter::default(), SMALL).unwrap();
    for mut applier in [without_level, agreed(persistent, SMALL)] {
        let entry = keyed_entry(&applier, 0, None, &[(1, 8)]);
        let replies = replies(&mut applier, &entry);
        assert!(matches!(replies[..], [Err(Error::Refused { .. })]));
        assert_eq!(applier.machine().count, 0);
    }
}

#[test]
fn damaged_keys_in_snapshot_or_records_fail_without_panic() {
    let disk = Disk::default();
    let mut in_memory = agreed(Counter::default(), SMALL);
    let mut on_disk = agreed(disk.view(), SMALL);
    let commands = [(1, 8), (2, 0), (3, 30)];
    apply(&mut in_memory, 0, &commands);
    apply(&mut on_disk, 0, &commands);
    let (mark, snapshot) = write_snapshot(&in_memory);
    let state_at = SnapshotHeader::len_with_sessions(&snapshot).unwrap() as usize;
    for at in 0..state_at {
        let mut applier = open(Counter::default(), SMALL).unwrap();
        assert!(applier.restore(mark.clone(), &mut &snapshot[..at]).is_err());
        let mut flipped = snapshot.clone();
        flipped[at] ^= 0xff;
        if applier.restore(mark.clone(), &mut &flipped[..]).is_ok() {
            apply(&mut applier, 0, &commands);
            apply(&mut applier, u64::MAX, &commands);
        }
    }
    let records = lock(&disk.0).records.clone();
    for (key, record) in &records {
        lock(&disk.0)
            .records
            .insert(*key, record[..record.len() - 1].to_vec());
        let failure = open(disk.view(), SMALL).err().unwrap();
        assert!(failure.0.contains(&format!("record {key} ")), "{failure}");
        lock(&disk.0).records.insert(*key, record.clone());
    }
}

/// The commands of the stored data. The first expires before the others are applied.
const STORED: [Keyed; 5] = [(1, 30), (2, 8), (3, 0), (4, 4100), (5, 2 << 20)];

/// Writes a snapshot and a database with the keys of [`STORED`].
#[allow(clippy::disallowed_methods, reason = "test data")]
fn write_data(to: &Path) {
    let disk = Disk::default();
    let mut appliers = [Counter::default(), disk.view()].map(|it| agreed(it, &KeyLimits::CURRENT));
    for applier in &mut appliers {
        apply(applier, 0, &STORED[..1]);
        apply(applier, RETENTION_MS + 1, &STORED[1..]);
    }
    fs::create_dir_all(to).unwrap();
    fs::write(to.join("snapshot"), write_snapshot(&appliers[0]).1).unwrap();
    let database = postcard::to_stdvec(&*lock(&disk.0)).unwrap();
    fs::write(to.join("database"), database).unwrap();
}

#[test]
#[allow(clippy::disallowed_methods, reason = "test data")]
fn stored_keys_of_every_format_are_remembered() {
    if let Some(directory) = std::env::var_os("QUORATE_WRITE_DATA") {
        write_data(directory.as_ref());
    }
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/applier/tests/keys/data");
    let commits: Vec<_> = fs::read_dir(data).unwrap().collect();
    assert!(!commits.is_empty());
    for commit in commits {
        let commit = commit.unwrap().path();
        let read = |name| fs::read(commit.join(name)).unwrap();
        let mut in_memory = open(Counter::default(), &KeyLimits::CURRENT).unwrap();
        let mark = SnapshotMark {
            index: Index(3),
            ..SnapshotMark::default()
        };
        in_memory.restore(mark, &mut &read("snapshot")[..]).unwrap();
        let content = postcard::from_bytes(&read("database")).unwrap();
        let disk = Disk(Arc::new(Mutex::new(content)));
        for mut applier in [in_memory, open(disk.view(), &KeyLimits::CURRENT).unwrap()] {
            let expected = [
                Applied(Some(response(6, 30))),
                Replayed(Some(response(2, 8))),
                Replayed(Some(response(3, 0))),
                Replayed(Some(response(4, 4100))),
                Replayed(None),
            ];
            assert!(
                apply(&mut applier, 2 * RETENTION_MS + 1, &STORED) == expected,
                "the responses differ"
            );
            apply(&mut applier, 2 * RETENTION_MS + 2, &[]);
            assert_eq!(applier.erased().key_count(), 1);
        }
    }
}

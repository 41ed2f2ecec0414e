//! Tests of the files of archives: their encoding, their damage, and their pruning.

mod head;

use std::fs;

use bytes::{BufMut, Bytes};
use futures::FutureExt;
use quorate_consensus_api::{
    ChangePosition, ClusterName, EntryKind, Generation, LogTime, Membership, NodeId, Prng,
    ProposalId,
};
use quorate_replica::ClusterVersion;
use quorate_serde_check::PayloadSchema;
use tempfile::TempDir;

use super::entry_file::EntryFile;
use super::writer::ArchiveWriter;
use super::*;
use crate::handle::archive::ArchiveTail;
use crate::recovery::backup::BackupInfo;
use crate::recovery::backup::format::BackupWriter;
use crate::recovery::history::{Loss, entries_until};

const CLUSTER: ClusterId = ClusterId(*b"0123456789abcdef");
const OTHER_CLUSTER: ClusterId = ClusterId([9; 16]);
/// An index shortly before the end of a subdirectory.
const START: u64 = layout::DIRECTORY_ENTRIES - 20;

/// Returns the entry `index`, whose log time equals its index.
fn entry(index: u64) -> Entry {
    let body = Bytes::from(vec![index as u8; index as usize % 7]);
    let proposal = ProposalId::default();
    Entry {
        index: Index(index),
        ..Entry::new(EntryKind::Digest, 0, proposal, LogTime(index), body)
    }
}

fn tail(index: u64, is_linked: bool) -> ArchiveTail {
    ArchiveTail {
        index: Index(index),
        checksum: is_linked.then(|| entry(index).checksum),
        time: LogTime(index),
    }
}

fn file(cluster: ClusterId, tail: ArchiveTail, last: u64) -> EntryFile {
    let mut file = EntryFile::after(cluster, GroupId(7), tail);
    assert!((tail.index.0 + 1..=last).all(|index| file.push(entry(index))));
    file
}

/// Returns a backup whose state spans two chunks if `is_large`.
fn backup(cluster: ClusterId, index: u64, is_large: bool) -> Vec<u8> {
    backup_at(cluster, index, is_large, LogTime(index))
}

fn backup_at(cluster: ClusterId, index: u64, is_large: bool, taken_at: LogTime) -> Vec<u8> {
    let mut state = Vec::new();
    state.put_u64_le(3);
    state.put_u64_le(index);
    state.put_u32_le(25);
    state.put_u64_le(1);
    state.put_slice(&cluster.0);
    state.resize(if is_large { 1_100_000 } else { 99 }, 0);
    let info = BackupInfo {
        cluster: ClusterName::new("x").unwrap(),
        group: None,
        is_local: false,
        engine: "raft".to_owned(),
        service: "x".to_owned(),
        index: Index(index),
        log_time: LogTime(index),
        taken_at,
        membership: Membership::of_voters([NodeId(1)]).unwrap(),
        version: ClusterVersion::default(),
        state_bytes: state.len() as u64,
        checksum: 0,
    };
    let mut bytes = Vec::new();
    let writing = async {
        let schema = PayloadSchema::decode(&Bytes::new());
        let mut writer = BackupWriter::begin(&mut bytes, &info, &schema).await?;
        writer.append(&state).await?;
        writer.finish().await
    };
    writing.now_or_never().unwrap().unwrap();
    bytes
}

/// An archive in a temporary directory.
struct Fixture {
    writer: ArchiveWriter,
    layout: Layout,
    _directory: TempDir,
}

impl Fixture {
    fn new() -> Self {
        let directory = TempDir::new().unwrap();
        let root = directory.path().join("archive");
        Self {
            writer: ArchiveWriter::open(&root).unwrap(),
            layout: Layout {
                root,
                cluster: CLUSTER,
            },
            _directory: directory,
        }
    }

    /// Returns an archive with bases at 10, 25 and 40, and files of 10 entries up to 50.
    fn regular() -> Self {
        let fixture = Self::new();
        for index in [10, 25, 40] {
            fixture.add_base(index, true);
        }
        for after in [10, 20, 30, 40] {
            fixture.add(&file(CLUSTER, tail(after, after > 10), after + 10));
        }
        fixture
    }

    fn add_base(&self, index: u64, is_large: bool) -> PathBuf {
        let path = self.layout.base(Index(index));
        fs::write(&path, backup(CLUSTER, index, is_large)).unwrap();
        path
    }

    /// Writes a file without the syncs of the writer.
    fn add(&self, file: &EntryFile) -> PathBuf {
        let path = self.layout.entries(&file.header.span);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, file.encode()).unwrap();
        path
    }

    fn path(&self, after: u64, last: u64) -> PathBuf {
        let file = file(CLUSTER, tail(after, true), last);
        self.layout.entries(&file.header.span)
    }

    fn open(&self) -> Archive {
        Archive::open(&self.layout.root).unwrap()
    }

    /// Restores the state after the entry `last`, and returns the index of its base.
    fn restore(&self, last: u64) -> Result<u64, HistoryError> {
        let mut archive = self.open();
        let until = Until::Position(ChangePosition::after_entry(Index(last)));
        let base = archive.base(until)?.index();
        let pieces: Result<Vec<_>, _> = entries_until(archive, base, until).collect();
        let expected: Vec<_> = (base.0 + 1..=last).map(entry).collect();
        assert_eq!(pieces?.concat(), expected);
        Ok(base.0)
    }

    fn check(&self) -> ArchiveSurvey {
        self.open().check(|_| ()).unwrap()
    }

    fn prune(&self, cutoff: u64) -> usize {
        let cancellation = Cancellation::default();
        self.writer.prune(LogTime(cutoff), &cancellation).unwrap()
    }
}

/// Returns the last entry of the first state and of the last state in each range.
fn ranges(survey: &ArchiveSurvey) -> Vec<(u64, u64)> {
    let ends = |range: &ArchiveRange| (range.first.index.0 - 1, range.last.index.0 - 1);
    survey.ranges.iter().map(ends).collect()
}

fn damage_end(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(path, bytes).unwrap();
}

#[test]
fn entry_file_has_documented_bytes() {
    let mut expected = b"QRMARCH\n\x01\0\0\x000123456789abcdef\x07\0\0\0".to_vec();
    for number in [5, 6, 6] {
        expected.put_u64_le(number);
    }
    expected.put_u8(1);
    expected.put_u32_le(entry(4).checksum);
    for index in [5, 6] {
        quorate_consensus_api::record::encode(&entry(index), &mut expected);
    }
    expected.put_u32_le(crc32c::crc32c(&expected));
    let file = file(CLUSTER, tail(4, true), 6);
    assert_eq!(file.encode(), expected);
    let name = "00000000000000000005-00000000000000000006-6.entries";
    assert_eq!(file.header.span.name(), name);
}

#[test]
fn entry_file_round_trips_and_rejects_any_damage() {
    for seed in 0..500 {
        let mut random = Prng(seed);
        let after = random.below(1 << 40);
        let last = after + 1 + random.below(5);
        let file = file(CLUSTER, tail(after, seed % 2 == 0), last);
        let bytes = file.encode();
        assert_eq!(EntryFile::decode(bytes.clone()), Ok(file), "seed {seed}");
        let at = random.below(bytes.len() as u64) as usize;
        assert!(EntryFile::decode(bytes.slice(..at)).is_err(), "seed {seed}");
        let mut damaged = bytes.to_vec();
        damaged[at] ^= 1 << random.below(8);
        let decoded = EntryFile::decode(damaged.clone().into());
        assert!(decoded.is_err(), "seed {seed}");
        // With a matching checksum, the damage reaches the parser.
        damaged.truncate(damaged.len() - 4);
        damaged.put_u32_le(crc32c::crc32c(&damaged));
        drop(EntryFile::decode(damaged.into()));
    }
}

#[test]
fn names_with_random_edits_parse_only_if_canonical() {
    let name = file(CLUSTER, tail(4, true), 6).header.span.name();
    for seed in 0..2000 {
        let mut random = Prng(seed);
        let mut edited = name.clone();
        let at = random.below(name.len() as u64) as usize;
        let inserted = ["", "0", "9", "+", "-", "é", " (1)"][random.below(7) as usize];
        edited.replace_range(at..at + random.below(2) as usize, inserted);
        assert!(Span::parse(&edited).is_none_or(|span| span.name() == edited));
        assert_eq!(layout::parse_base(&edited), None);
    }
}

/// The listed ranges are exactly the positions that a restore reaches, whatever a copy lacks.
#[test]
fn random_partial_copy_restores_exactly_its_listed_ranges() {
    for seed in 0..40 {
        let mut random = Prng(seed);
        let fixture = Fixture::new();
        let mut paths = Vec::new();
        let mut end = tail(START, false);
        fixture.add_base(START, false);
        for _ in 0..12 {
            let last = end.index.0 + 1 + random.below(5);
            if random.below(5) == 0 {
                paths.push(fixture.add_base(last, false));
                end = tail(last, false);
                continue;
            }
            paths.push(fixture.add(&file(CLUSTER, end, last)));
            if random.below(4) == 0 {
                let index = end.index.0 + 1 + random.below(last - end.index.0);
                paths.push(fixture.add_base(index, false));
            }
            end = tail(last, true);
        }
        assert_eq!(fixture.check().faults, [""; 0], "seed {seed}");
        for path in paths.iter().filter(|_| random.below(6) == 0) {
            fs::remove_file(path).unwrap();
        }
        let listed = fixture.open().list().unwrap();
        assert_eq!(listed, fixture.check(), "seed {seed}");
        for last in START - 1..end.index.0 + 2 {
            let is_listed = ranges(&listed)
                .iter()
                .any(|(from, to)| (*from..=*to).contains(&last));
            let restored = fixture.restore(last);
            assert_eq!(restored.is_ok(), is_listed, "seed {seed}, entry {last}");
        }
    }
}

#[test]
fn damaged_missing_or_foreign_file_names_last_reachable_position() {
    type Fault<'a> = &'a dyn Fn(&Fixture);
    let forked = ArchiveTail {
        checksum: Some(1),
        ..tail(30, true)
    };
    let faults: [(&str, Fault<'_>); 4] = [
        ("is damaged", &|fixture| damage_end(&fixture.path(30, 40))),
        ("is missing", &|fixture| {
            fs::remove_file(fixture.path(30, 40)).unwrap();
        }),
        ("belongs to cluster ID 0909", &|fixture| {
            fixture.add(&file(OTHER_CLUSTER, tail(30, true), 40));
        }),
        ("continues another history", &|fixture| {
            fixture.add(&file(CLUSTER, forked, 40));
        }),
    ];
    for (cause, inject) in faults {
        let fixture = Fixture::regular();
        inject(&fixture);
        let survey = fixture.check();
        assert_eq!(ranges(&survey), [(10, 30), (40, 50)], "{cause}");
        assert!(matches!(&survey.faults[..], [fault] if fault.contains(cause)));
        let error = fixture.restore(35).unwrap_err().to_string();
        let reachable = "from 11.0 to 31.0, or a position from 41.0 to 51.0";
        assert!(
            error.contains(cause) && error.contains(reachable),
            "{error}"
        );
        assert_eq!(fixture.restore(30).unwrap(), 25);
    }
}

#[test]
fn damaged_base_is_bridged_and_keeps_older_base_from_pruning() {
    let fixture = Fixture::regular();
    damage_end(&fixture.layout.base(Index(40)));
    assert_eq!(fixture.restore(50).unwrap(), 25);
    assert_eq!(fixture.check().faults.len(), 1);
    assert_eq!(fixture.prune(u64::MAX), 1);
    assert_eq!(fixture.restore(50).unwrap(), 25);
}

#[test]
fn prune_keeps_every_time_from_cutoff_and_newest_base() {
    let fixture = Fixture::regular();
    assert_eq!(fixture.prune(25), 0);
    assert_eq!(fixture.prune(26), 1);
    assert_eq!(ranges(&fixture.check()), [(25, 50)]);
    assert!(!fixture.path(10, 20).exists());
    // A crash has left the entries of a removed base.
    fs::remove_file(fixture.layout.base(Index(25))).unwrap();
    assert_eq!(fixture.check().faults, [""; 0]);
    assert_eq!(fixture.prune(u64::MAX), 0);
    assert!(!fixture.path(30, 40).exists());
    assert_eq!(fixture.restore(50).unwrap(), 40);
}

#[test]
fn prune_keeps_fresh_base_whose_log_time_is_old() {
    let fixture = Fixture::regular();
    for index in [25, 40] {
        let base = backup_at(CLUSTER, index, false, LogTime(index + 3_600_000));
        fs::write(fixture.layout.base(Index(index)), base).unwrap();
    }
    assert_eq!(fixture.prune(1_800_000), 0);
}

#[test]
fn writer_leaves_other_archive_at_its_path_unchanged() {
    let fixture = Fixture::regular();
    let root = &fixture.layout.root;
    fs::rename(root, root.with_extension("moved")).unwrap();
    let _other = ArchiveWriter::open(root).unwrap();
    for index in [10, 25] {
        fixture.add_base(index, false);
    }
    let writer = &fixture.writer;
    let entries = file(CLUSTER, tail(50, true), 60);
    for result in [
        writer.write_entries(CLUSTER, &entries, false).map(drop),
        writer.write_head(&ArchiveHead::new(CLUSTER)),
        writer
            .prune(LogTime(u64::MAX), &Cancellation::default())
            .map(drop),
        writer.discard_staged(),
    ] {
        assert!(result.unwrap_err().contains("replaced"));
    }
    assert_eq!(fs::read_dir(root).unwrap().count(), 3);
}

#[test]
fn head_round_trips_and_rejects_any_damage() {
    for seed in 0..100 {
        let mut random = Prng(seed);
        let mut head = ArchiveHead::new(CLUSTER);
        head.last = Index(random.roll());
        head.settled = Index(random.roll());
        head.engine = "paxos".to_owned();
        head.gap = (seed % 2 == 0).then_some((Index(seed), LogTime(7)));
        let times: Vec<_> = (0..random.below(600))
            .map(|_| random.below(1 << 20))
            .collect();
        for time in &times {
            head.add_clock_fault(LogTime(time + random.below(99)), LogTime(*time));
        }
        let covers = |time| {
            head.clock_faults
                .iter()
                .any(|(from, to)| (from.0..=to.0).contains(time))
        };
        assert!(times.iter().all(covers), "seed {seed}");
        assert!(head.clock_faults.len() <= 256, "seed {seed}");
        let mut bytes = head.encode().to_vec();
        assert_eq!(ArchiveHead::decode(&bytes), Ok(head), "seed {seed}");
        let at = random.below(bytes.len() as u64) as usize;
        assert!(ArchiveHead::decode(&bytes[..at]).is_err(), "seed {seed}");
        bytes[at] ^= 1 << random.below(8);
        assert!(ArchiveHead::decode(&bytes).is_err(), "seed {seed}");
    }
}

#[test]
fn damaged_head_or_final_gap_leaves_only_named_positions() {
    let fixture = Fixture::regular();
    let mut head = ArchiveHead::new(CLUSTER);
    head.gap = Some((Index(50), LogTime(60)));
    for content in [&b"a partial copy"[..], &head.encode()] {
        fs::write(fixture.layout.root.join("HEAD"), content).unwrap();
        assert_eq!(fixture.check().faults.len(), 1);
        assert!(Loss::of(&mut fixture.open(), Until::End).is_err());
        assert_eq!(fixture.restore(50).unwrap(), 40);
    }
}

#[test]
fn loss_reads_bounded_part_of_later_entries() {
    let fixture = Fixture::new();
    fixture.add_base(1, false);
    let mut end = tail(1, false);
    for index in 2..=40 {
        let body = Bytes::from(vec![0; 1 << 20]);
        let large = Entry::new(
            EntryKind::Digest,
            0,
            ProposalId::default(),
            LogTime(index),
            body,
        );
        let mut file = EntryFile::after(CLUSTER, GroupId(7), end);
        file.push(Entry {
            index: Index(index),
            ..large
        });
        fixture.add(&file);
        end = file.tail();
    }
    let loss = Loss::of(&mut fixture.open(), "3".parse().unwrap()).unwrap();
    assert_eq!((loss.entries, loss.uncounted_entries), (16, 22));
}

#[test]
fn stray_and_overlapping_files_with_other_generations_are_harmless() {
    let fixture = Fixture::regular();
    let entries = fixture.path(10, 20);
    for directory in [&fixture.layout.root, entries.parent().unwrap()] {
        fs::write(directory.join(".DS_Store"), "x").unwrap();
    }
    for path in [entries.clone(), fixture.layout.base(Index(99))] {
        fs::write(path.with_extension("entries.partial"), "x").unwrap();
    }
    let mut overlap = file(CLUSTER, tail(42, true), 55);
    overlap.entries[0].generation = Generation::new(9, NodeId(2));
    fixture.add(&overlap);
    let survey = fixture.check();
    assert_eq!((ranges(&survey), survey.faults), (vec![(10, 55)], vec![]));
    assert_eq!(fixture.restore(55).unwrap(), 40);
}

#[test]
fn bases_of_two_clusters_are_refused() {
    let fixture = Fixture::regular();
    let other = backup(OTHER_CLUSTER, 60, false);
    let mut staged = fixture.writer.stage_base(0, LogTime::ZERO).unwrap();
    staged.write(&other).unwrap();
    let refused = fixture.writer.commit_staged(CLUSTER, Index(60));
    assert!(refused.unwrap_err().contains("is not a backup of cluster"));
    let committed = fixture.writer.commit_staged(OTHER_CLUSTER, Index(60));
    committed.unwrap();
    let error = Archive::open(&fixture.layout.root).unwrap_err().to_string();
    assert!(error.contains("has bases of the cluster IDs"), "{error}");
}

#[test]
fn staged_entries_appear_with_their_base_or_not_at_all() {
    let mut fixture = Fixture::regular();
    for is_committed in [false, true] {
        let mut staged = fixture.writer.stage_base(0, LogTime::ZERO).unwrap();
        staged.write(&backup(CLUSTER, 60, false)).unwrap();
        let entries = file(CLUSTER, tail(60, false), 70);
        let written = fixture.writer.write_entries(CLUSTER, &entries, true);
        written.unwrap();
        if is_committed {
            fixture.writer.commit_staged(CLUSTER, Index(60)).unwrap();
        }
        drop(fixture.writer);
        fixture.writer = ArchiveWriter::open(&fixture.layout.root).unwrap();
        let survey = fixture.check();
        assert_eq!(survey.faults, [""; 0]);
        assert_eq!(ranges(&survey).contains(&(60, 70)), is_committed);
        assert!(!fixture.layout.root.join("staging.tmp").exists());
    }
}

#[test]
fn writer_continues_before_damaged_last_file() {
    let fixture = Fixture::regular();
    let end = || fixture.writer.end().unwrap().unwrap();
    assert_eq!((end().tail, end().weight), (tail(50, true), 2 * 4096));
    damage_end(&fixture.path(40, 50));
    assert_eq!(end().tail, tail(40, true));
}

/// `quorate archive` of the commit in the directory's name wrote it, while a counter added 1 twice.
#[test]
fn stored_archive_of_format_1_opens_with_all_commands() {
    let directory =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("src/recovery/archive/data/d8936416");
    let mut archive = Archive::open(directory).unwrap();
    let survey = archive.check(|_| ()).unwrap();
    assert_eq!((ranges(&survey), survey.faults), (vec![(2, 4)], vec![]));
    let id = archive.cluster_id().to_string();
    assert_eq!(id, "747356cdb11a3bcff2e85c5a9aa82cc5");
    let base = archive.base(Until::End).unwrap().index();
    let entries = archive.entries(base.next()).unwrap();
    let commands: Vec<_> = entries.iter().flat_map(Entry::commands).flatten().collect();
    assert_eq!(commands, [[1].as_slice(); 2]);
}

/// `quorate archive` of the commit in the directory's name wrote it, while `quorate-kv` applied two
/// commands and was then idle.
#[test]
fn stored_archive_with_head_and_group_proves_its_end() {
    let directory =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("src/recovery/archive/data/d30cd92f");
    let mut archive = Archive::open(directory).unwrap();
    let survey = archive.check(|_| ()).unwrap();
    assert_eq!((ranges(&survey), survey.faults), (vec![(3, 5)], vec![]));
    let base = base_file::describe(&archive.layout, Index(3)).unwrap();
    assert_eq!((base.group, base.is_local), (Some(GroupId::ZERO), false));
    let mut reaches = |millis| Loss::of(&mut archive, Until::Time(LogTime(millis))).is_ok();
    assert!(reaches(1_799_218_826_519) && !reaches(1_799_218_826_520));
}

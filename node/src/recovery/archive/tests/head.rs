//! Tests of what the head adds to the other files: wall times, the engine, and the newest files.

use quorate_replica::internal::ClockRecord;

use super::*;

impl Fixture {
    fn write_head(&self, last: u64, settled: u64) {
        let mut head = ArchiveHead::new(CLUSTER);
        head.last = Index(last);
        head.settled = Index(settled);
        self.writer.write_head(&head).unwrap();
    }
}

#[test]
fn missing_file_is_fault_only_once_it_has_settled() {
    for (after, settled, is_fault) in [
        (20, 20, false),
        (20, 30, true),
        (40, 40, false),
        (40, 50, true),
    ] {
        let fixture = Fixture::regular();
        fixture.write_head(50, settled);
        fs::remove_file(fixture.path(after, after + 10)).unwrap();
        let survey = fixture.check();
        let found = (survey.faults.len(), survey.missing_newest.len());
        assert_eq!(found, (usize::from(is_fault), usize::from(!is_fault)));
        assert!(fixture.restore(after + 10).is_err());
    }
}

#[test]
fn clock_record_after_head_is_found_by_reader_and_by_writer() {
    let fixture = Fixture::regular();
    fixture.write_head(50, 50);
    let [log, wall] = [51, 60_000].map(LogTime);
    let body = ClockRecord { log, wall }.entry_body();
    let mut record = Entry::new(EntryKind::Sessions, 1, ProposalId::default(), log, body);
    record.index = Index(51);
    let mut file = EntryFile::after(CLUSTER, GroupId(7), tail(50, true));
    assert!(file.push(record) && file.push(entry(52)));
    fixture.add(&file);
    let loss = Loss::of(&mut fixture.open(), Until::Time(wall)).unwrap();
    assert_eq!(loss.from.index, Index(51));
    assert_eq!(fixture.check().ranges[0].last_time, wall);
    let head = fixture.writer.end().unwrap().unwrap().head;
    assert_eq!(head.wall_times.wall_of(log), wall);
}

/// The log of a restored cluster begins at such an index.
#[test]
fn archive_that_begins_at_high_index_is_restored_continued_and_pruned() {
    const FIRST: u64 = 1_800_000_000_099_990;
    let fixture = Fixture::new();
    for index in [FIRST, FIRST + 25] {
        fixture.add_base(index, false);
    }
    for after in [FIRST, FIRST + 10, FIRST + 20] {
        fixture.add(&file(CLUSTER, tail(after, after > FIRST), after + 10));
    }
    fixture.write_head(FIRST + 30, FIRST + 30);
    let survey = fixture.check();
    assert_eq!(ranges(&survey), [(FIRST, FIRST + 30)]);
    assert_eq!(survey.faults, [""; 0]);
    assert_eq!(fixture.restore(FIRST + 15).unwrap(), FIRST);
    assert!(fixture.restore(5).is_err());
    let end = fixture.writer.end().unwrap().unwrap();
    assert_eq!(end.tail, tail(FIRST + 30, true));
    assert_eq!(fixture.prune(u64::MAX), 1);
    assert_eq!(ranges(&fixture.check()), [(FIRST + 25, FIRST + 30)]);
}

/// The archiver of the commit in the directory's name wrote it, while log time was an hour behind
/// the clocks. A counter added 1 before the time below, and again in entry 9.
#[test]
fn stored_archive_with_clock_record_translates_time() {
    let directory =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("src/recovery/archive/data/fee51e79");
    let mut archive = Archive::open(directory).unwrap();
    let survey = archive.check(|_| ()).unwrap();
    assert_eq!((ranges(&survey), survey.faults), (vec![(6, 10)], vec![]));
    assert_eq!(archive.settled, Index(10));
    let loss = Loss::of(&mut archive, Until::Time(LogTime(1_799_417_094_934))).unwrap();
    assert_eq!((loss.from.index, loss.commands), (Index(9), 1));
}

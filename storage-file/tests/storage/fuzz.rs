//! Fuzzes all code that decodes files. The log directories in `corpus/` are mutated
//! deterministically from a seed. No special build or compiler is needed.
//!
//! The test suite includes a short run. For a long run:
//! `QUORATE_FUZZ_SECONDS=600 cargo test --release -p quorate-storage-file --test storage fuzz -- --include-ignored --nocapture`.
//! A failure prints the run's number, and `QUORATE_FUZZ_FROM=<number>` starts at that run.
//! `QUORATE_WRITE_CORPUS=1` rewrites the corpus.

use std::collections::BTreeMap;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crc32c::crc32c;
use quorate_consensus_api::{LogStorage, StorageError, WriteSeq};
use quorate_storage_file::disk::Folder;
use quorate_storage_file::internal::simulated::SimulatedDisk;

use crate::groups::host::{Host, small_config, snapshot_directories, write_groups};
use crate::harness::*;

const SHORT_RUNS: u64 = 15_000;
const SNAPSHOTS: &str = "snapshots";

/// Content of a data directory by path, including the snapshots.
type Files = BTreeMap<PathBuf, Vec<u8>>;

fn files(disk: &SimulatedDisk) -> Files {
    let paths_in = |directory: PathBuf| {
        disk.names(&directory)
            .into_iter()
            .map(move |name| directory.join(name))
    };
    let paths = paths_in(DIRECTORY.into()).chain(paths_in(Path::new(DIRECTORY).join(SNAPSHOTS)));
    let group_directories = snapshot_directories(disk)
        .into_iter()
        .map(|name| Path::new(DIRECTORY).join(SNAPSHOTS).join(name));
    let paths = paths.chain(group_directories.flat_map(paths_in));
    // `LOCK` belongs to a process, and `PLACE`, which detects copies, to the directory in which the
    // log was written.
    let paths = paths.filter(|path| !path.ends_with("LOCK") && !path.ends_with("PLACE"));
    paths
        .filter_map(|path| Some((path.clone(), disk.bytes(path)?)))
        .collect()
}

fn disk_with(files: &Files) -> SimulatedDisk {
    let disk = SimulatedDisk::new(1);
    for (path, bytes) in files {
        let directory: std::sync::Arc<dyn Folder> = disk.folder(path.parent().unwrap());
        let file = directory
            .create(path.file_name().unwrap().to_str().unwrap())
            .unwrap();
        file.write_at(bytes, 0).unwrap();
        file.sync().unwrap();
        directory.sync().unwrap();
    }
    disk
}

/// Returns a disk with a log that was opened `incarnations` times and uses all features of the
/// format.
fn written(seed: u64, incarnations: usize) -> SimulatedDisk {
    let disk = SimulatedDisk::new(seed);
    crate::snapshots::write_incarnations(batches(seed, 12 * incarnations).chunks(12), || {
        open(&disk, inline_config())
    });
    disk
}

fn write_corpus(directory: &Path) {
    let killed = SimulatedDisk::new(9);
    let (mut log, _) = open(&killed, inline_config()).unwrap();
    for (seq, batch) in batches(9, 10).into_iter().enumerate() {
        log.submit(WriteSeq(seq as u64), batch).unwrap();
    }
    let _ = poll(&mut log);
    killed.kill();
    drop(log);
    let torn = SimulatedDisk::new(10);
    let (mut log, _) = open(&torn, inline_config()).unwrap();
    for first in [1, 4] {
        write(
            &mut log,
            first,
            put((first..first + 3).map(|index| entry(index, 1, 100))),
        );
    }
    torn.kill();
    drop(log);
    torn.damage(segment(2), |bytes| {
        let end = bytes.iter().rposition(|byte| *byte != 0).unwrap();
        bytes[end - 100..=end].fill(0);
    });
    let groups = SimulatedDisk::new(11);
    write_groups(|| Host::on(&groups));
    for (name, disk) in [
        ("closed", written(5, 1)),
        ("compacted", written(77, 4)),
        ("killed", killed),
        ("torn", torn),
        ("with-groups", groups),
    ] {
        let _ = fs::remove_dir_all(directory.join(name));
        for (path, bytes) in files(&disk) {
            let to = directory
                .join(name)
                .join(path.strip_prefix(DIRECTORY).unwrap());
            fs::create_dir_all(to.parent().unwrap()).unwrap();
            fs::write(to, bytes).unwrap();
        }
    }
}

/// Loads the log directories of the corpus, sorted by name.
fn corpus() -> Vec<(String, Files)> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus");
    if std::env::var("QUORATE_WRITE_CORPUS").is_ok() {
        write_corpus(&directory);
    }
    let mut names: Vec<PathBuf> = fs::read_dir(directory)
        .unwrap()
        .map(|item| item.unwrap().path())
        .collect();
    names.sort();
    let name = |path: &Path| path.file_name().unwrap().to_string_lossy().into_owned();
    names
        .iter()
        .map(|path| (name(path), load(path, Path::new(DIRECTORY))))
        .collect()
}

fn load(from: &Path, to: &Path) -> Files {
    let mut files = Files::new();
    for item in fs::read_dir(from).unwrap().map(|item| item.unwrap().path()) {
        let to = to.join(item.file_name().unwrap());
        if item.is_dir() {
            files.extend(load(&item, &to));
        } else {
            files.insert(to, fs::read(item).unwrap());
        }
    }
    files
}

/// Applies one random mutation, usually within the written part of the file.
fn mutate(bytes: &mut Vec<u8>, prng: &mut Prng) {
    const BOUNDARY_VALUES: [u64; 8] = [
        0,
        1,
        0x7f,
        0xffff,
        0x7fff_ffff,
        u32::MAX as u64,
        u64::MAX - 1,
        u64::MAX,
    ];
    let used = bytes
        .iter()
        .rposition(|byte| *byte != 0)
        .map_or(1, |at| at as u64 + 1);
    let bound = if prng.below(8) == 0 {
        bytes.len() as u64
    } else {
        used
    };
    let at = prng.below(bound.max(1)) as usize;
    let rest = bytes.len().saturating_sub(at);
    match prng.below(7) {
        0 | 1 if rest > 0 => bytes[at] ^= 1 << prng.below(8),
        2 if rest > 0 => bytes[at] = prng.below(256) as u8,
        3 if rest >= 16 => {
            let at = at.next_multiple_of(4);
            let width = if prng.below(2) == 0 { 4 } else { 8 };
            let number = BOUNDARY_VALUES[prng.below(8) as usize].to_le_bytes();
            bytes[at..at + width].copy_from_slice(&number[..width]);
        }
        4 => bytes.truncate(at),
        5 => {
            let piece = bytes[at..at + rest.min(1 + prng.below(256) as usize)].to_vec();
            let to = prng.below(bytes.len().max(1) as u64) as usize / 8 * 8;
            let end = bytes.len().min(to + piece.len());
            bytes[to..end].copy_from_slice(&piece[..end - to]);
        }
        _ => {
            let end = bytes.len().min(at + 512);
            bytes[at..end].fill(0);
        }
    }
}

/// Reads a little-endian `u32` at `at`, or returns 0 beyond the end of `bytes`.
pub(crate) fn number(bytes: &[u8], at: usize) -> usize {
    bytes.get(at..at + 4).map_or(0, |four| {
        u32::from_le_bytes(four.try_into().unwrap()) as usize
    })
}

/// Writes the CRC32C of the concatenated `covered` slices at the offset `at`, and returns the CRC.
pub(crate) fn put_crc(bytes: &mut [u8], at: usize, covered: &[&[u8]]) -> u32 {
    let checksum = crc32c(&covered.concat());
    bytes[at..at + 4].copy_from_slice(&checksum.to_le_bytes());
    checksum
}

/// Recomputes the checksums of a run of entries as far as the run can be parsed, regardless of
/// entry kind. Returns the concatenated checksums.
fn fix_entry_checksums(payload: &mut [u8]) -> Vec<u8> {
    let mut checksums = Vec::new();
    if payload.len() < 72 {
        return checksums;
    }
    let mut fixed = payload[32..72].to_vec();
    let mut body_bytes = number(payload, 0);
    let mut checksum_at = 4;
    let mut at = 72;
    while let Some(body) = payload.get(at..at + body_bytes) {
        let checksum = crc32c(&[&fixed, body].concat()).to_le_bytes();
        payload[checksum_at..checksum_at + 4].copy_from_slice(&checksum);
        checksums.extend(checksum);
        (checksum_at, at) = (at + body_bytes, at + body_bytes + 12);
        let Some(head) = payload.get(checksum_at..at) else {
            break;
        };
        let short = |at: usize| u16::from_le_bytes([head[at], head[at + 1]]);
        body_bytes = short(4).into();
        fixed[4..8].copy_from_slice(&u32::from(short(6)).to_le_bytes());
        for (field, more) in [(24, short(8)), (32, short(10))] {
            let before = u64::from_le_bytes(fixed[field..field + 8].try_into().unwrap());
            fixed[field..field + 8]
                .copy_from_slice(&before.wrapping_add(more.into()).to_le_bytes());
        }
    }
    checksums
}

/// Recomputes all checksums of a segment as far as its batches can be parsed, so that mutations
/// reach the code behind the checksum checks. Follows `FORMAT.md`.
pub(crate) fn fix_checksums(bytes: &mut [u8]) {
    // Skip spares: preallocated segment files without a header.
    if bytes.len() < 4096 || bytes[..4] != *b"QRMW" {
        return;
    }
    let copy = bytes[..88].to_vec();
    put_crc(bytes, 12, &[&copy[..12], &copy[16..]]);
    let salt = copy[40..48].to_vec();
    let mut at = 4096;
    let mut prev = bytes[12..16].to_vec();
    while matches!(bytes.get(at..at + 4), Some(b"QBAT" | b"QEND")) {
        let end = at + batch_header::BYTES + number(bytes, at + batch_header::LENGTH_AT);
        if end > bytes.len() {
            return;
        }
        let mut operation = at + batch_header::BYTES;
        let mut headers = Vec::new();
        for _ in 0..number(bytes, at + batch_header::OP_COUNT_AT) {
            let len = number(bytes, operation + 4);
            let payload = operation + 16;
            if payload + len > end {
                break;
            }
            let is_alone = bytes[operation + 2..operation + 4] == [0, 0];
            if bytes[operation] == 1 && len >= 72 && is_alone {
                // The checksum of a record is at offset 4, and covers the bytes from offset 32 on.
                let copy = bytes[payload + 32..payload + len].to_vec();
                put_crc(bytes, payload + 4, &[&copy]);
            }
            let covered_len = if bytes[operation] == 1 {
                len.min(72)
            } else {
                len
            };
            if !is_alone {
                let checksums = fix_entry_checksums(&mut bytes[payload..payload + len]);
                let has_own_checksums = bytes[operation + 1] != 0;
                let bodies = bytes[payload + covered_len..payload + len].to_vec();
                put_crc(
                    bytes,
                    operation + 12,
                    &[if has_own_checksums {
                        &checksums
                    } else {
                        &bodies
                    }],
                );
            }
            let copy = bytes[operation..payload + covered_len].to_vec();
            let bodies = if is_alone { &[] } else { &copy[12..16] };
            put_crc(
                bytes,
                operation + 8,
                &[&salt, &copy[..8], &copy[16..], bodies],
            );
            headers.extend_from_slice(&bytes[operation..payload]);
            operation = (payload + len).next_multiple_of(8);
        }
        put_crc(bytes, at + batch_header::OPS_CHECKSUM_AT, &[&headers]);
        bytes[at + batch_header::PREVIOUS_CHECKSUM_AT..][..4].copy_from_slice(&prev);
        let copy = bytes[at + batch_header::LENGTH_AT..at + batch_header::BYTES].to_vec();
        put_crc(
            bytes,
            at + batch_header::CHECKSUM_AT,
            &[&salt, &(at as u64).to_le_bytes(), &copy],
        );
        prev = bytes[at + batch_header::CHECKSUM_AT..][..4].to_vec();
        at = end;
    }
}

/// Outcome of opening a log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Outcome {
    Opened,
    Refused,
}

/// Opens a log as a single node and reads all of it. Asserts that a rejected log is unchanged, and
/// that an accepted log reopens with the same content.
fn read(disk: &SimulatedDisk) -> Outcome {
    let before = files(disk);
    let (log, recovered) = match open(disk, inline_config()) {
        Ok(opened) => opened,
        Err(
            StorageError::Corrupt { .. }
            | StorageError::Version { .. }
            | StorageError::Foreign { .. }
            | StorageError::Moved { .. }
            | StorageError::DirectoryOfHost { .. },
        ) => {
            assert!(files(disk) == before, "a rejected log must be unchanged");
            return Outcome::Refused;
        }
        Err(error) => panic!("{error:?}"),
    };
    let entries = read_all(&log);
    assert!(
        matches!(entries, Ok(_) | Err(StorageError::Corrupt { .. })),
        "{entries:?}"
    );
    if let Ok(Some(snapshot)) = block_on(log.snapshots().latest()) {
        let _ = block_on(snapshot.read_at(0, usize::MAX >> 1));
    }
    drop(log);
    let (log, again) = open(disk, inline_config()).unwrap();
    assert_eq!(
        again.outline, recovered.outline,
        "an accepted log must reopen with the same content"
    );
    assert_eq!(read_all(&log).ok(), entries.ok());
    Outcome::Opened
}

/// Checks a log like [`read`], but as a host. Also asserts that every group's log can be removed,
/// and that its successor gets another store ID.
fn read_groups(disk: &SimulatedDisk) -> Outcome {
    let before = files(disk);
    let mut host = match Host::open_in(disk.folder(DIRECTORY), small_config()) {
        Ok(host) => host,
        Err(
            StorageError::Corrupt { .. }
            | StorageError::Version { .. }
            | StorageError::Foreign { .. }
            | StorageError::Moved { .. }
            | StorageError::DirectoryOfHost { .. },
        ) => {
            assert!(files(disk) == before, "a rejected log must be unchanged");
            return Outcome::Refused;
        }
        Err(error) => panic!("{error:?}"),
    };
    let contents = |host: &mut Host| {
        let groups = host.groups();
        let group_contents = |group| {
            let recovered = host.restart(group);
            let entries = host.entries(group);
            assert!(
                matches!(entries, Ok(_) | Err(StorageError::Corrupt { .. })),
                "{entries:?}"
            );
            (
                group,
                recovered.store,
                recovered.outline,
                entries.ok(),
                host.snapshot(group).ok(),
            )
        };
        groups.into_iter().map(group_contents).collect::<Vec<_>>()
    };
    let found = contents(&mut host);
    drop(host);
    let mut host = Host::on(disk);
    assert_eq!(
        contents(&mut host),
        found,
        "an accepted log must reopen with the same content"
    );
    // Skip logs with damaged entries, which log cleaning might read.
    if found.iter().all(|(.., entries, _)| entries.is_some()) {
        for (group, store, ..) in found.into_iter().filter(|(group, ..)| *group != 0) {
            host.remove(group);
            assert_ne!(host.restart(group).store, store);
        }
    }
    Outcome::Opened
}

/// Reads the corpus directory `name` as a host or as a single node, depending on which wrote it.
fn read_as(name: &str, disk: &SimulatedDisk) -> Outcome {
    if name == "with-groups" {
        read_groups(disk)
    } else {
        read(disk)
    }
}

#[test]
fn fuzz_corpus_unmodified_opens() {
    let read: Vec<_> = corpus()
        .iter()
        .map(|(name, files)| (name.clone(), read_as(name, &disk_with(files))))
        .collect();
    let names = ["closed", "compacted", "killed", "torn", "with-groups"];
    assert_eq!(read, names.map(|name| (name.to_owned(), Outcome::Opened)));
    let (_, torn) = &corpus()[3];
    assert_eq!(
        open(&disk_with(torn), inline_config())
            .unwrap()
            .1
            .warnings
            .len(),
        1
    );
}

#[test]
#[ignore = "takes long"]
fn fuzz_mutated_corpus_opens_or_is_rejected() {
    let corpus = corpus();
    let disks: Vec<_> = corpus.iter().map(|(_, files)| disk_with(files)).collect();
    let variable = |name| std::env::var(name).ok().and_then(|text| text.parse().ok());
    let long = variable("QUORATE_FUZZ_SECONDS").map(Duration::from_secs);
    let from = variable("QUORATE_FUZZ_FROM").unwrap_or(0);
    let begin = Instant::now();
    let mut run = from;
    let mut opened = 0_u64;
    while long.map_or(run - from < SHORT_RUNS, |long| begin.elapsed() < long) {
        // Seed with the run number, so that the number reproduces the run.
        let mut prng = Prng(run);
        let which = prng.below(corpus.len() as u64) as usize;
        let disk = disks[which].fork(run);
        for _ in 0..=prng.below(3) {
            let paths = &corpus[which].1;
            let path = paths
                .keys()
                .nth(prng.below(paths.len() as u64) as usize)
                .unwrap();
            let fixes_checksums = prng.below(4) > 0;
            disk.damage(path, |bytes| {
                (0..=prng.below(3)).for_each(|_| mutate(bytes, &mut prng));
                if fixes_checksums && path.extension().is_some_and(|extension| extension == "wal") {
                    fix_checksums(bytes);
                }
            });
        }
        match catch_unwind(AssertUnwindSafe(|| read_as(&corpus[which].0, &disk))) {
            Ok(outcome) => opened += u64::from(outcome == Outcome::Opened),
            Err(panic) => {
                println!("run {run}, of {}", corpus[which].0);
                resume_unwind(panic);
            }
        }
        run += 1;
    }
    let runs = run - from;
    println!(
        "{runs} runs, {opened} logs opened, {} s",
        begin.elapsed().as_secs()
    );
    assert!(
        opened > runs / 8 && opened < runs,
        "the mutations should lead to both outcomes: {opened} of {runs}"
    );
}

#[test]
fn fuzz_checksum_fixer_keeps_intact_log_readable() {
    for (name, files) in &corpus()[..3] {
        let disk = disk_with(files);
        let (_, recovered) = open(&disk.fork(1), inline_config()).unwrap();
        for path in files
            .keys()
            .filter(|path| path.extension().is_some_and(|it| it == "wal"))
        {
            disk.damage(path, |bytes| fix_checksums(bytes));
        }
        let (log, again) = open(&disk, inline_config()).unwrap();
        assert_eq!(again.outline, recovered.outline, "{name}");
        assert!(read_all(&log).is_ok());
    }
}

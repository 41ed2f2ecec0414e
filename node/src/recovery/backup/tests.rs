//! Tests of the backup encoding. Every corruption must be detected and located.

use futures::FutureExt;
use quorate_consensus_api::{NodeId, Prng};
use quorate_replica::internal::ClusterVersionInternals;
use quorate_serde_check::PayloadSchema;

use super::format::{BackupWriter, CHUNK_BYTES};
use super::*;

fn info(state_bytes: u64) -> BackupInfo {
    BackupInfo {
        cluster: ClusterName::new("orders").unwrap(),
        group: Some(GroupId::ZERO),
        is_local: false,
        engine: "raft".to_owned(),
        service: "orders::Orders".to_owned(),
        index: Index(70),
        log_time: LogTime(951_782_400_000),
        taken_at: LogTime(1_798_112_000_000),
        membership: Membership::of_voters([1, 2, 3].map(NodeId)).unwrap(),
        version: ClusterVersion::with_machine(4),
        state_bytes,
        checksum: 0,
    }
}

fn write(info: &BackupInfo, state: &[u8]) -> (Vec<u8>, u32) {
    let mut file = Vec::new();
    let written = async {
        let mut writer =
            BackupWriter::begin(&mut file, info, &PayloadSchema::of::<(u64, String)>()).await?;
        for part in state.chunks(300_000) {
            writer.append(part).await?;
        }
        writer.finish().await
    };
    let checksum = written
        .now_or_never()
        .expect("I/O in memory completes at once")
        .unwrap();
    (file, checksum)
}

fn state(bytes: usize, seed: u64) -> Vec<u8> {
    let mut prng = Prng(seed);
    (0..bytes).map(|_| prng.roll() as u8).collect()
}

fn read(file: &[u8]) -> Result<BackupInfo, BackupError> {
    BackupInfo::read(file)
        .now_or_never()
        .expect("I/O in memory completes at once")
}

/// A state of two full chunks and a partial chunk.
const BYTES: usize = 2 * CHUNK_BYTES + 5;

#[test]
fn backup_any_size_round_trips() {
    for bytes in [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, BYTES] {
        let mut info = info(bytes as u64);
        let state = state(bytes, 1);
        let (file, checksum) = write(&info, &state);
        info.checksum = checksum;
        assert_eq!(read(&file).unwrap(), info);
        let mut reader = BackupReader::open(&*file).now_or_never().unwrap().unwrap();
        let mut read = Vec::new();
        while let Some(chunk) = reader.chunk().now_or_never().unwrap().unwrap() {
            read.extend_from_slice(&chunk);
        }
        assert!(read == state && reader.service.commands == PayloadSchema::of::<(u64, String)>());
    }
}

#[test]
fn read_flipped_bit_fails_with_position() {
    let (mut file, _) = write(&info(BYTES as u64), &state(BYTES, 1));
    let start = file.len() - BYTES;
    let mut prng = Prng(2);
    let random_positions: Vec<usize> = (0..200)
        .map(|_| prng.below(file.len() as u64) as usize)
        .collect();
    for at in (0..start + 20)
        .chain(random_positions)
        .chain(file.len() - 20..file.len())
    {
        let bit = 1 << prng.below(8);
        file[at] ^= bit;
        match read(&file).expect_err("a bit was flipped") {
            BackupError::NotABackup => assert!(at < 8),
            BackupError::Damaged { from, to } => {
                assert!((from..to).contains(&(at as u64)), "{at}: {from}..{to}");
            }
            other => panic!("byte {at}: {other}"),
        }
        file[at] ^= bit;
    }
    read(&file).expect("all bits are restored");
}

#[test]
fn read_truncated_or_extended_backup_fails() {
    let (mut file, _) = write(&info(BYTES as u64), &state(BYTES, 1));
    let mut prng = Prng(3);
    let random_positions: Vec<usize> = (0..100)
        .map(|_| prng.below(file.len() as u64) as usize)
        .collect();
    for len in (0..400)
        .chain(random_positions)
        .chain(file.len() - 20..file.len())
    {
        let error = read(&file[..len]).expect_err("the backup is truncated");
        assert!(
            matches!(error, BackupError::CutOff { bytes } if bytes == len as u64),
            "{len}: {error}"
        );
    }
    let complete_len = file.len() as u64;
    file.push(0);
    let error = read(&file).expect_err("a byte follows");
    assert!(
        matches!(error, BackupError::Surplus { end } if end == complete_len),
        "{error}"
    );
}

#[test]
fn read_chunk_from_other_position_or_backup_fails() {
    let info = info(BYTES as u64);
    let state = state(BYTES, 1);
    let (file, _) = write(&info, &state);
    let (later, _) = write(
        &BackupInfo {
            taken_at: LogTime(9),
            ..info.clone()
        },
        &state,
    );
    let stride = CHUNK_BYTES + 4;
    let first = file.len() - (BYTES + 3 * 4);
    for (from, start) in [(&file, first), (&later, first + stride)] {
        let mut mixed = file.clone();
        mixed[first + stride..][..stride].copy_from_slice(&from[start..][..stride]);
        let error = read(&mixed).expect_err("a chunk was replaced");
        let start = (first + stride) as u64;
        assert!(
            matches!(error, BackupError::Damaged { from, .. } if from == start),
            "{error}"
        );
    }
}

/// Fuzzes the description while keeping its checksums valid.
#[test]
fn read_fuzzed_description_never_panics() {
    let (file, _) = write(&info(0), &[]);
    let description = &file[20..file.len() - 4];
    let mut prng = Prng(4);
    for _ in 0..20_000 {
        let mut description = description.to_vec();
        for _ in 0..=prng.below(3) {
            let at = prng.below(description.len() as u64) as usize;
            match prng.below(3) {
                0 => description[at] = prng.roll() as u8,
                1 => description[at] = 0xff,
                _ => description.truncate(at.max(1)),
            }
        }
        let mut mutant = file[..12].to_vec();
        mutant.extend((description.len() as u32).to_le_bytes());
        let crc = crc32c::crc32c(&mutant);
        mutant.extend(crc.to_le_bytes());
        mutant.extend(&description);
        mutant.extend(crc32c::crc32c_append(crc, &description).to_le_bytes());
        match read(&mutant) {
            Ok(_) | Err(BackupError::Damaged { from: 20, .. } | BackupError::CutOff { .. }) => {}
            Err(other) => panic!("{other}: {mutant:?}"),
        }
    }
}

#[test]
fn read_foreign_file_or_newer_format_names_cause() {
    let error = read(b"PK\x03\x04").expect_err("a zip file").to_string();
    assert!(error.contains("this is not a backup"), "{error}");
    let (mut file, _) = write(&info(0), &[]);
    file[8] = 2;
    let crc = crc32c::crc32c(&file[..16]);
    file[16..20].copy_from_slice(&crc.to_le_bytes());
    let error = read(&file).expect_err("a later version").to_string();
    assert!(
        error.contains("format version 2, and this program reads up to 1"),
        "{error}"
    );
}

#[test]
fn read_etcd_snapshot_names_its_command() {
    // The header of the first page of a bbolt database, its magic, and its version.
    let file = b"\0\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\xED\xDA\x0C\xED\x02\0\0\0";
    let error = read(file).expect_err("a snapshot of etcd").to_string();
    assert!(error.contains("`quorate-etcd snapshot restore`"), "{error}");
}

#[test]
fn display_shows_backup_description() {
    let info = BackupInfo {
        checksum: 0xabc,
        ..info(17)
    };
    let expected = "backup of cluster orders (engine raft), taken at 2026-12-24T11:33:20Z\n\
                    holds every entry up to 70, the last proposed at 2000-02-29T00:00:00Z\n\
                    voters: 1, 2, 3; state machine: orders::Orders, version 4\n\
                    state: 17 bytes; checksum: 00000abc";
    assert_eq!(info.to_string(), expected);
    for (millis, expected) in [
        (0, "1970-01-01T00:00:00Z"),
        (4_107_542_399_000, "2100-02-28T23:59:59Z"),
    ] {
        assert_eq!(Utc(LogTime(millis)).to_string(), expected);
    }
}

//! Fuzzes all code that reads bytes from the network: mutates the corpus with seeded randomness, so
//! every run is the same. Needs no special build or compiler.
//!
//! A short run is part of the tests. For a long run:
//! `QUORATE_FUZZ_SECONDS=600 cargo test --release -p quorate-transport-tcp --lib fuzz -- --nocapture`.
//! A failure prints the bytes; add them to `corpus/`.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::time::{Duration, Instant};

use quorate_consensus_api::Prng;

use crate::decoder::Decoder;
use crate::frame::{HEADER_BYTES, Kind, MAGIC};
use crate::hello::{HANDSHAKE_BYTES_MAX, Hello};
use crate::refusal::decode_refusal;

const SHORT_RUNS: u64 = 20_000;
const PAYLOAD_BYTES_MAX: usize = 4_096;
/// Memory in bytes that a decoder may use beyond its input.
const SLACK_BYTES: usize = 192 << 10;
const CHECKSUM_AT: usize = 28;

/// A seeded random number generator.
struct Rng(Prng);

impl Rng {
    fn next(&mut self) -> u64 {
        self.0.roll()
    }

    fn below(&mut self, end: usize) -> usize {
        (self.next() % end.max(1) as u64) as usize
    }
}

fn corpus() -> Vec<(String, Vec<u8>)> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus");
    let mut files: Vec<_> = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    files.sort();
    let read = |path: &Path| {
        (
            path.file_name().unwrap().to_string_lossy().into(),
            fs::read(path).unwrap(),
        )
    };
    files.iter().map(|path| read(path)).collect()
}

/// Applies a random mutation to `bytes`, possibly splicing in a part of `other`.
fn mutate(bytes: &mut Vec<u8>, other: &[u8], rng: &mut Rng) {
    const EDGE_VALUES: [u32; 8] = [0, 1, 0x7f, 0xff, 0xffff, 0x7fff_ffff, 0x8000_0000, u32::MAX];
    let at = rng.below(bytes.len());
    let rest = bytes.len() - at;
    match rng.below(7) {
        0 if rest > 0 => bytes[at] ^= 1 << rng.below(8),
        1 if rest > 0 => bytes[at] = rng.next() as u8,
        2 if rest >= 4 => {
            let number = EDGE_VALUES[rng.below(EDGE_VALUES.len())];
            bytes[at..at + 4].copy_from_slice(&number.to_le_bytes());
        }
        3 => bytes.truncate(at),
        4 => drop(bytes.drain(at..at + rng.below(rest.min(64)))),
        5 => {
            let repeated = bytes[at..at + rng.below(rest.min(256))].to_vec();
            let to = rng.below(bytes.len());
            bytes.splice(to..to, repeated);
        }
        _ => bytes.extend_from_slice(&other[rng.below(other.len())..]),
    }
}

/// Corrects the checksums of all recognisable frames, so that the code behind the checks is
/// reached.
fn repair_checksums(bytes: &mut [u8]) {
    let mut rest = bytes;
    while rest.len() >= HEADER_BYTES && rest[..2] == MAGIC {
        let number =
            |at: usize| u32::from_le_bytes([rest[at], rest[at + 1], rest[at + 2], rest[at + 3]]);
        let payload = number(8) as usize + number(12) as usize;
        let end = HEADER_BYTES.saturating_add(payload).min(rest.len());
        let checksum = crc32c::crc32c(&rest[HEADER_BYTES..end]);
        rest[24..CHECKSUM_AT].copy_from_slice(&checksum.to_le_bytes());
        let checksum = crc32c::crc32c(&rest[..CHECKSUM_AT]);
        rest[CHECKSUM_AT..HEADER_BYTES].copy_from_slice(&checksum.to_le_bytes());
        rest = &mut rest[end..];
    }
}

/// Decodes `bytes` in reads of `read_bytes` bytes, as a connection does. Returns the number of
/// frames.
fn read(bytes: &[u8], read_bytes: usize) -> usize {
    let mut decoder = Decoder::new(HANDSHAKE_BYTES_MAX);
    let mut frames = 0;
    for piece in bytes.chunks(read_bytes.max(1)) {
        decoder.feed(piece);
        assert!(
            decoder.capacity() <= bytes.len() + SLACK_BYTES,
            "the decoder holds {} bytes",
            decoder.capacity()
        );
        loop {
            let Ok(next) = decoder.next() else {
                return frames;
            };
            let Some((kind, frame)) = next else { break };
            assert!(frame.len() <= PAYLOAD_BYTES_MAX);
            frames += 1;
            match kind {
                Kind::Hello => {
                    let Ok(hello) = Hello::decode(&frame.head) else {
                        return frames;
                    };
                    assert_eq!(Hello::decode(&hello.encode()).as_ref(), Ok(&hello));
                    let _ = hello.agree(&hello);
                    decoder.agree(1, PAYLOAD_BYTES_MAX);
                }
                Kind::Refusal => {
                    let refusal = decode_refusal(&frame.head);
                    assert!(
                        refusal.is_err() || refusal.is_ok_and(|(_, text)| !text.contains('\n'))
                    );
                }
                _ => {}
            }
        }
    }
    frames
}

#[test]
fn fuzz_corpus_decodes_to_expected_frame_counts() {
    let frames: Vec<_> = corpus()
        .iter()
        .map(|(name, bytes)| format!("{name} {}", read(bytes, 7)))
        .collect();
    let expected = [
        "answered.bin 3",
        "bulk.bin 3",
        "http.txt 0",
        "longest.bin 2",
        "newer.bin 2",
        "other-group.bin 3",
        "proven.bin 1", // the proof has version 0, but `read` ends the handshake after the hello
        "refused.bin 1",
        "session.bin 6",
        "tls.bin 0",
    ];
    assert_eq!(frames, expected);
}

#[test]
fn fuzz_mutated_corpus_never_panics() {
    let corpus = corpus();
    let seconds = std::env::var("QUORATE_FUZZ_SECONDS")
        .ok()
        .and_then(|seconds| seconds.parse().ok());
    let begin = Instant::now();
    let long = seconds.map(Duration::from_secs);
    let mut runs = 0_u64;
    let mut frames = 0_u64;
    let mut rng = Rng(Prng(0));
    while long.map_or(runs < SHORT_RUNS, |long| begin.elapsed() < long) {
        rng.0 = Prng(runs); // so that a failing run is identified by its number
        let mut bytes = corpus[rng.below(corpus.len())].1.clone();
        let other = &corpus[rng.below(corpus.len())].1;
        for _ in 0..=rng.below(6) {
            mutate(&mut bytes, other, &mut rng);
        }
        if !rng.next().is_multiple_of(4) {
            repair_checksums(&mut bytes);
        }
        let read_bytes = [1, 31, 1_000, usize::MAX][rng.below(4)];
        match catch_unwind(AssertUnwindSafe(|| read(&bytes, read_bytes))) {
            Ok(read) => frames += read as u64,
            Err(panic) => {
                println!("run {runs}, cut at {read_bytes}: {bytes:02x?}");
                resume_unwind(panic);
            }
        }
        runs += 1;
    }
    println!(
        "{runs} runs, {frames} frames read, {} s",
        begin.elapsed().as_secs()
    );
    assert!(
        frames > runs / 4,
        "too few mutated inputs get past the first checks"
    );
}

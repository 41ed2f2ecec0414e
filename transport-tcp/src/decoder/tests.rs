//! Tests that `Decoder` never panics, never invents a frame, and detects all corruption.

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use quorate_consensus_api::Lane;

use super::*;
use crate::frame::FrameEncoder;

const BYTES_MAX: usize = 4_096;

fn decoder() -> Decoder {
    let mut decoder = Decoder::new(BYTES_MAX);
    decoder.agree(1, BYTES_MAX);
    decoder
}

/// Returns the header of a first frame that claims a head and a body of these lengths.
fn header_with_lengths(version: u8, kind: Kind, head_len: u32, body_len: u32) -> Header {
    let kind = kind as u8;
    let group = 0;
    let sequence = 0;
    let payload_checksum = 0;
    Header {
        version,
        kind,
        flags: 1,
        lane: 0,
        head_len,
        body_len,
        group,
        sequence,
        payload_checksum,
    }
}

fn frames() -> impl Strategy<Value = Vec<Frame>> {
    let part = || vec(any::<u8>(), 0..200).prop_map(Bytes::from);
    vec(
        (part(), part()).prop_map(|(head, body)| Frame { head, body }),
        0..6,
    )
}

fn encode(frames: &[Frame]) -> Vec<u8> {
    let mut encoder = FrameEncoder::new();
    encoder.agree(1);
    let mut bytes = Vec::new();
    for frame in frames {
        bytes.extend_from_slice(&encoder.next_header(Kind::Message, Lane::Data, frame));
        bytes.extend_from_slice(&frame.head);
        bytes.extend_from_slice(&frame.body);
    }
    bytes
}

/// Returns all decodable frames, and the error that ended the stream, if any.
fn drain(decoder: &mut Decoder) -> (Vec<Frame>, Option<FrameError>) {
    let mut frames = Vec::new();
    loop {
        match decoder.next() {
            Ok(Some((_, frame))) => frames.push(frame),
            Ok(None) => return (frames, None),
            Err(error) => return (frames, Some(error)),
        }
    }
}

proptest! {
    #[test]
    fn frames_round_trip_with_any_read_size(frames in frames(), read_bytes in 1..300usize) {
        let mut decoder = decoder();
        let mut out = Vec::new();
        for piece in encode(&frames).chunks(read_bytes) {
            decoder.bytes.extend_from_slice(piece);
            let (more, error) = drain(&mut decoder);
            prop_assert_eq!(error, None);
            out.extend(more);
        }
        prop_assert_eq!(out, frames);
    }

    #[test]
    fn truncated_stream_yields_only_complete_frames(frames in frames(), end in any::<prop::sample::Index>()) {
        let bytes = encode(&frames);
        let end = end.index(bytes.len() + 1);
        let mut decoder = decoder();
        decoder.bytes.extend_from_slice(&bytes[..end]);
        let (out, error) = drain(&mut decoder);
        prop_assert_eq!(error, None);
        prop_assert_eq!(out.len() == frames.len(), end == bytes.len() || frames.is_empty());
        prop_assert_eq!(&out[..], &frames[..out.len()]);
    }

    #[test]
    fn corrupted_stream_yields_earlier_frames_and_error(
        frames in frames(),
        at in any::<prop::sample::Index>(),
        mask in 1..=u8::MAX,
    ) {
        prop_assume!(!frames.is_empty());
        let mut bytes = encode(&frames);
        let at = at.index(bytes.len());
        bytes[at] ^= mask;
        let mut decoder = decoder();
        decoder.bytes.extend_from_slice(&bytes);
        let (out, error) = drain(&mut decoder);
        prop_assert!(error.is_some());
        prop_assert!(out.len() < frames.len());
        prop_assert_eq!(&out[..], &frames[..out.len()]);
    }

    #[test]
    fn arbitrary_bytes_never_panic_or_exceed_memory_bound(bytes in vec(any::<u8>(), 0..2_000), behind_magic in any::<bool>()) {
        for mut decoder in [decoder(), Decoder::new(BYTES_MAX)] {
            if behind_magic {
                decoder.bytes.extend_from_slice(&MAGIC);
            }
            decoder.bytes.extend_from_slice(&bytes);
            let _ = drain(&mut decoder);
            decoder.reserve();
            prop_assert!(decoder.bytes.capacity() <= bytes.len() + 2 * READ_BYTES);
        }
    }
}

#[test]
fn any_flipped_bit_is_detected() {
    let sent = [Frame {
        head: Bytes::from_static(b"head"),
        body: Bytes::from_static(b"a body of some length"),
    }];
    let bytes = encode(&sent);
    for bit in 0..bytes.len() * 8 {
        let mut damaged = bytes.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        let mut decoder = decoder();
        decoder.bytes.extend_from_slice(&damaged);
        let (out, error) = drain(&mut decoder);
        assert!(
            out.is_empty() && error.is_some(),
            "bit {bit} went unnoticed"
        );
    }
}

#[test]
fn oversized_length_fails_before_allocation() {
    let header = header_with_lengths(1, Kind::Message, u32::MAX, u32::MAX);
    let mut decoder = decoder();
    decoder.bytes.extend_from_slice(&header.encode());
    let bytes = 2 * u64::from(u32::MAX);
    assert_eq!(
        drain(&mut decoder).1,
        Some(FrameError::TooLarge {
            bytes,
            bytes_max: BYTES_MAX
        })
    );
    assert!(decoder.bytes.capacity() <= 64);
}

/// A large payload takes over the read buffer, and a small payload keeps no shared buffer alive.
#[test]
fn payload_does_not_retain_shared_buffer() {
    for (body_bytes, is_copied) in [
        (0, true),
        (100, true),
        (COPIED_BYTES_MAX, false),
        (1 << 20, false),
    ] {
        let sent = Frame {
            head: Bytes::from_static(b"head"),
            body: vec![7; body_bytes].into(),
        };
        let next = Frame {
            head: Bytes::from_static(b"next"),
            body: Bytes::new(),
        };
        let mut decoder = Decoder::new(2 << 20);
        decoder.agree(1, 2 << 20);
        decoder.feed(&encode(&[sent.clone(), next.clone()]));
        let read_at = decoder.bytes.as_ptr() as usize;
        let (_, frame) = decoder.next().unwrap().unwrap();
        assert_eq!(frame, sent);
        assert_eq!(
            frame.head.as_ptr() as usize != read_at + HEADER_BYTES,
            is_copied,
            "{body_bytes} bytes"
        );
        assert_eq!(drain(&mut decoder), (vec![next], None));
        assert!(
            decoder.capacity() <= READ_BYTES,
            "the decoder releases the payload's buffer"
        );
    }
}

/// Before the handshake a peer cannot make the node allocate more than 4 KiB, whatever lengths the
/// peer claims.
#[test]
fn handshake_decoder_allocates_little_for_any_length() {
    const CAPACITY_MAX: usize = 4 << 10;
    for claimed in [0, 1, 1_024, 1_025, 1 << 24, u32::MAX] {
        let mut decoder = Decoder::new(1_024);
        let header = header_with_lengths(0, Kind::Hello, claimed, 0);
        decoder.feed(&header.encode());
        let too_large = matches!(decoder.next(), Err(FrameError::TooLarge { .. }));
        assert_eq!(too_large, claimed > 1_024);
        decoder.feed(&[]);
        assert!(
            decoder.capacity() <= CAPACITY_MAX,
            "{} bytes for a claim of {claimed}",
            decoder.capacity()
        );
    }
}

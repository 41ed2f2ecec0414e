//! Tests of the handshake and of the encrypted stream.

use std::io::{self, IoSlice};

use futures::FutureExt;
use proptest::prelude::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio::join;

use super::*;
use crate::Secret;

const PROLOGUE: &[&[u8]] = &[b"hello", b"you too"];

fn secret(byte: u8) -> Secret {
    Secret::new([byte; 32]).unwrap()
}

/// Returns the sessions of the dialling side and of the accepting side.
fn sessions() -> (Session, Session) {
    let (initiator, request) = Initiator::start(&secret(1).proving_key(), PROLOGUE).unwrap();
    let accepted = respond(&secret(1), PROLOGUE, &request).unwrap().unwrap();
    let session = initiator.finish(&accepted.response).unwrap();
    (session, accepted.session)
}

/// Returns the record of each of `messages`, and the session that decrypts them.
fn records(messages: &[&[u8]]) -> (Vec<Vec<u8>>, Session) {
    let (sender, receiver) = sessions();
    let mut stream = NoiseStream::new(Vec::new(), sender);
    let encrypt = |message: &&[u8]| {
        let start = stream.get_ref().len();
        stream.write_all(message).now_or_never().unwrap().unwrap();
        stream.get_ref()[start..].to_vec()
    };
    (messages.iter().map(encrypt).collect(), receiver)
}

/// Returns the plaintext that a reader gets from `bytes`, and how the stream ends.
fn read(bytes: &[u8], session: Session) -> (Vec<u8>, Result<(), io::ErrorKind>) {
    let mut plaintext = Vec::new();
    let mut stream = NoiseStream::new(bytes, session);
    let end = stream.read_to_end(&mut plaintext).now_or_never().unwrap();
    (plaintext, end.map(drop).map_err(|error| error.kind()))
}

#[test]
fn handshake_needs_same_secret_and_prologue() {
    let (_, request) = Initiator::start(&secret(1).proving_key(), PROLOGUE).unwrap();
    let accepts = |secret, prologue| respond(&secret, prologue, &request).unwrap().is_some();
    assert!(accepts(secret(1), PROLOGUE));
    assert!(!accepts(secret(2), PROLOGUE));
    assert!(!accepts(secret(1), &[b"hello", b"you to0"]));
    assert!(!accepts(secret(1), &[b"helloy", b"ou too"]));
}

#[test]
fn further_secret_is_accepted_and_named() {
    let rotating = secret(2);
    rotating.replace(&[2; 32], &[&[1; 32]]).unwrap();
    let key = secret(1).proving_key();
    let (initiator, request) = Initiator::start(&key, PROLOGUE).unwrap();
    let accepted = respond(&rotating, PROLOGUE, &request).unwrap().unwrap();
    assert_eq!(accepted.key, key);
    assert!(initiator.finish(&accepted.response).is_some());
}

#[test]
fn reflected_or_replayed_response_is_refused() {
    let start = || Initiator::start(&secret(1).proving_key(), PROLOGUE).unwrap();
    let (initiator, request) = start();
    assert!(initiator.finish(&request).is_none());
    let earlier = respond(&secret(1), PROLOGUE, &request).unwrap().unwrap();
    assert!(start().0.finish(&earlier.response).is_none());
}

#[test]
fn records_hide_plaintext() {
    let text = b"the balance of alice";
    let (records, session) = records(&[text, text]);
    assert_ne!(records[0], records[1]);
    let bytes = records.concat();
    assert!(!bytes.windows(5).any(|window| window == b"alice"));
    assert_eq!(read(&bytes, session), (text.repeat(2), Ok(())));
}

#[test]
fn reordered_repeated_or_missing_record_fails_read() {
    for order in [[0, 2, 1], [0, 0, 1], [0, 2, 2]] {
        let (records, session) = records(&[b"a", b"b", b"c"]);
        let bytes = order.map(|at| &records[at][..]).concat();
        let expected = (b"a".to_vec(), Err(io::ErrorKind::InvalidData));
        assert_eq!(read(&bytes, session), expected, "{order:?}");
    }
}

#[test]
fn each_changed_byte_and_cut_within_record_fails_read() {
    let len = records(&[b"abc"]).0[0].len();
    for at in 0..len {
        let (mut changed, session) = records(&[b"abc"]);
        changed[0][at] ^= 1;
        let (plaintext, end) = read(&changed[0], session);
        assert!(plaintext.is_empty() && end.is_err(), "byte {at}");
    }
    let (records, session) = records(&[b"abc"]);
    let expected = (Vec::new(), Err(io::ErrorKind::UnexpectedEof));
    assert_eq!(read(&records[0][..len - 1], session), expected);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn bytes_arrive_unchanged_whatever_sizes_of_writes_and_reads(
        lens in prop::collection::vec(prop_oneof![0..40_usize, 0..150_000_usize], 0..5),
        pipe_bytes in 500..100_000_usize,
        read_bytes in 100..100_000_usize,
    ) {
        let parts: Vec<Vec<u8>> = lens.iter().map(|&len| (0..len).map(|at| (at % 251) as u8).collect()).collect();
        let (near, far) = duplex(pipe_bytes);
        let (sender, receiver) = sessions();
        let write = async {
            let mut stream = NoiseStream::new(near, sender);
            let mut slices: Vec<_> = parts.iter().map(|part| IoSlice::new(part)).collect();
            let mut rest = &mut slices[..];
            while !rest.is_empty() {
                let written = stream.write_vectored(rest).await.unwrap();
                IoSlice::advance_slices(&mut rest, written);
            }
            stream.shutdown().await.unwrap();
        };
        let read = async {
            let mut stream = NoiseStream::new(far, receiver);
            let (mut all, mut buffer) = (Vec::new(), vec![0; read_bytes]);
            while let len @ 1.. = stream.read(&mut buffer).await.unwrap() {
                all.extend_from_slice(&buffer[..len]);
            }
            all
        };
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let ((), all) = runtime.block_on(async { join!(write, read) });
        prop_assert!(all == parts.concat());
    }

    #[test]
    fn arbitrary_bytes_give_no_plaintext_and_complete_no_handshake(len in 0..60_u8, bytes: Vec<u8>) {
        let (plaintext, end) = read(&[&[0, len], &bytes[..]].concat(), sessions().1);
        prop_assert!(plaintext.is_empty() && end.is_err());
        prop_assert!(respond(&secret(1), PROLOGUE, &bytes).unwrap().is_none());
        let (initiator, _) = Initiator::start(&secret(1).proving_key(), PROLOGUE).unwrap();
        prop_assert!(initiator.finish(&bytes).is_none());
    }
}

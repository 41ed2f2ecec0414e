//! Tests of the filter, with frames that are built here.

use std::task::Waker;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

/// Returns the output of the filter if at most `chunk` bytes are read at a time.
fn filtered(mut input: &[u8], chunk: usize) -> Vec<u8> {
    let mut filter = AuthorityFilter::default();
    let mut output = Vec::new();
    let mut buffer = vec![0; chunk];
    loop {
        let mut into = ReadBuf::new(&mut buffer);
        let read = filter.poll_read(
            Pin::new(&mut input),
            &mut Context::from_waker(Waker::noop()),
            &mut into,
        );
        assert!(matches!(read, Poll::Ready(Ok(()))));
        if into.filled().is_empty() {
            return output;
        }
        output.extend_from_slice(into.filled());
    }
}

fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
    [
        &payload.len().to_be_bytes()[size_of::<usize>() - 3..],
        &[kind, flags, 0, 0, 0, 1],
        payload,
    ]
    .concat()
}

fn huffman(text: &[u8]) -> Vec<u8> {
    let mut bits = Vec::new();
    for symbol in text {
        let mut first_code = 0;
        for (length, symbols) in huffman::SYMBOLS.iter().enumerate() {
            if let Some(offset) = symbols.iter().position(|known| known == symbol) {
                bits.extend(
                    (0..=length)
                        .rev()
                        .map(|shift| (first_code + offset) >> shift & 1 == 1),
                );
            }
            first_code = (first_code + symbols.len()) * 2;
        }
    }
    bits.resize(bits.len().next_multiple_of(8), true);
    bits.chunks(8)
        .map(|bits| bits.iter().fold(0, |byte, bit| byte << 1 | u8::from(*bit)))
        .collect()
}

fn string(text: &str, is_huffman: bool) -> Vec<u8> {
    let bytes = if is_huffman {
        huffman(text.as_bytes())
    } else {
        text.into()
    };
    let mut encoded = vec![u8::from(is_huffman) << 7];
    let mut left = bytes.len();
    encoded[0] |= u8::try_from(left.min(127)).unwrap();
    if left >= 127 {
        left -= 127;
        while left >= 128 {
            encoded.push(u8::try_from(left % 128 + 128).unwrap());
            left /= 128;
        }
        encoded.push(u8::try_from(left).unwrap());
    }
    [encoded, bytes].concat()
}

/// Returns a connection with three requests, whose bodies resemble requests. `name` precedes the
/// encoded authority `value`.
fn connection(name: &[u8], value: &[u8], flags: u8) -> Vec<u8> {
    let is_padded = usize::from(flags & PADDED != 0);
    let has_priority = usize::from(flags & PRIORITY != 0);
    let before = [
        &b"\x02"[..is_padded],
        &[0x41; 5][..5 * has_priority],
        b"\x3f\xe1\x1f\x83\x86\x44\x02/a",
    ];
    let fields = [
        &before.concat(),
        name,
        value,
        b"\xbe",
        &[0; 2][..2 * is_padded],
    ]
    .concat();
    let request = [
        frame(HEADERS, flags, &fields),
        frame(0, 0, &frame(HEADERS, 0, b"\x41\x01#")),
    ]
    .concat();
    let indexed = frame(HEADERS, 0, b"\x83\x86\xbe\xbf");
    [PREFACE, &frame(4, 0, b""), &request, &indexed, &request].concat()
}

#[test]
fn huffman_examples_of_rfc_are_decoded() {
    for (code, text) in [
        (
            &b"\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff"[..],
            "www.example.com",
        ),
        (
            b"\x9d\x29\xad\x17\x18\x63\xc7\x8f\x0b\x97\xc8\xe9\xae\x82\xae\x43\xd3",
            "https://www.example.com",
        ),
        (b"\xff\xaf", "#"),
        (b"\xff\xdf", "["),
    ] {
        assert_eq!(huffman::decode(code).as_deref(), Some(text.as_bytes()));
    }
    assert_eq!(huffman::decode(b"\xff\xfe\x1f"), None, "a backslash");
}

#[test]
fn valid_first_authority_turns_filter_off() {
    let input = [
        connection(b"\x41", b"\x01a", 0),
        frame(HEADERS, 0, b"\x41\x02##"),
    ]
    .concat();
    assert_eq!(filtered(&input, 100), input);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(7541), ..ProptestConfig::default() })]

    #[test]
    fn only_invalid_authority_is_replaced_in_any_encoding(
        authority in r"[a-z0-9.-]{1,300}:2379|\[::1\]:1|#initially=\[[a-z0-9.:;/]{0,400}\]|http://a:1|tmp%2Fa",
        name in prop::sample::select(vec![&b"\x41"[..], b"\x01", b"\x11", b"\x40\x0a:authority"]),
        is_huffman: bool,
        flags in prop::sample::select(vec![0, PADDED, PRIORITY, PADDED | PRIORITY]),
        chunk in 1..600_usize,
    ) {
        let value = string(&authority, is_huffman);
        let expected = if authority.contains(['#', '/', '%']) { REPLACEMENT } else { &value };
        prop_assert_eq!(filtered(&connection(name, &value, flags), chunk), connection(name, expected, flags));
    }

    #[test]
    fn other_protocol_is_unchanged(start in 0..PREFACE.len(), rest: Vec<u8>, chunk in 1..50_usize) {
        let input = [&PREFACE[..start], &rest].concat();
        prop_assert_eq!(filtered(&input, chunk), input);
    }

    #[test]
    fn mutated_connection_is_filtered_alike_in_any_chunks(
        mutations in prop::collection::vec(prop::collection::vec(any::<(prop::sample::Index, u8)>(), 0..6), 40),
        flags: u8,
        chunk in 1..50_usize,
    ) {
        for mutation in mutations {
            let mut input = connection(b"\x41", &string("#initially=[a:1]", flags % 2 == 1), flags);
            for (position, byte) in mutation {
                *position.get_mut(&mut input[PREFACE.len()..]) = byte;
            }
            let output = filtered(&input, chunk);
            prop_assert!(output.len() <= input.len());
            prop_assert_eq!(output, filtered(&input, 4096));
        }
    }

    #[test]
    fn arbitrary_fields_never_panic(fields: Vec<u8>, flags: u8) {
        let frame = frame(HEADERS, flags, &fields);
        prop_assert!(invalid_authority(&frame, flags).is_none_or(|value| frame[value].len() >= REPLACEMENT.len()));
    }
}

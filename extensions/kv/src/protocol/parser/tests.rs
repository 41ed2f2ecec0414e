//! Tests of the parser with complete, fragmented and malformed input.

use bytes::{BufMut, Bytes, BytesMut};

use super::{HEADER_BYTES_MAX, LINE_BYTES_MAX, Parser};
use crate::protocol::limits::Limits;

fn parser() -> Parser {
    Parser::new(&Limits {
        request_bytes_max: 1 << 20,
        value_bytes_max: 1 << 10,
        ..Limits::default()
    })
}

/// Parses `bytes` in a single piece. Returns the commands, and the error that follows them, if any.
fn parse(bytes: &[u8]) -> (Vec<Vec<Bytes>>, Option<String>) {
    parse_in_pieces(bytes, bytes.len().max(1))
}

fn parse_in_pieces(bytes: &[u8], piece: usize) -> (Vec<Vec<Bytes>>, Option<String>) {
    let mut parser = parser();
    let mut input = BytesMut::new();
    let mut words = Vec::new();
    let mut commands = Vec::new();
    for piece in bytes.chunks(piece) {
        input.put_slice(piece);
        loop {
            match parser.next(&mut input, &mut words) {
                Ok(true) => commands.push(words.clone()),
                Ok(false) => break,
                Err(error) => return (commands, Some(error.to_string())),
            }
        }
    }
    (commands, None)
}

#[test]
fn parse_fragmented_input_yields_same_commands() {
    let bytes = b"*2\r\n$3\r\nGET\r\n$5\r\na\r\nbc\r\nPING\r\n\r\n*0\r\n*-1\r\n*1\r\n$0\r\n\r\nset k 'a b'\r\n*1\r\n$1\r\nx\r\n";
    let expected: Vec<Vec<&[u8]>> = vec![
        vec![b"GET", b"a\r\nbc"],
        vec![b"PING"],
        vec![b""],
        vec![b"set", b"k", b"a b"],
        vec![b"x"],
    ];
    for piece in [1, 2, 3, 7, bytes.len()] {
        let (commands, error) = parse_in_pieces(bytes, piece);
        assert_eq!(error, None);
        assert_eq!(commands, expected);
    }
}

#[test]
fn parse_malformed_input_names_the_error() {
    let long_line = "x".repeat(LINE_BYTES_MAX);
    let long_head = format!("*{}", "1".repeat(HEADER_BYTES_MAX));
    let long_length = format!("*1\r\n${}", "1".repeat(HEADER_BYTES_MAX));
    let table: [(&str, &str); 13] = [
        ("*x\r\n", "invalid multibulk length"),
        ("*1048577\r\n", "invalid multibulk length"),
        ("*99999999999999999999\r\n", "invalid multibulk length"),
        (&long_head, "too big mbulk count string"),
        ("*1\r\n*1\r\n", "expected '$', got '*'"),
        ("*1\r\n:1\r\n", "expected '$', got ':'"),
        ("*1\r\n\r\n", "expected '$', got '\\r'"),
        ("*1\r\n$x\r\n", "invalid bulk length"),
        ("*1\r\n$-1\r\n", "invalid bulk length"),
        ("*1\r\n$99999999999999999999\r\n", "invalid bulk length"),
        (&long_length, "too big bulk count string"),
        (&long_line, "too big inline request"),
        ("set k 'a\r\n", "unbalanced quotes in request"),
    ];
    for (bytes, expected) in table {
        let (commands, error) = parse(bytes.as_bytes());
        assert_eq!(
            error,
            Some(format!("ERR Protocol error: {expected}")),
            "{bytes:.40}"
        );
        assert_eq!(commands, [] as [Vec<Bytes>; 0]);
    }
}

#[test]
fn parse_oversized_command_fails_before_buffering() {
    let limited = "ERR Protocol error: a command is limited to 1048576 bytes (--request-bytes-max)";
    let (_, error) = parse(b"*2\r\n$3\r\nGET\r\n$999999999999\r\n");
    assert_eq!(
        error.as_deref(),
        Some("ERR Protocol error: invalid bulk length")
    );
    let (_, error) = parse(b"*2\r\n$3\r\nGET\r\n$5000000\r\n");
    assert_eq!(error.as_deref(), Some(limited));
    let mut bytes = b"*2\r\n$3\r\nGET\r\n$1048576\r\n".to_vec();
    assert_eq!(parse(&bytes), (vec![], None));
    bytes.resize((1 << 20) + 1, b'x');
    let (_, error) = parse_in_pieces(&bytes, 1 << 16);
    assert_eq!(error.as_deref(), Some(limited));
}

#[test]
fn parse_unauthenticated_applies_stricter_limits() {
    let unauthenticated = |bytes: &[u8]| {
        let mut parser = Parser {
            is_unauthenticated: true,
            ..parser()
        };
        parser
            .next(&mut BytesMut::from(bytes), &mut Vec::new())
            .map_err(|error| error.to_string())
    };
    let string = |bytes: usize| format!("*1\r\n${bytes}\r\n{}\r\n", "x".repeat(bytes));
    assert_eq!(unauthenticated(b"*10\r\n"), Ok(false));
    assert!(
        unauthenticated(b"*11\r\n")
            .is_err_and(|error| error.ends_with("unauthenticated multibulk length"))
    );
    assert_eq!(unauthenticated(string(16 << 10).as_bytes()), Ok(true));
    for too_long in [string((16 << 10) + 1).as_bytes(), b"*1\r\n$16385\r\n"] {
        assert!(
            unauthenticated(too_long)
                .is_err_and(|error| error.ends_with("unauthenticated bulk length"))
        );
    }
    let strings = |count: usize| format!("*10\r\n{}", string(16_000)[4..].repeat(count));
    assert_eq!(unauthenticated(strings(4).as_bytes()), Ok(false));
    let too_much = unauthenticated(strings(5).as_bytes());
    assert!(too_much.is_err_and(|error| error.ends_with("unauthenticated command length")));
}

#[test]
fn parse_random_bytes_never_panics() {
    // A deterministic pseudo-random sequence of bytes that are significant in RESP.
    let alphabet = b"*$:-+0123 9\r\n\"'\\xGETset";
    let mut state = 1_u64;
    let mut next = || {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize
    };
    for _ in 0..20_000 {
        let bytes: Vec<u8> = (0..next() % 64)
            .map(|_| alphabet[next() % alphabet.len()])
            .collect();
        let whole = parse(&bytes);
        assert_eq!(
            parse_in_pieces(&bytes, 1).0,
            whole.0,
            "{:?}",
            bytes.escape_ascii().to_string()
        );
    }
    let nested = b"*1\r\n".repeat(100_000);
    assert!(parse(&nested).1.is_some());
}

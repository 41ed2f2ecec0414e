//! Recognises the commands of [`Outbox::acknowledge`](crate::Outbox::acknowledge) in any encoding.
//!
//! The variant alone does not tell: `Json` and `Protobuf` hide it, and a nested enum shares it with
//! commands of clients. So this module reads each number that the encoded command may hold, and
//! compares the command with the acknowledgement of that number. No other command ever matches.

use std::mem::discriminant;
use std::panic::catch_unwind;

use bytes::BytesMut;

use crate::Payload;

/// The number of bytes by which an acknowledgement may exceed that of `i64::MAX`.
const SLACK_BYTES: usize = 4;

/// Returns whether `acknowledge` returns `command` for some number.
pub(super) fn is_acknowledgement<C: Payload>(command: &C, acknowledge: fn(u64) -> C) -> bool {
    // Spares most commands of a plain enum the encoding.
    let first = acknowledge(1);
    if discriminant(command) != discriminant(&first) {
        return false;
    }
    // A client's bytes may have another layout, so the command is encoded again.
    let Some((command, first)) = encoded(command).zip(encoded(&first)) else {
        return false;
    };
    // The service may convert the number to a smaller type, and panic.
    let of_number = |number: u64| encoded(&catch_unwind(move || acknowledge(number)).ok()?);
    let mut start = 0;
    if let Some(last) = of_number(i64::MAX.cast_unsigned()) {
        start = first.iter().zip(&last).take_while(|(a, b)| a == b).count();
        if command.len() > last.len() + SLACK_BYTES || !command.starts_with(&first[..start]) {
            return false;
        }
    }
    let end = command.len().min(first.len() + SLACK_BYTES);
    (start..=end)
        .flat_map(|at| numbers_at(&command[at..]))
        .any(|number| of_number(number).is_some_and(|it| it == command))
}

fn encoded(command: &impl Payload) -> Option<BytesMut> {
    let mut bytes = BytesMut::new();
    command.encode(&mut bytes).ok()?;
    Some(bytes)
}

/// Returns the numbers that `bytes` may begin with: as a varint without and with a sign, in
/// decimal, and in 8 bytes of either order.
fn numbers_at(bytes: &[u8]) -> impl Iterator<Item = u64> {
    let unsigned = postcard::from_bytes::<u64>(bytes).ok();
    let signed = postcard::from_bytes::<i64>(bytes).ok();
    let digits = bytes.split(|byte| !byte.is_ascii_digit()).next();
    let decimal = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
    let fixed = bytes.first_chunk().copied();
    [
        unsigned,
        signed.map(i64::cast_unsigned),
        decimal,
        fixed.map(u64::from_le_bytes),
        fixed.map(u64::from_be_bytes),
    ]
    .into_iter()
    .flatten()
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::Raw;

    #[derive(PartialEq, Serialize, Deserialize)]
    enum Command {
        Add(u64),
        Mail(Mail),
        Sql(String),
    }

    #[derive(PartialEq, Serialize, Deserialize)]
    enum Mail {
        Send(u64),
        Delivered { upto: u64, queue: u8 },
        Signed(i64),
    }

    fn delivered(upto: u64) -> Command {
        Command::Mail(Mail::Delivered { upto, queue: 7 })
    }

    #[track_caller]
    fn check<C: Payload>(acknowledge: fn(u64) -> C, others: impl IntoIterator<Item = C>) {
        for number in [0, 1, 9, 127, 128, 999, 1 << 40, u64::MAX >> 1, u64::MAX] {
            let command = acknowledge(number);
            assert!(is_acknowledgement(&command, acknowledge), "{number}");
        }
        for other in others {
            assert!(!is_acknowledgement(&other, acknowledge));
        }
    }

    #[test]
    fn acknowledgement_differs_from_commands_of_its_variant() {
        let others = || {
            let sql = Command::Sql("DELETE 1".to_owned());
            [Command::Add(1), Command::Mail(Mail::Send(1)), sql]
        };
        check(delivered, others());
        check(|n| Command::Mail(Mail::Signed(n.cast_signed())), others());
        check(|n| Command::Sql(format!("DELETE <= {n};")), others());
        check(|n| (true, n), [(false, 1)]);
    }

    #[test]
    fn acknowledgement_in_own_encoding_is_recognised() {
        fn raw(kind: u8, number: [u8; 8]) -> Raw {
            Raw([&[kind][..], &number].concat().into())
        }
        check(|n| raw(1, n.to_le_bytes()), [raw(2, [0; 8])]);
        check(|n| raw(1, n.to_be_bytes()), [Raw(bytes::Bytes::new())]);
    }

    #[test]
    fn acknowledge_that_panics_for_large_numbers_is_recognised() {
        let acknowledge = |number: u64| (true, u32::try_from(number).unwrap());
        assert!(is_acknowledgement(&(true, 999), acknowledge));
        assert!(!is_acknowledgement(&(false, 999), acknowledge));
    }

    #[cfg(feature = "json")]
    #[test]
    fn acknowledgement_in_json_is_recognised() {
        use crate::Json;
        let others = [Command::Add(1), Command::Mail(Mail::Send(1))];
        check(|number| Json(delivered(number)), others.map(Json));
    }

    #[cfg(feature = "protobuf")]
    #[test]
    fn acknowledgement_in_protobuf_is_recognised() {
        use crate::Protobuf;
        #[derive(Clone, PartialEq, prost::Message)]
        struct Message {
            #[prost(message, optional, tag = "1")]
            add: Option<u64>,
            #[prost(message, optional, tag = "2")]
            delivered: Option<u64>,
        }
        fn message(add: Option<u64>, delivered: Option<u64>) -> Protobuf<Message> {
            Protobuf(Message { add, delivered })
        }
        check(|n| message(None, Some(n)), [message(Some(1), None)]);
    }
}

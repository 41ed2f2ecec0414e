//! Tests of `prost` messages as commands and snapshots.

use crate::{ApplyContext, Payload, Protobuf, Snapshot, StateMachine};

#[derive(Clone, PartialEq, prost::Message)]
struct List {
    #[prost(uint32, tag = "1")]
    value: u32,
    #[prost(message, optional, boxed, tag = "2")]
    next: Option<Box<List>>,
}

impl StateMachine for List {
    type Command = Protobuf<Self>;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, Protobuf(list): Protobuf<Self>) {
        *self = list;
    }

    crate::snapshot_with_serde!(protobuf);
}

fn list(len: u32) -> List {
    (0..len).fold(List::default(), |next, value| List {
        value,
        next: Some(Box::new(next)),
    })
}

#[test]
fn protobuf_command_and_snapshot_round_trip() {
    assert_eq!(
        Protobuf(List {
            value: 5,
            next: None
        })
        .into_bytes()
        .unwrap()[..],
        [8, 5]
    );
    assert_eq!(Protobuf(list(50)).round_trip(), Ok(Protobuf(list(50))));
    let mut bytes = Vec::new();
    let mut restored = List::default();
    list(50).snapshot().write_to(&mut bytes).unwrap();
    restored.restore(&mut &bytes[..]).unwrap();
    assert_eq!(restored, list(50));
}

#[test]
fn protobuf_beyond_recursion_limit_is_rejected() {
    let command = Protobuf(list(150))
        .encode(&mut bytes::BytesMut::new())
        .unwrap_err()
        .to_string();
    let snapshot = list(150)
        .snapshot()
        .write_to(&mut Vec::new())
        .unwrap_err()
        .to_string();
    assert!(
        [command, snapshot]
            .iter()
            .all(|it| it.contains("::List`") && it.contains("at most 100"))
    );
}

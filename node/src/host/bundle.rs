//! The encoding of a *bundle*: a transport frame that holds the frames of many groups, and the
//! signals between their hosts.
//!
//! With bundles, any transport can carry groups, and many small messages cost a single frame. The
//! frames of group 0 are not bundled.

use bytes::{Buf, Bytes, BytesMut};
use quorate_consensus_api::internal::{Encoding, Flag, Variants};
use quorate_consensus_api::{Frame, GroupId, MessageError, Wire, wire};

use crate::host::link::{HostHeartbeat, QuiescenceRecord, Signal};

/// The first byte of a bundle. No peer message begins with this byte.
pub(crate) const KIND: u8 = 19;
/// Maximum bytes that a bundle adds to a frame.
pub(crate) const OVERHEAD_BYTES: usize = 14;
/// Maximum size in bytes of an engine's heartbeat in a quiescence record.
pub(crate) const HEARTBEAT_BYTES_MAX: usize = 255;

/// The kind of an item that holds a frame.
const FRAME: u8 = 1;
/// The kind of an item that holds the head of a frame, whose body is that of the bundle.
const LAST_FRAME: u8 = 2;

// All other items are signals.
wire!(enum Signal {
    3 => HostHeartbeat { 0: heartbeat },
    4 => Quiesce { 0: group, 1: record },
    5 => Awake { 0: group },
    6 => Wake { 0: group },
    7 => ResyncBegin {},
    8 => ResyncEnd {},
});

wire!(HostHeartbeat { number, echo, digest, wants_resync as Flag });
wire!(QuiescenceRecord { generation, commit, program, heartbeat as EngineHeartbeat });

/// An engine's heartbeat as its length (one byte) and its bytes.
struct EngineHeartbeat;

impl Encoding<Bytes> for EngineHeartbeat {
    fn put(heartbeat: &Bytes, out: &mut BytesMut) {
        (heartbeat.len() as u8).put(out);
        out.extend_from_slice(heartbeat);
    }

    fn take(from: &mut Bytes) -> Result<Bytes, MessageError> {
        let len = usize::from(u8::take(from)?);
        if from.len() < len {
            return Err(MessageError("it is cut short"));
        }
        // Copy, so that a quiescent group does not keep the whole bundle alive.
        Ok(Bytes::copy_from_slice(&from.split_to(len)))
    }
}

/// One item of a bundle.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Item {
    Frame(GroupId, Frame),
    Signal(Signal),
}

/// Returns whether `frame` is a bundle, and not a frame of group 0.
pub fn is_bundle(frame: &Frame) -> bool {
    frame.head.first() == Some(&KIND)
}

/// Appends a frame, and copies its body.
pub(crate) fn put_frame(group: GroupId, frame: &Frame, out: &mut BytesMut) {
    FRAME.put(out);
    group.put(out);
    frame.head.put(out);
    frame.body.put(out);
}

/// Appends the head of a frame whose body becomes the bundle's body. No item may follow.
pub(crate) fn put_last_frame(group: GroupId, head: &Bytes, out: &mut BytesMut) {
    LAST_FRAME.put(out);
    group.put(out);
    head.put(out);
}

/// Returns a bundle that holds only `frame`, without a copy of the frame's body.
pub(crate) fn of_frame(group: GroupId, frame: Frame) -> Frame {
    let mut head = BytesMut::with_capacity(OVERHEAD_BYTES + frame.head.len());
    KIND.put(&mut head);
    put_last_frame(group, &frame.head, &mut head);
    Frame {
        head: head.freeze(),
        body: frame.body,
    }
}

/// Appends a signal.
pub(crate) fn put_signal(signal: &Signal, out: &mut BytesMut) {
    signal.put(out);
}

/// Returns the group of each frame in `bundle`, with the offset of the group's ID in the bundle's
/// head. A simulated network uses them to drop the frames of single groups.
///
/// # Errors
/// If an item is invalid.
pub fn groups_in_bundle(bundle: &Frame) -> Result<Vec<(GroupId, usize)>, MessageError> {
    let mut items = Items::of(bundle.clone());
    let mut groups = Vec::new();
    while !items.0.head.is_empty() {
        let item_offset = bundle.head.len() - items.0.head.len();
        if let Item::Frame(group, _) = items.take_item()? {
            groups.push((group, item_offset + size_of_val(&FRAME)));
        }
    }
    Ok(groups)
}

/// An iterator over the items of a bundle. It ends after the first error.
pub(crate) struct Items(Frame);

impl Items {
    pub(crate) fn of(mut bundle: Frame) -> Self {
        bundle.head.advance(bundle.head.len().min(1));
        Self(bundle)
    }

    fn take_item(&mut self) -> Result<Item, MessageError> {
        let from = &mut self.0.head;
        let kind = u8::take(from)?;
        if kind != FRAME && kind != LAST_FRAME {
            return Ok(Item::Signal(Signal::take_fields(kind, from)?));
        }
        let group = GroupId::take(from)?;
        let head = Wire::take(from)?;
        let body = if kind == FRAME {
            let shared: Bytes = Wire::take(from)?;
            // Copy, because a replica may cache an entry for a long time, and counts only the
            // entry's own bytes.
            Bytes::copy_from_slice(&shared)
        } else {
            std::mem::take(&mut self.0.body)
        };
        Ok(Item::Frame(group, Frame { head, body }))
    }
}

impl Iterator for Items {
    type Item = Result<Item, MessageError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.0.head.is_empty() {
            return None;
        }
        let item = self.take_item();
        if item.is_err() {
            self.0.head.clear();
        }
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use quorate_consensus_api::{Generation, Index, NodeId};

    use super::*;

    fn item() -> impl Strategy<Value = Item> {
        let bytes = || vec(any::<u8>(), 0..40).prop_map(Bytes::from);
        let group = || any::<u32>().prop_map(GroupId);
        let record = (any::<[u64; 3]>(), any::<u32>(), bytes()).prop_map(
            |([round, node, commit], program, heartbeat)| QuiescenceRecord {
                generation: Generation::new(round, NodeId(node)),
                commit: Index(commit),
                program,
                heartbeat,
            },
        );
        let heartbeat =
            any::<([u64; 3], bool)>().prop_map(|([number, echo, digest], wants_resync)| {
                HostHeartbeat {
                    number,
                    echo,
                    digest,
                    wants_resync,
                }
            });
        let signal = prop_oneof![
            heartbeat.prop_map(Signal::HostHeartbeat),
            (group(), record).prop_map(|(group, record)| Signal::Quiesce(group, record)),
            group().prop_map(Signal::Awake),
            group().prop_map(Signal::Wake),
            Just(Signal::ResyncBegin),
            Just(Signal::ResyncEnd),
        ];
        let frame = (group(), bytes(), bytes())
            .prop_map(|(group, head, body)| Item::Frame(group, Frame { head, body }));
        prop_oneof![frame, signal.prop_map(Item::Signal)]
    }

    fn encoded(items: &[Item]) -> BytesMut {
        let mut out = BytesMut::from(&[KIND][..]);
        for item in items {
            match item {
                Item::Frame(group, frame) => put_frame(*group, frame, &mut out),
                Item::Signal(signal) => put_signal(signal, &mut out),
            }
        }
        out
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(36), ..ProptestConfig::default() })]

        #[test]
        fn bundle_round_trips(mut items in vec(item(), 0..8), body in vec(any::<u8>(), 0..9)) {
            let (mut head, last) = (encoded(&items), Frame { head: "head".into(), body: body.into() });
            put_last_frame(GroupId(7), &last.head, &mut head);
            let bundle = Frame { head: head.freeze(), body: last.body.clone() };
            items.push(Item::Frame(GroupId(7), last));
            prop_assert_eq!(Items::of(bundle).collect::<Result<Vec<_>, _>>(), Ok(items));
        }

        #[test]
        fn damaged_bundle_ends_at_first_error(items in vec(item(), 1..8), at: usize, byte: u8, kept: usize) {
            let mut head = encoded(&items);
            let len = head.len();
            head[at % len] = byte;
            head.truncate(kept % (2 * len));
            let read: Vec<_> = Items::of(Frame { head: head.freeze(), body: Bytes::new() }).collect();
            prop_assert!(read.len() <= len && read.iter().rev().skip(1).all(Result::is_ok));
        }
    }

    #[test]
    fn encoding_matches_specification() {
        let frame = Frame {
            head: "h".into(),
            body: "bb".into(),
        };
        let record = QuiescenceRecord {
            generation: Generation::new(2, NodeId(3)),
            commit: Index(4),
            program: 5,
            heartbeat: "x".into(),
        };
        let heartbeat = Signal::HostHeartbeat(HostHeartbeat {
            number: 1,
            echo: 2,
            digest: 3,
            wants_resync: true,
        });
        let signals = [
            heartbeat,
            Signal::Quiesce(GroupId(7), record),
            Signal::Awake(GroupId(7)),
            Signal::Wake(GroupId(7)),
        ];
        let signals = signals
            .into_iter()
            .chain([Signal::ResyncBegin, Signal::ResyncEnd])
            .map(Item::Signal);
        let items: Vec<_> = [Item::Frame(GroupId(7), frame.clone())]
            .into_iter()
            .chain(signals)
            .collect();
        let number = |number: u64| number.to_le_bytes();
        let expected: [&[u8]; 11] = [
            b"\x13\x01\x07\0\0\0\x01\0\0\0h\x02\0\0\0bb\x03",
            &number(1),
            &number(2),
            &number(3),
            b"\x01\x04\x07\0\0\0",
            &number(2),
            &number(3),
            &number(4),
            b"\x05\0\0\0\x01x",
            b"\x05\x07\0\0\0\x06\x07\0\0\0",
            b"\x07\x08",
        ];
        assert_eq!(encoded(&items), expected.concat());
        assert_eq!(encoded(&items[..1]).len(), frame.len() + OVERHEAD_BYTES);
        let mut last = BytesMut::new();
        put_last_frame(GroupId(7), &frame.head, &mut last);
        assert_eq!(last[..], *b"\x02\x07\0\0\0\x01\0\0\0h");
    }
}

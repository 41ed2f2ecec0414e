//! Tests of a split between 2 shards with duplicate, late and interleaved steps, and of the shard's encodings.

use bytes::Bytes;
use consensus_api::{Index, LogTime, Payload, Prng, Snapshot};

use super::request::{command_bytes, query_bytes, step_bytes};
use super::transfer::{Parcel, Step};
use super::*;
use crate::KeyRange;
use crate::tests::table::{Append, Look, Rows, Table};

const AT: ApplyContext = ApplyContext { index: Index(1), offset: 0, time: LogTime(0) };
const HEIR: GroupId = GroupId(2);

fn empty() -> Shard<Table> {
    Shard::new(Arc::new(Table::default))
}

fn upper() -> Span {
    Span::Range(KeyRange::starting_at("m"))
}

fn step(shard: &mut Shard<Table>, step: &Step) -> Progress {
    match shard.apply(AT, Order::decode(step_bytes(step).unwrap()).unwrap()) {
        Reply::Step(progress) => progress,
        other => panic!("{other:?}"),
    }
}

fn append(shard: &mut Shard<Table>, keys: &[&str], value: u64) -> Reply<usize> {
    let command = Append(keys.iter().map(|key| (*key).into()).collect(), value);
    shard.apply(AT, Order::decode(command_bytes(&command).unwrap()).unwrap())
}

fn ask(shard: &Shard<Table>, look: &Look, span: Option<&Span>) -> Reply<Rows> {
    shard.answer(Question::decode(query_bytes(look, span, false).unwrap()).unwrap())
}

fn snapshot(shard: &Shard<Table>) -> Vec<u8> {
    let mut bytes = Vec::new();
    shard.snapshot().write_to(&mut bytes).unwrap();
    bytes
}

fn restored(shard: &Shard<Table>) -> Shard<Table> {
    let (bytes, mut other) = (snapshot(shard), sealed());
    Shard::<Table>::proofread(0, &mut &bytes[..]).unwrap();
    other.restore(&mut &bytes[..]).unwrap();
    other
}

/// Returns a shard that held `a`, `m` and `z`, and has sealed the keys from `m` on.
fn sealed() -> Shard<Table> {
    let mut shard = empty();
    assert_eq!(append(&mut shard, &["a"], 0), Reply::Elsewhere, "it has not opened");
    step(&mut shard, &Step::Open(Span::Range(KeyRange::all())));
    assert_eq!(append(&mut shard, &["a", "m", "z"], 1), Reply::Done(0));
    assert_eq!(step(&mut shard, &Step::Seal { at: "m".into(), to: HEIR }), Progress::Sealed);
    shard
}

#[test]
fn sealed_keys_are_refused_for_ever_and_kept_until_they_are_released() {
    let (mut shard, seal) = (restored(&sealed()), Step::Seal { at: "m".into(), to: HEIR });
    step(&mut shard, &Step::Open(Span::Range(KeyRange::all())));
    assert_eq!(append(&mut shard, &["a", "m"], 2), Reply::Elsewhere);
    assert_eq!(append(&mut shard, &["a"], 3), Reply::Done(1), "the refused command has done nothing");
    assert_eq!(ask(&shard, &Look::Last("m".into()), None), Reply::Elsewhere);
    assert_eq!(
        ask(&shard, &Look::Rows(KeyRange::all()), Some(&Span::Range(KeyRange::all()))),
        Reply::Elsewhere
    );
    let next = Step::Seal { at: "c".into(), to: GroupId(3) };
    assert!(matches!(step(&mut shard, &next), Progress::Refused(_)));
    step(&mut shard, &Step::Release(GroupId(3)));
    assert_eq!(step(&mut shard, &seal), Progress::Sealed);
    step(&mut shard, &Step::Release(HEIR));
    assert_eq!((step(&mut shard, &seal), shard.sealed_for(HEIR)), (Progress::Done, Ok(None)));
    assert_eq!(step(&mut shard, &next), Progress::Sealed);
    assert_eq!(step(&mut shard, &seal), Progress::Done, "a late seal takes nothing from the next split");
}

fn pieces(bytes: &Bytes, len: usize) -> Vec<Step> {
    let parcel = Parcel::of(upper(), 0, bytes);
    let piece = |(number, piece): (usize, &[u8])| Step::Take {
        parcel: parcel.clone(),
        offset: (number * len) as u64,
        bytes: bytes.slice_ref(piece),
    };
    bytes.chunks(len).enumerate().map(piece).collect()
}

#[test]
fn the_heir_opens_with_the_half_whatever_pieces_come_in_whatever_order() {
    let (_, bytes) = sealed().sealed_for(HEIR).unwrap().unwrap();
    // The same state in another order, as a hash map might encode it.
    let reordered = Bytes::from([&bytes[..1], &bytes[5..], &bytes[1..5]].concat());
    let all = [pieces(&bytes, 2), pieces(&bytes, 5), pieces(&reordered, 3)].concat();
    for seed in 0..50 {
        let (mut heir, mut dice) = (empty(), Prng(seed));
        while step(&mut heir, &all[dice.below(all.len() as u64) as usize]) != Progress::Done {
            assert_eq!(append(&mut heir, &["m"], 2), Reply::Elsewhere);
            heir = restored(&heir);
        }
        assert_eq!(append(&mut heir, &["z", "m"], 3), Reply::Done(1));
        assert!(all.iter().all(|late| step(&mut heir, late) == Progress::Done));
        assert_eq!(heir.state.0, [("m".into(), vec![1, 3]), ("z".into(), vec![1, 3])].into());
        assert_eq!(append(&mut heir, &["a"], 4), Reply::Elsewhere);
    }
}

#[test]
fn a_damaged_half_is_refused_and_one_that_cannot_be_restored_stops_the_replica() {
    let (_, bytes) = sealed().sealed_for(HEIR).unwrap().unwrap();
    let mut damaged = bytes.to_vec();
    damaged[4] ^= 2;
    let damaged = Step::Take { parcel: Parcel::of(upper(), 0, &bytes), offset: 0, bytes: damaged.into() };
    let mut heir = empty();
    assert!(matches!(step(&mut heir, &damaged), Progress::Refused(_)));
    assert_eq!(heir.span(), None);
    let unreadable = step_bytes(&pieces(&bytes.slice(..4), 9)[0]).and_then(Order::decode).unwrap();
    assert!(empty().try_apply(AT, unreadable).unwrap_err().0.contains("cannot be restored"));
    assert_eq!(step(&mut heir, &pieces(&bytes, 9)[0]), Progress::Done);
}

/// Logs and snapshots of released versions hold these bytes.
#[test]
fn the_byte_forms_stay() {
    assert_eq!(snapshot(&empty()), [0, 0], "a node takes it for no state");
    let header = b"\x01\x09\0\0\0\0\0\0\0\x01\x00\x00\x01\x01m\x01\x02\x00";
    let half = b"\x09\0\0\0\0\0\0\0\x02\x01m\x01\x01\x01z\x01\x01";
    assert_eq!(snapshot(&sealed()), [&header[..], half, b"\x01\x01a\x01\x01"].concat());
    assert_eq!(step_bytes(&Step::Seal { at: "m".into(), to: HEIR }).unwrap(), b"\x01\x02\x01m\x02"[..]);
    assert_eq!(command_bytes(&7_u8).unwrap(), [0, 7][..]);
}

#[test]
fn damaged_bytes_are_refused_or_applied_and_never_panic() {
    let (_, half) = sealed().sealed_for(HEIR).unwrap().unwrap();
    let samples = [
        snapshot(&sealed()),
        step_bytes(&pieces(&half, 9)[0]).unwrap().to_vec(),
        command_bytes(&Append(vec!["a".into()], 300)).unwrap().to_vec(),
        query_bytes(&Look::Last("m".into()), Some(&Span::Slot { index: 0, count: 1 }), true)
            .unwrap()
            .to_vec(),
    ];
    let (mut dice, mut decoded) = (Prng(1), 0);
    for sample in samples.iter().cycle().take(2000) {
        let mut bytes = sample.clone();
        bytes[dice.below(sample.len() as u64) as usize] =
            [0, 1, 255, dice.roll() as u8][dice.below(4) as usize];
        bytes.truncate(dice.below(4 * sample.len() as u64) as usize);
        let (bytes, mut shard) = (Bytes::from(bytes), empty());
        decoded += usize::from(shard.restore(&mut &bytes[..]).is_ok());
        decoded += Order::decode(bytes.clone()).map(|order| shard.apply(AT, order)).iter().count();
        decoded += Question::decode(bytes.clone()).map(|question| shard.answer(question)).iter().count();
        decoded += Reply::<Rows>::decode(bytes).iter().count();
    }
    assert!((200..2000).contains(&decoded), "{decoded}");
    let whole = snapshot(&sealed());
    assert!((0..whole.len()).all(|len| empty().restore(&mut &whole[..len]).is_err()));
}

#[test]
fn both_groups_leave_the_task_of_their_node_while_they_hold_a_half() {
    let (mut old, mut heir) = (sealed(), empty());
    assert_eq!((old.may_block(), heir.may_block()), (true, false));
    let (version, bytes) = old.sealed_for(HEIR).unwrap().unwrap();
    let parcel = Parcel::of(upper(), version, &bytes);
    step(&mut heir, &Step::Take { parcel: parcel.clone(), offset: 0, bytes: Bytes::new() });
    assert!(heir.may_block());
    assert_eq!(step(&mut heir, &Step::Take { parcel, offset: 0, bytes }), Progress::Done);
    step(&mut old, &Step::Release(HEIR));
    assert_eq!((old.may_block(), heir.may_block()), (false, false));
}

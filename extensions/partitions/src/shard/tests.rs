//! Tests of a split between two shards with duplicate, late and interleaved steps, and of the
//! shard's encodings.
//!
//! The old shard seals the half (it stops serving the keys from `m` on), sends it in chunks, and
//! releases (drops) it.

use std::slice::from_ref;

use bytes::Bytes;
use quorate_consensus_api::{GroupId, Index, LogTime, Payload, Prng, Snapshot};

use super::contents::{AnyShard, Source};
use super::import::ImportStep;
use super::once::{OnceOutcome, RequestId};
use super::request::{command_bytes, once_bytes, query_bytes, step_bytes};
use super::transfer::{Manifest, ShardStep};
use super::*;
use crate::image::Image;
use crate::tests::table::{Append, DUE, INDEX, Lookup, Rows, Table};
use crate::{KeyRange, Span};

const AT: ApplyContext = ApplyContext {
    index: Index(1),
    offset: 0,
    time: LogTime(0),
};
const NEW_GROUP: GroupId = GroupId(2);
/// The snapshot of a shard with the response to `once_command(&["m"])`, which is fenced by the
/// import 7.
const STORED_SNAPSHOT: &[u8] = include_bytes!("../tests/data/a999b19a/snapshot");

fn empty() -> Shard<Table> {
    Shard::new(Arc::new(Table::default))
}

fn upper() -> Span {
    Span::Range(KeyRange::starting_at("m"))
}

fn step(shard: &mut Shard<Table>, step: &ShardStep) -> Progress {
    match shard.apply(AT, ShardCommand::decode(step_bytes(step).unwrap()).unwrap()) {
        Reply::Step(progress) => progress,
        other => panic!("{other:?}"),
    }
}

fn append(shard: &mut Shard<Table>, keys: &[&str], value: u64) -> Reply<usize> {
    let command = Append(keys.iter().map(|key| (*key).into()).collect(), value);
    shard.apply(
        AT,
        ShardCommand::decode(command_bytes(&command).unwrap()).unwrap(),
    )
}

fn run_query(shard: &Shard<Table>, lookup: &Lookup, span: Option<&Span>) -> Reply<Rows> {
    shard.query(ShardQuery::decode(query_bytes(lookup, span, false).unwrap()).unwrap())
}

/// Returns the version and the snapshot of the sealed half.
fn half_of(shard: &Shard<Table>) -> Option<(u32, Bytes)> {
    let contents = shard
        .contents(Source::SealedFor(NEW_GROUP), &upper(), 4)
        .ok()?;
    Some((
        contents.version,
        contents.snapshot.unwrap().run().unwrap().concat().into(),
    ))
}

fn snapshot(shard: &Shard<Table>) -> Vec<u8> {
    let mut bytes = Vec::new();
    shard.snapshot().write_to(&mut bytes).unwrap();
    bytes
}

fn restored(shard: &Shard<Table>) -> Shard<Table> {
    let bytes = snapshot(shard);
    let mut other = sealed();
    Shard::<Table>::proofread(0, &mut &bytes[..]).unwrap();
    other.restore(&mut &bytes[..]).unwrap();
    other
}

/// Returns a shard that held `a`, `m` and `z`, and has sealed the keys from `m` on.
fn sealed() -> Shard<Table> {
    let mut shard = empty();
    assert_eq!(
        append(&mut shard, &["a"], 0),
        Reply::NotServed,
        "the shard has not opened"
    );
    step(&mut shard, &ShardStep::Open(Span::Range(KeyRange::all())));
    assert_eq!(append(&mut shard, &["a", "m", "z"], 1), Reply::Done(0));
    assert_eq!(
        step(
            &mut shard,
            &ShardStep::Seal {
                at: "m".into(),
                to: NEW_GROUP
            }
        ),
        Progress::Sealed
    );
    shard
}

#[test]
fn seal_rejects_keys_and_keeps_half_until_release() {
    let mut shard = restored(&sealed());
    let seal = ShardStep::Seal {
        at: "m".into(),
        to: NEW_GROUP,
    };
    step(&mut shard, &ShardStep::Open(Span::Range(KeyRange::all())));
    assert_eq!(append(&mut shard, &["a", "m"], 2), Reply::NotServed);
    assert_eq!(
        append(&mut shard, &["a"], 3),
        Reply::Done(1),
        "the refused command has done nothing"
    );
    assert_eq!(
        run_query(&shard, &Lookup::Last("m".into()), None),
        Reply::NotServed
    );
    assert_eq!(
        run_query(
            &shard,
            &Lookup::Rows(KeyRange::all()),
            Some(&Span::Range(KeyRange::all()))
        ),
        Reply::NotServed
    );
    let next = ShardStep::Seal {
        at: "c".into(),
        to: GroupId(3),
    };
    assert!(matches!(step(&mut shard, &next), Progress::Refused(_)));
    step(&mut shard, &ShardStep::Release(GroupId(3)));
    assert_eq!(step(&mut shard, &seal), Progress::Sealed);
    step(&mut shard, &ShardStep::Release(NEW_GROUP));
    assert_eq!(
        (step(&mut shard, &seal), half_of(&shard)),
        (Progress::Done, None)
    );
    assert_eq!(step(&mut shard, &next), Progress::Sealed);
    assert_eq!(
        step(&mut shard, &seal),
        Progress::Done,
        "a late seal takes nothing from the next split"
    );
}

fn chunks(bytes: &Bytes, len: usize) -> Vec<ShardStep> {
    let manifest = Manifest::of(upper(), 0, from_ref(bytes));
    let chunk = |(number, chunk): (usize, &[u8])| ShardStep::Take {
        manifest: manifest.clone(),
        offset: (number * len) as u64,
        bytes: bytes.slice_ref(chunk),
    };
    bytes.chunks(len).enumerate().map(chunk).collect()
}

#[test]
fn take_chunks_in_any_order_opens_new_group() {
    let (_, bytes) = half_of(&sealed()).unwrap();
    // The same state in another order, as a hash map might encode it.
    let reordered = Bytes::from([&bytes[..1], &bytes[5..], &bytes[1..5]].concat());
    let all = [chunks(&bytes, 2), chunks(&bytes, 5), chunks(&reordered, 3)].concat();
    for seed in 0..50 {
        let mut new_group = empty();
        let mut prng = Prng(seed);
        while step(&mut new_group, &all[prng.below(all.len() as u64) as usize]) != Progress::Done {
            assert_eq!(append(&mut new_group, &["m"], 2), Reply::NotServed);
            new_group = restored(&new_group);
        }
        assert_eq!(append(&mut new_group, &["z", "m"], 3), Reply::Done(1));
        assert!(
            all.iter()
                .all(|late| step(&mut new_group, late) == Progress::Done)
        );
        assert_eq!(
            new_group.state.0,
            [("m".into(), vec![1, 3]), ("z".into(), vec![1, 3])].into()
        );
        assert_eq!(append(&mut new_group, &["a"], 4), Reply::NotServed);
    }
}

#[test]
fn take_damaged_half_is_rejected_and_failed_restore_stops_replica() {
    let (_, bytes) = half_of(&sealed()).unwrap();
    let mut damaged = bytes.to_vec();
    damaged[4] ^= 2;
    let damaged = ShardStep::Take {
        manifest: Manifest::of(upper(), 0, from_ref(&bytes)),
        offset: 0,
        bytes: damaged.into(),
    };
    let mut new_group = empty();
    assert!(matches!(
        step(&mut new_group, &damaged),
        Progress::Refused(_)
    ));
    assert_eq!(new_group.span(), None);
    let unreadable = step_bytes(&chunks(&bytes.slice(..4), 9)[0])
        .and_then(ShardCommand::decode)
        .unwrap();
    assert!(
        empty()
            .try_apply(AT, unreadable)
            .unwrap_err()
            .0
            .contains("cannot be restored")
    );
    assert_eq!(step(&mut new_group, &chunks(&bytes, 9)[0]), Progress::Done);
}

/// Logs and snapshots of released versions hold these bytes.
#[test]
fn encoding_matches_released_bytes() {
    assert_eq!(
        snapshot(&empty()),
        [0, 0],
        "a node treats an all-zero snapshot as no state"
    );
    let header = b"\x01\x09\0\0\0\0\0\0\0\x01\x00\x00\x01\x01m\x01\x02\x00";
    let half = b"\x09\0\0\0\0\0\0\0\x02\x01m\x01\x01\x01z\x01\x01";
    assert_eq!(
        snapshot(&sealed()),
        [&header[..], half, b"\x01\x01a\x01\x01"].concat()
    );
    assert_eq!(
        step_bytes(&ShardStep::Seal {
            at: "m".into(),
            to: NEW_GROUP
        })
        .unwrap(),
        b"\x01\x02\x01m\x02"[..]
    );
    assert_eq!(command_bytes(&7_u8).unwrap(), [0, 7][..]);
}

/// Logs, snapshots and backups hold these bytes.
#[test]
fn encoding_of_responses_pages_and_imports_matches_golden_bytes() {
    let mut shard = empty();
    step(&mut shard, &ShardStep::Open(upper()));
    let once = once_command(&["m"]);
    assert_eq!(once, b"\x03\x05\x06\x02\x08\x01\x01m\x01"[..]);
    assert_eq!(
        shard.apply(AT, ShardCommand::decode(once).unwrap()),
        Reply::ExactlyOnce(OnceOutcome::Applied(0))
    );
    step(
        &mut shard,
        &ShardStep::Import {
            id: 7,
            span: upper(),
            step: ImportStep::Watch,
        },
    );
    step(
        &mut shard,
        &ShardStep::Import {
            id: 7,
            span: upper(),
            step: ImportStep::Fence(AT.index),
        },
    );
    let chunk = ImportStep::Chunk {
        number: 0,
        version: 1,
        bytes: Bytes::new(),
    };
    step(
        &mut shard,
        &ShardStep::Import {
            id: 7,
            span: upper(),
            step: chunk,
        },
    );
    assert_eq!(snapshot(&shard), STORED_SNAPSHOT);
    let manifest = Manifest::of(upper(), 1, &[]);
    let bytes = Bytes::from("b");
    let image = Image {
        span: upper(),
        version: 1,
        is_on_disk: true,
        chunks: 2,
        bytes: 3,
        checksum: 4,
    };
    let steps: [(ShardStep, &[u8]); 3] = [
        (
            ShardStep::TakeResponses {
                manifest: manifest.clone(),
                offset: 2,
                bytes: bytes.clone(),
            },
            b"\x01\x06\x00\x01m\x00\x01\0\0\x02\x01b",
        ),
        (
            ShardStep::TakePage {
                start: "n".into(),
                next: Some("o".into()),
                manifest,
                offset: 2,
                bytes,
            },
            b"\x01\x07\x01n\x01\x01o\x00\x01m\x00\x01\0\0\x02\x01b",
        ),
        (
            ShardStep::Import {
                id: 7,
                span: upper(),
                step: ImportStep::Load(image),
            },
            b"\x01\x08\x07\x00\x01m\x00\x03\x00\x01m\x00\x01\x01\x02\x03\x04",
        ),
    ];
    steps
        .iter()
        .for_each(|(step, bytes)| assert_eq!(step_bytes(step).unwrap(), *bytes));
}

#[test]
fn restore_stored_snapshot_keeps_import_and_responses() {
    let mut shard = empty();
    shard.restore(&mut &*STORED_SNAPSHOT).unwrap();
    let Storage::Memory(memory) = &mut shard.storage else {
        panic!("the shard is in memory")
    };
    let id = RequestId {
        client: 5,
        sequence: 6,
        acknowledged: 0,
        issued_ms: 8,
    };
    assert_eq!(
        memory.responses.admit(id, AT.time),
        responses::Admission::Applied(Some("\0".into()))
    );
    assert!(shard.metadata.is_fenced());
    assert_eq!(shard.state.0, [("m".into(), vec![1])].into());
}

#[test]
fn skipped_indexes_match_stored_snapshot_and_end_once_shard_serves() {
    let skip_at = |shard: &mut Shard<Table>, ms, issued| {
        let skip = ShardStep::SkipIndexes(Index(issued));
        let skip = ShardCommand::decode(step_bytes(&skip).unwrap()).unwrap();
        let time = LogTime(ms);
        shard.apply(ApplyContext { time, ..AT }, skip);
    };
    let mut shard = empty();
    skip_at(&mut shard, 1, 9000);
    skip_at(&mut shard, 8, 0);
    step(&mut shard, &ShardStep::Open(upper()));
    skip_at(&mut shard, 10, 0);
    let stored = include_bytes!("../tests/data/a1548ed6/snapshot");
    assert_eq!(snapshot(&shard), stored);
    let mut shard = empty();
    shard.restore(&mut &stored[..]).unwrap();
    append(&mut shard, &["m"], INDEX);
    assert_eq!(shard.state.0, [("m".into(), vec![9000])].into());
}

#[test]
fn new_group_of_fenced_split_has_pinned_bytes_and_opens_fenced() {
    let allow = ShardStep::Import {
        id: 7,
        span: upper(),
        step: ImportStep::AllowSplits,
    };
    assert_eq!(
        step_bytes(&allow).unwrap(),
        b"\x01\x08\x07\x00\x01m\x00\x06"[..]
    );
    let mut shard = empty();
    step(&mut shard, &allow);
    let stored = snapshot(&shard);
    assert_eq!(
        stored[..17],
        *b"\x02\x08\0\0\0\0\0\0\0\0\0\0\0\0\x01\x04\x07"
    );
    let mut shard = empty();
    shard.restore(&mut &stored[..]).unwrap();
    step(&mut shard, &ShardStep::Open(upper()));
    assert_eq!(shard.metadata.served(), None);
}

fn once_command(keys: &[&str]) -> Bytes {
    let append = Append(keys.iter().map(|key| (*key).into()).collect(), 1)
        .into_bytes()
        .unwrap();
    once_bytes(
        RequestId {
            client: 5,
            sequence: 6,
            acknowledged: 2,
            issued_ms: 8,
        },
        &append,
    )
    .unwrap()
}

#[test]
fn contents_of_survivor_has_only_requested_keys() {
    let mut shard = sealed();
    append(&mut shard, &["b", "c"], 2);
    let keys_of = |range: KeyRange| {
        let chunks = shard
            .contents(Source::Survivor, &Span::Range(range), 4)
            .ok()?
            .snapshot?
            .run()
            .unwrap();
        Some(
            Rows::decode(chunks.concat().into())
                .unwrap()
                .into_keys()
                .collect::<Vec<_>>(),
        )
    };
    assert_eq!(keys_of(KeyRange::new("b", "c")), Some(vec!["b".into()]));
    assert_eq!(keys_of(KeyRange::new("m", "x")), Some(vec!["m".into()]));
    assert_eq!(keys_of(KeyRange::new("c", "x")), None);
}

#[test]
fn decode_damaged_bytes_never_panics() {
    let (_, half) = half_of(&sealed()).unwrap();
    let mut with_responses = sealed();
    with_responses.apply(AT, ShardCommand::decode(once_command(&["a"])).unwrap());
    let samples = [
        snapshot(&with_responses),
        once_command(&["a"]).to_vec(),
        snapshot(&sealed()),
        step_bytes(&chunks(&half, 9)[0]).unwrap().to_vec(),
        command_bytes(&Append(vec!["a".into()], 300))
            .unwrap()
            .to_vec(),
        query_bytes(
            &Lookup::Last("m".into()),
            Some(&Span::Slot { index: 0, count: 1 }),
            true,
        )
        .unwrap()
        .to_vec(),
    ];
    let mut prng = Prng(1);
    let mut decoded = 0;
    for sample in samples.iter().cycle().take(2000) {
        let mut bytes = sample.clone();
        bytes[prng.below(sample.len() as u64) as usize] =
            [0, 1, 255, prng.roll() as u8][prng.below(4) as usize];
        bytes.truncate(prng.below(4 * sample.len() as u64) as usize);
        let bytes = Bytes::from(bytes);
        let mut shard = empty();
        decoded += usize::from(shard.restore(&mut &bytes[..]).is_ok());
        decoded += ShardCommand::decode(bytes.clone())
            .map(|shard_command| shard.apply(AT, shard_command))
            .iter()
            .count();
        decoded += ShardQuery::decode(bytes.clone())
            .map(|shard_query| shard.query(shard_query))
            .iter()
            .count();
        decoded += Reply::<Rows>::decode(bytes).iter().count();
    }
    assert!((200..2000).contains(&decoded), "{decoded}");
    let whole = snapshot(&sealed());
    assert!((0..whole.len()).all(|len| empty().restore(&mut &whole[..len]).is_err()));
}

#[test]
fn may_block_while_holding_half_is_true() {
    let mut old = sealed();
    let mut new_group = empty();
    assert_eq!((old.may_block(), new_group.may_block()), (true, false));
    let (version, bytes) = half_of(&old).unwrap();
    let manifest = Manifest::of(upper(), version, from_ref(&bytes));
    step(
        &mut new_group,
        &ShardStep::Take {
            manifest: manifest.clone(),
            offset: 0,
            bytes: Bytes::new(),
        },
    );
    assert!(new_group.may_block());
    assert_eq!(
        step(
            &mut new_group,
            &ShardStep::Take {
                manifest,
                offset: 0,
                bytes
            }
        ),
        Progress::Done
    );
    step(&mut old, &ShardStep::Release(NEW_GROUP));
    assert_eq!((old.may_block(), new_group.may_block()), (false, false));
}

#[test]
fn timer_fires_only_for_served_keys() {
    let mut shard = sealed();
    append(&mut shard, &["a"], DUE);
    let (_, command) = shard.next_timer().expect("the shard serves the key");
    let from_log = ShardCommand::decode(command.into_bytes().unwrap()).unwrap();
    assert_eq!(shard.apply(AT, from_log), Reply::Done(2));
    assert!(shard.next_timer().is_none());
    shard.state.0.insert("z".into(), vec![DUE]);
    assert!(
        shard.next_timer().is_none(),
        "the shard would reject the command"
    );
}

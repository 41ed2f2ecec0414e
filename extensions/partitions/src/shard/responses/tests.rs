//! Tests of the table of responses: retries, eviction, limits and encodings.

use quorate_consensus_api::Prng;

use super::*;

const START_MS: u64 = 1_000_000;

const fn id(client: u128, sequence: u64, issued_ms: u64) -> RequestId {
    RequestId {
        client,
        sequence,
        acknowledged: 0,
        issued_ms,
    }
}

/// Records the request if it is new. Returns its admission.
fn attempt(table: &mut Responses, id: RequestId, now_ms: u64, response: &[u8]) -> Admission {
    let admission = table.admit(id, LogTime(now_ms));
    if admission == Admission::New {
        table.record(id, Some(response));
    }
    admission
}

#[test]
fn retry_gets_response_until_client_expires() {
    let mut table = Responses::default();
    let first = id(1, 0, START_MS);
    assert_eq!(attempt(&mut table, first, START_MS, b"a"), Admission::New);
    let last_ms = START_MS + RETENTION_MS - 1;
    assert_eq!(
        attempt(&mut table, first, last_ms, b"b"),
        Admission::Applied(Some("a".into()))
    );
    assert_eq!(
        attempt(&mut table, first, last_ms + 1, b"b"),
        Admission::TimeRejected {
            now_ms: last_ms + 1
        }
    );
    assert_eq!((table.bytes, table.by_age.len()), (0, 0));
    assert_eq!(
        attempt(&mut table, id(1, 1, last_ms), last_ms, b"c"),
        Admission::New
    );
    assert!(
        matches!(
            attempt(&mut table, first, 0, b"b"),
            Admission::TimeRejected { .. }
        ),
        "the entry is new"
    );
}

#[test]
fn acknowledged_records_are_dropped_but_not_applied_again() {
    let mut table = Responses::default();
    for sequence in 0..100 {
        attempt(
            &mut table,
            RequestId {
                acknowledged: sequence,
                ..id(1, sequence, START_MS)
            },
            START_MS,
            b"a",
        );
    }
    assert_eq!(
        table.bytes,
        CLIENT_OVERHEAD_BYTES + RECORD_OVERHEAD_BYTES + 1
    );
    assert_eq!(
        attempt(&mut table, id(1, 3, START_MS), START_MS, b"a"),
        Admission::Applied(None)
    );
}

#[test]
fn request_ahead_of_clock_is_rejected_without_record() {
    let mut table = Responses::default();
    let early = id(1, 0, START_MS + AHEAD_MS_MAX + 1);
    assert_eq!(
        attempt(&mut table, early, START_MS, b""),
        Admission::TimeRejected { now_ms: START_MS }
    );
    assert_eq!(
        attempt(&mut table, early, START_MS + 1, b""),
        Admission::New
    );
}

#[test]
fn forget_all_rejects_earlier_requests_and_admits_restamped_requests() {
    let mut table = Responses::default();
    table.forget_all(LogTime(START_MS));
    let Admission::TimeRejected { now_ms } =
        attempt(&mut table, id(1, 0, START_MS + AHEAD_MS_MAX), START_MS, b"")
    else {
        panic!("the request may be in the image")
    };
    assert_eq!(
        attempt(&mut table, id(1, 0, now_ms), START_MS, b""),
        Admission::New
    );
}

/// Clients with skewed clocks overflow the table, and retry old requests. A copy is kept as a
/// database would store it.
#[test]
fn random_requests_are_admitted_once_within_limits() {
    let response = vec![7; 400 << 10];
    let mut counts = [0; 4];
    for seed in 0..4 {
        let mut prng = Prng(seed);
        let mut table = Responses::default();
        let mut now_ms = START_MS;
        let mut sent = Vec::new();
        let mut applied = BTreeSet::new();
        let mut buckets = BTreeMap::new();
        for sequence in 0..400 {
            now_ms = now_ms + prng.below(3_000) - 500;
            let client = u128::from(prng.below(24)) << 123;
            sent.push(id(client, sequence, now_ms + prng.below(40_000) - 25_000));
            for id in [
                sent[sent.len() - 1],
                sent[prng.below(sent.len() as u64) as usize],
            ] {
                let len = if prng.below(3) == 0 {
                    response.len()
                } else {
                    1
                };
                let admission = attempt(&mut table, id, now_ms, &response[..len]);
                assert!(
                    admission != Admission::New || applied.insert(id.sequence),
                    "seed {seed}: {id:?}"
                );
                assert!(
                    !matches!(admission, Admission::Applied(_)) || applied.contains(&id.sequence)
                );
                assert!(table.bytes <= TABLE_BYTES_MAX);
                counts[match admission {
                    Admission::New => 0,
                    Admission::Applied(response) => 1 + usize::from(response.is_some()),
                    Admission::TimeRejected { .. } => 3,
                }] += 1;
            }
            if sequence % 50 == 49 {
                buckets.extend(
                    table
                        .take_changed_buckets()
                        .map(|bucket| (bucket, table.encode_bucket(bucket))),
                );
                let mut stored = Responses::with_times(table.times());
                buckets
                    .values()
                    .for_each(|bucket| stored.insert_bucket(bucket).unwrap());
                assert!(stored.encode() == table.encode() && stored.bytes == table.bytes);
                table = Responses::decode(&table.encode()).unwrap();
                drop(table.take_changed_buckets());
            }
        }
    }
    assert!(counts.iter().all(|count| *count > 0), "{counts:?}");
}

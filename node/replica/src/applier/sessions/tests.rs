//! Tests [`Sessions`] against a naive model that scans unordered lists and recomputes every sum.

use std::collections::BTreeSet;

use proptest::prelude::*;
use quorate_consensus_api::Index;

use super::*;

const LIMITS: &Limits = &Limits {
    sessions_max: 3,
    responses_bytes_max: 6 * RESPONSE_OVERHEAD_BYTES,
    response_bytes_max: 100,
    window: 4,
    idle_max_ms: 50,
};

/// An operation on the session table. `session` counts back from the next session to be opened.
#[derive(Clone, Debug)]
enum Step {
    Open {
        idle_max_ms: u64,
    },
    Command {
        session: usize,
        sequence: u64,
        acknowledged: u64,
        response_len: usize,
    },
    Close {
        session: usize,
    },
    AdvanceTime {
        millis: u64,
    },
    SnapshotAndRestore,
}

fn step() -> impl Strategy<Value = Step> {
    let command = (0..6_usize, 0..8_u64, 0..6_u64, 0..120_usize);
    prop_oneof![
        2 => (0..80_u64).prop_map(|idle_max_ms| Step::Open { idle_max_ms }),
        10 => command.prop_map(|(session, sequence, acknowledged, response_len)| Step::Command {
            session, sequence, acknowledged, response_len
        }),
        1 => (0..6_usize).prop_map(|session| Step::Close { session }),
        2 => (0..40_u64).prop_map(|millis| Step::AdvanceTime { millis }),
        1 => Just(Step::SnapshotAndRestore),
    ]
}

#[derive(Default)]
struct Naive(Vec<NaiveSession>);

struct NaiveSession {
    id: SessionId,
    idle_max_ms: u64,
    used: u64,
    acknowledged: u64,
    responses: Vec<(u64, Option<Bytes>)>,
}

impl NaiveSession {
    fn expires_at(&self) -> (u64, SessionId) {
        (self.used + self.idle_max_ms, self.id)
    }
}

impl Naive {
    fn bytes(&self) -> usize {
        let responses = self.0.iter().flat_map(|session| &session.responses);
        responses
            .map(|(_, response)| 64 + response.as_ref().map_or(0, Bytes::len))
            .sum()
    }

    fn first_to_expire(&self, except: Option<SessionId>) -> Option<usize> {
        let others = (0..self.0.len()).filter(|at| Some(self.0[*at].id) != except);
        others.min_by_key(|at| self.0[*at].expires_at())
    }

    fn expire(&mut self, now: u64) {
        self.0.retain(|session| session.expires_at().0 >= now);
    }

    fn open(&mut self, id: SessionId, idle_max_ms: u64, now: u64) {
        self.expire(now);
        while self.0.len() >= LIMITS.sessions_max {
            self.0.remove(self.first_to_expire(None).unwrap());
        }
        let idle_max_ms = idle_max_ms.min(LIMITS.idle_max_ms);
        self.0.push(NaiveSession {
            id,
            idle_max_ms,
            used: now,
            acknowledged: 0,
            responses: Vec::new(),
        });
    }

    fn command(
        &mut self,
        id: SessionId,
        sequence: u64,
        acknowledged: u64,
        now: u64,
        new: &Bytes,
    ) -> Lookup {
        self.expire(now);
        let Some(at) = self.0.iter().position(|session| session.id == id) else {
            return Lookup::Unknown;
        };
        let session = &mut self.0[at];
        session.used = now;
        session.acknowledged = session.acknowledged.max(acknowledged);
        let acknowledged = session.acknowledged;
        session
            .responses
            .retain(|(sequence, _)| *sequence >= acknowledged);
        if sequence < acknowledged {
            return Lookup::Acknowledged;
        }
        if let Some((_, response)) = session
            .responses
            .iter()
            .find(|(known, _)| *known == sequence)
        {
            return response
                .clone()
                .map_or(Lookup::AppliedUncached, Lookup::Repeated);
        }
        if sequence >= acknowledged + LIMITS.window {
            return Lookup::Refused(BEYOND_WINDOW);
        }
        let mut response = Some(new.clone()).filter(|new| new.len() <= LIMITS.response_bytes_max);
        let cost = |response: &Option<Bytes>| 64 + response.as_ref().map_or(0, Bytes::len);
        while self.bytes() + cost(&response) > LIMITS.responses_bytes_max
            && let Some(first) = self.first_to_expire(Some(id))
        {
            self.0.remove(first);
        }
        if self.bytes() + cost(&response) > LIMITS.responses_bytes_max {
            response = None;
        }
        let session = self.0.iter_mut().find(|session| session.id == id).unwrap();
        session.responses.push((sequence, response));
        Lookup::New
    }
}

fn id(position: usize) -> SessionId {
    SessionId {
        index: Index(position as u64 + 1),
        offset: 7,
    }
}

fn stored(sessions: &Sessions) -> Vec<u8> {
    let mut bytes = Vec::new();
    sessions
        .snapshot()
        .write_to(LogTime::ZERO, &mut bytes)
        .unwrap();
    bytes
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    #[test]
    fn sessions_random_operations_match_model_and_apply_once(steps in prop::collection::vec(step(), 1..120)) {
        let mut sessions = Sessions::new(LIMITS);
        let mut naive = Naive::default();
        let mut now = 1_000;
        let mut opened = 0;
        let mut applied = BTreeSet::new();
        for (count, step) in steps.into_iter().enumerate() {
            match step {
                Step::Open { idle_max_ms } => {
                    sessions.open(id(opened), idle_max_ms, LogTime(now));
                    naive.open(id(opened), idle_max_ms, now);
                    opened += 1;
                }
                Step::Command { session, sequence, acknowledged, response_len } => {
                    let session = id(opened.saturating_sub(session));
                    let response = Bytes::from(vec![count as u8; response_len]);
                    let lookup = sessions.receive(session, sequence, acknowledged, LogTime(now));
                    prop_assert_eq!(&lookup, &naive.command(session, sequence, acknowledged, now, &response));
                    if lookup == Lookup::New {
                        prop_assert!(applied.insert((session, sequence)), "{session}: {sequence} again");
                        sessions.cache_response(session, sequence, Some(response));
                    }
                }
                Step::Close { session } => {
                    let session = id(opened.saturating_sub(session));
                    sessions.close(session, LogTime(now));
                    naive.expire(now);
                    naive.0.retain(|known| known.id != session);
                }
                Step::AdvanceTime { millis } => now += millis,
                Step::SnapshotAndRestore => {
                    let bytes = stored(&sessions);
                    sessions = Sessions::restore(LIMITS, &mut &bytes[..]).unwrap();
                    prop_assert_eq!(stored(&sessions), bytes, "the cached responses are the same bytes");
                }
            }
            let markers = LIMITS.window as usize * RESPONSE_OVERHEAD_BYTES;
            prop_assert_eq!(sessions.responses_bytes, naive.bytes());
            prop_assert!(sessions.responses_bytes <= LIMITS.responses_bytes_max + markers);
            prop_assert!(sessions.table.len() <= LIMITS.sessions_max);
            prop_assert_eq!(sessions.table.len(), sessions.by_expiry.len());
        }
    }

    #[test]
    fn restore_damaged_sessions_fails_without_panic(at in 0..200_usize, byte in any::<u8>()) {
        let mut sessions = Sessions::new(LIMITS);
        sessions.open(id(0), 50, LogTime(0));
        sessions.receive(id(0), 0, 0, LogTime(0));
        sessions.cache_response(id(0), 0, Some(Bytes::from_static(b"the answer")));
        let mut bytes = stored(&sessions);
        let at = at % bytes.len();
        prop_assert!(Sessions::restore(LIMITS, &mut &bytes[..at]).is_err());
        bytes[at] = byte;
        let _ = Sessions::restore(LIMITS, &mut &bytes[..]);
    }
}

#[test]
fn session_in_use_lives_and_idle_expires_by_log_time() {
    let mut sessions = Sessions::new(LIMITS);
    sessions.open(id(0), 50, LogTime(0));
    for sequence in 1..=10 {
        assert_eq!(
            sessions.receive(id(0), sequence, sequence, LogTime(sequence * 50)),
            Lookup::New
        );
        sessions.cache_response(id(0), sequence, Some(Bytes::new()));
    }
    assert_eq!(
        sessions.receive(id(0), 11, 11, LogTime(551)),
        Lookup::Unknown
    );
}

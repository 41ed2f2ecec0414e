//! Tests of each snapshot format, and of rejected commands.

use quorate::machine::{Index, Snapshot};
use quorate_coordination::{LeaseId, Put, Transaction};

use super::*;
use crate::accounts::{Access, Hidden};

fn filled() -> State {
    let mut state = State::default();
    let at = ApplyContext {
        index: Index(1),
        offset: 0,
        time: LogTime(0),
    };
    let put = Transaction::new().then(Put::new("a", "1"));
    state
        .apply(at, quorate_coordination::Command::Transaction(put).into())
        .unwrap();
    let announcement = Announcement {
        name: "n1".to_owned(),
        ..Announcement::default()
    };
    state
        .apply(at, Command::Announce(NodeId(7), Some(announcement)))
        .unwrap();
    state
}

#[test]
fn snapshot_without_accounts_round_trips() {
    let state = filled();
    let mut bytes = Vec::new();
    state.snapshot().write_to(&mut bytes).unwrap();
    State::proofread(0, &mut &bytes[..]).unwrap();
    let mut restored = State::default();
    restored.restore(&mut &bytes[..]).unwrap();
    assert_eq!(restored.members, state.members);
    assert_eq!(restored.digest(), state.digest());
    assert_ne!(restored.digest(), State::default().digest());
}

fn with_accounts() -> State {
    let mut state = filled();
    let at = ApplyContext {
        index: Index(2),
        offset: 0,
        time: LogTime(0),
    };
    let root = || "root".to_owned();
    let role = || "r".to_owned();
    for change in [
        AccountChange::AddUser {
            name: root(),
            password: None,
        },
        AccountChange::GrantRole {
            user: root(),
            role: root(),
        },
        AccountChange::AddUser {
            name: "ann".to_owned(),
            password: None,
        },
        AccountChange::AddRole { name: role() },
        AccountChange::Permit {
            role: role(),
            key: "a".into(),
            range_end: "c".into(),
            access: Access::Read,
        },
        AccountChange::GrantRole {
            user: "ann".to_owned(),
            role: role(),
        },
        AccountChange::Enable {
            key: Hidden([7; 32]),
        },
    ] {
        state
            .apply(at, Command::Account(Caller::Server, change))
            .unwrap();
    }
    state
}

fn written(state: &State) -> Vec<u8> {
    let mut bytes = Vec::new();
    state.snapshot().write_to(&mut bytes).unwrap();
    bytes
}

#[test]
fn snapshot_with_accounts_restores_permissions() {
    let state = with_accounts();
    let mut restored = State::default();
    let bytes = written(&state);
    State::proofread(1, &mut &bytes[..]).unwrap();
    restored.restore(&mut &bytes[..]).unwrap();
    assert_eq!(
        (&restored.accounts, restored.digest()),
        (&state.accounts, state.digest())
    );
    assert_eq!(restored.watches().accounts_now(), state.accounts);
    assert_ne!(restored.digest(), filled().digest());
    let ann = Caller::Certificate {
        user: "ann".to_owned(),
    };
    let reads = |key: &'static str| restored.accounts.check_read(&ann, &key.into());
    assert_eq!(
        (reads("b"), reads("c")),
        (Ok(()), Err(AccountRefusal::Denied))
    );
}

#[test]
fn snapshot_contains_alarm_until_disarmed() {
    let mut state = with_accounts();
    let at = ApplyContext {
        index: Index(3),
        offset: 0,
        time: LogTime(0),
    };
    let before = written(&state);
    let alarm = Alarm { member: 7, kind: 1 };
    state.apply(at, Command::Raise(alarm)).unwrap();
    let mut restored = State::default();
    restored.restore(&mut &written(&state)[..]).unwrap();
    assert_eq!(
        (&restored.alarms, restored.digest()),
        (&[alarm].into(), state.digest())
    );
    restored.apply(at, Command::Disarm(alarm)).unwrap();
    assert_eq!(written(&restored), before);
}

/// The bytes are from the version before accounts. They hold a member's announcement and the key
/// "a".
#[test]
fn snapshot_from_version_before_accounts_round_trips() {
    let hex = "51524554434430314300000001b8aa88dfb1b1ebbc7d0764656661756c740116687474703a2f2f3132372e302e302e313a32 \
        343731310116687474703a2f2f3132372e302e302e313a3234373130005152434f4f52443102000000000000000000000000 \
        00000022ae1baaa2010000270400000000000001a475489a77f6f53458020000000000002f1a0a0000000000000001020000 \
        0000000000010000000000000000010000000100000061310000";
    let hex: String = hex.split_whitespace().collect();
    let bytes: Vec<_> = (0..hex.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap())
        .collect();
    let mut state = State::default();
    state.restore(&mut &bytes[..]).unwrap();
    assert_eq!(&state.store.contents().get(b"a").unwrap().value[..], b"1");
    assert_eq!(state.members.values().next().unwrap().name, "default");
    assert_eq!(written(&state), bytes);
}

#[test]
fn rejected_command_only_advances_time() {
    let mut state = with_accounts();
    let put =
        || quorate_coordination::Command::Transaction(Transaction::new().then(Put::new("b", "1")));
    let at = |time| ApplyContext {
        index: Index(3),
        offset: 0,
        time: LogTime(time),
    };
    let ann = || Caller::Certificate {
        user: "ann".to_owned(),
    };
    let before = state.store.contents().revision();
    let grant = quorate_coordination::Command::Grant {
        lease: Some(LeaseId(7)),
        ttl_seconds: 2,
    };
    state.apply(at(0), Command::As(ann(), grant)).unwrap();
    for time in 1..=10 {
        let refused = state.apply(at(time * 1000), Command::As(ann(), put()));
        assert_eq!(refused, Err(Refusal::Account(AccountRefusal::Denied)));
        let refused = state.apply(at(time * 1000), put().into());
        assert_eq!(refused, Err(Refusal::Account(AccountRefusal::NoName)));
    }
    assert_eq!(
        (
            state.store.contents().revision(),
            state.store.leases().next()
        ),
        (before, None)
    );
}

#[test]
fn snapshot_truncated_or_with_wrong_magic_is_rejected() {
    for mut bytes in [written(&filled()), written(&with_accounts())] {
        for length in 0..bytes.len() {
            assert!(
                State::default().restore(&mut &bytes[..length]).is_err(),
                "{length} bytes"
            );
        }
        bytes[0] ^= 1;
        assert!(State::proofread(0, &mut &bytes[..]).is_err());
    }
}

#[test]
fn timer_of_store_ends_expired_leases_despite_accounts() {
    let mut state = State::default();
    let at = ApplyContext {
        index: Index(3),
        offset: 0,
        time: LogTime(0),
    };
    state
        .apply(at, quorate_coordination::Command::MEASURE.into())
        .unwrap();
    for _ in 0..150 {
        state
            .apply(
                at,
                quorate_coordination::Command::Grant {
                    lease: None,
                    ttl_seconds: 2,
                }
                .into(),
            )
            .unwrap();
    }
    state.accounts = with_accounts().accounts;
    while state.store.leases().count() == 150 {
        state
            .apply(
                at,
                quorate_coordination::Command::Elapsed {
                    since_ms: u64::MAX,
                    waited_ms: 100,
                }
                .into(),
            )
            .unwrap();
    }
    let (_, command) = state.next_timer().expect("50 expired leases are left");
    state.apply(at, command).unwrap();
    assert_eq!(state.store.leases().count(), 0);
}

const AT: ApplyContext = ApplyContext {
    index: Index(3),
    offset: 0,
    time: LogTime(0),
};
const NO_SPACE: Answer = Err(Refusal::Store(quorate_coordination::Refusal::NoSpace));

fn put(state: &mut State, bytes: usize) -> Answer {
    let put = Transaction::new().then(Put::new("a", vec![0; bytes]));
    state.apply(AT, quorate_coordination::Command::Transaction(put).into())
}

fn restored(state: &State) -> State {
    let mut restored = State::default();
    restored.restore(&mut &written(state)[..]).unwrap();
    restored.version_agreed(state.version);
    assert_eq!(
        (restored.digest(), restored.size_bytes()),
        (state.digest(), state.size_bytes())
    );
    restored
}

/// Returns a state whose history has filled the quota of member 2, which is the lowest quota.
fn full() -> State {
    let mut state = State::default();
    state.version_agreed(LIMITS);
    for (member, bytes) in [(1, 1 << 30), (2, 1 << 20)] {
        state
            .apply(AT, Command::SetQuota(NodeId(member), Some(bytes)))
            .unwrap();
    }
    assert_eq!(put(&mut state, 1 << 20), NO_SPACE);
    assert!(
        state.active_alarms().is_empty(),
        "a large write alone raises no alarm"
    );
    assert!((0..200).any(|_| put(&mut state, 10_000) == NO_SPACE));
    assert!((1_000_000..=1 << 20).contains(&state.size_bytes()));
    assert_eq!(
        state.active_alarms(),
        [Alarm {
            member: 2,
            kind: Alarm::NO_SPACE
        }]
        .into()
    );
    state
}

#[test]
fn quota_exceeded_rejects_puts_and_grants_until_compaction() {
    let mut state = restored(&full());
    assert_eq!(put(&mut state, 0), NO_SPACE);
    assert_eq!(
        state.apply(
            AT,
            quorate_coordination::Command::Grant {
                lease: None,
                ttl_seconds: 9
            }
            .into()
        ),
        NO_SPACE
    );
    let delete = Transaction::new().then(quorate_coordination::Delete::new("a"));
    state
        .apply(
            AT,
            quorate_coordination::Command::Transaction(delete).into(),
        )
        .unwrap();
    state
        .apply(
            AT,
            quorate_coordination::Command::Compact(quorate_coordination::Revision(4)).into(),
        )
        .unwrap();
    assert_eq!(put(&mut state, 0), NO_SPACE, "too little was freed");
    state
        .apply(
            AT,
            quorate_coordination::Command::Compact(state.store.contents().revision()).into(),
        )
        .unwrap();
    assert!(state.watches().limits().alarms.is_empty());
    put(&mut state, 10_000).unwrap();
}

#[test]
fn quota_alarm_clears_if_disarmed_or_lowest_quota_rises() {
    let disarm = Command::Disarm(Alarm {
        member: 2,
        kind: Alarm::NO_SPACE,
    });
    for (command, is_cleared, has_room) in [
        (disarm, true, false),
        (Command::SetQuota(NodeId(1), Some(2 << 30)), false, false),
        (Command::SetQuota(NodeId(2), Some(2 << 20)), true, true),
        (Command::SetQuota(NodeId(2), None), true, true),
    ] {
        let mut state = full();
        state.apply(AT, command.clone()).unwrap();
        assert_eq!(state.active_alarms().is_empty(), is_cleared, "{command:?}");
        assert_eq!(
            (
                put(&mut state, 10_000).is_ok(),
                state.active_alarms().is_empty()
            ),
            (has_room, has_room)
        );
    }
}

#[test]
fn alarm_of_client_rejects_puts_once_all_members_are_upgraded() {
    let mut state = State::default();
    state.version_agreed(ALARMS);
    state
        .apply(
            AT,
            Command::Raise(Alarm {
                member: 0,
                kind: Alarm::NO_SPACE,
            }),
        )
        .unwrap();
    put(&mut state, 1).unwrap();
    state.version_agreed(LIMITS);
    assert_eq!(put(&mut state, 1), NO_SPACE);
}

#[test]
fn token_extension_survives_restore_and_revives_no_token() {
    let mut state = State::default();
    let extend = |state: &mut State, time, tokens| {
        let extension = TokenExtension {
            tokens,
            lifetime_ms: 5_000,
        };
        state
            .apply(
                ApplyContext {
                    time: LogTime(time),
                    ..AT
                },
                Command::ExtendTokens(extension),
            )
            .unwrap();
    };
    extend(&mut state, 10_000, vec![([1; 16], 9_900), ([2; 16], 5_000)]);
    let mut state = restored(&state);
    let feeds = state.watches();
    assert_eq!(
        [[1; 16], [2; 16]].map(|token| feeds.token_ends_ms(&token)),
        [Some(15_000), None]
    );
    assert_eq!(feeds.log_time(), LogTime(10_000));
    extend(&mut state, 20_000, vec![([1; 16], 15_000)]);
    assert_eq!(feeds.token_ends_ms(&[1; 16]), None);
}

fn delete_all() -> Command {
    let delete = quorate_coordination::Delete::new(quorate_coordination::KeyRange::all());
    quorate_coordination::Command::Transaction(Transaction::new().then(delete.return_previous()))
        .into()
}

#[test]
fn large_delete_and_negative_grant_are_refused_until_upgrade() {
    let grant = Command::Store(quorate_coordination::Command::Grant {
        lease: Some(LeaseId(-5)),
        ttl_seconds: 9,
    });
    assert_eq!(State::version_needed(&grant), LARGE_DELETES);
    let mut state = State::default();
    assert_eq!(state.machine_version(), LEASE_EXTENSIONS);
    state.version_agreed(LIMITS);
    put(&mut state, 33 << 20).unwrap();
    let digest = state.digest();
    for command in [grant.clone(), delete_all()] {
        assert!(state.apply(AT, command).is_err());
    }
    assert_eq!(state.digest(), digest);
    state.version_agreed(LARGE_DELETES);
    for command in [grant, delete_all()] {
        assert_eq!(state.apply(AT, command).err(), None);
    }
}

#[test]
fn full_quota_clears_by_one_delete_and_its_compaction() {
    for (version, has_room) in [(LIMITS, false), (LARGE_DELETES, true)] {
        let mut state = State::default();
        state.version_agreed(version);
        state
            .apply(AT, Command::SetQuota(NodeId(1), Some(1 << 20)))
            .unwrap();
        let is_full = (0..5_000).any(|number| {
            let put = Transaction::new().then(Put::new(number.to_string(), "1"));
            state.apply(AT, quorate_coordination::Command::Transaction(put).into()) == NO_SPACE
        });
        assert!(is_full);
        state.apply(AT, delete_all()).unwrap();
        let compact = quorate_coordination::Command::Compact(state.store.contents().revision());
        state.apply(AT, compact.into()).unwrap();
        assert_eq!(put(&mut restored(&state), 1).is_ok(), has_room, "{version}");
    }
}

#[test]
fn state_with_many_keys_may_block_also_after_their_delete() {
    let mut state = State::default();
    for number in 0..=INLINE_KEYS_MAX {
        assert!(!state.may_block());
        let put = Transaction::new().then(Put::new(number.to_string(), ""));
        state
            .apply(AT, quorate_coordination::Command::Transaction(put).into())
            .unwrap();
    }
    assert!(state.may_block());
    state.apply(AT, delete_all()).unwrap();
    assert!(restored(&state).may_block());
}

fn extension(term: u64, is_repetition: bool) -> Command {
    Command::ExtendLeases {
        term,
        is_repetition,
        leases: vec![LeaseId(1), LeaseId(2)],
    }
}

#[test]
fn lease_extension_matches_golden_bytes_and_needs_its_version() {
    let command = extension(7, true);
    assert_eq!(encoded(&command).unwrap()[..], [8, 7, 1, 2, 2, 4]);
    assert_eq!(State::version_needed(&command), 5);
}

#[test]
fn lease_is_extended_by_one_term_between_renewals_also_after_restore() {
    use quorate_coordination::Command::{Elapsed, Grant, Renew};
    let lease = LeaseId(1);
    let grant = Grant {
        lease: Some(lease),
        ttl_seconds: 15,
    };
    let second = Elapsed {
        since_ms: u64::MAX,
        waited_ms: 1000,
    };
    let mut state = State::default();
    state.version_agreed(LEASE_EXTENSIONS);
    for (command, left_seconds) in [
        (grant.into(), 14),
        (extension(2, false), 14),
        (extension(2, true), 14),
        (extension(3, false), 13),
        (extension(3, true), 12),
        (Renew(vec![lease]).into(), 14),
        (extension(3, true), 13),
        (extension(4, false), 14),
    ] {
        state.apply(AT, command.clone()).unwrap();
        state.apply(AT, second.clone().into()).unwrap();
        state = restored(&state);
        let status = state.store.lease(lease).unwrap();
        assert_eq!(status.left_seconds, left_seconds, "{command:?}");
    }
}

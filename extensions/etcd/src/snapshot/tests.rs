//! Tests that states round-trip through snapshots, and that databases with etcd's peculiarities are
//! imported.

use std::io::Cursor;

use bytes::Bytes;
use prost::Message;
use quorate::admin::NewCluster;
use quorate::backup::{BackupInfo, restore_backup};
use quorate::local::MemoryLog;
use quorate::machine::{Index, LogTime, Snapshot};
use quorate::{ApplyContext, NodeId, Raft, StateMachine};
use quorate_consensus_api::Prng;
use quorate_coordination::{
    Command, Delete, Event, KeyRange, LeaseId, Put, RangeQuery, Revision, Transaction,
};
use sha2::{Digest, Sha256};

use super::bolt::{Bucket, Reader, Writer};
use super::export::Database;
use super::import::Imported;
use super::schema::{self, RevisionKey};
use super::*;
use crate::accounts::{Access, AccountChange, AccountRefusal, Caller, Hidden};
use crate::state::{self, State};
use crate::wire::KeyValue;

const AT: ApplyContext = ApplyContext {
    index: Index(1),
    offset: 0,
    time: LogTime(0),
};

/// Returns a state with accounts, after `commands` random commands.
fn random_state(seed: u64, commands: u64) -> State {
    let mut state = State::default();
    state.version_agreed(state.machine_version());
    let rng = &mut Prng::of(seed, NodeId(1));
    for _ in 0..commands {
        let key = format!("k{}", rng.below(20));
        let lease = LeaseId([-5, 1, 2][rng.below(3) as usize]);
        let put = Put::new(key.clone(), vec![7; rng.below(3000) as usize]);
        let command = match rng.below(12) {
            0 => Command::Grant {
                lease: Some(lease),
                ttl_seconds: 100 + rng.below(100),
            },
            1 => Command::Revoke(lease),
            2 => Command::Compact(Revision(rng.below(state.store.contents().revision().0 + 1))),
            3 => Command::Transaction(Transaction::new().then(Delete::new(KeyRange::prefix(key)))),
            4 | 5 => Command::Transaction(Transaction::new().then(put.lease(lease))),
            6 => Command::Transaction(Transaction::new().then(put).then(Put::new("also", ""))),
            _ => Command::Transaction(Transaction::new().then(put)),
        };
        let _ = state.apply(AT, command.into());
    }
    let root = || "root".to_owned();
    let ann = || "ann".to_owned();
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
            name: ann(),
            password: Some(Hidden(format!("hash {seed}"))),
        },
        AccountChange::AddRole { name: role() },
        AccountChange::Permit {
            role: role(),
            key: "a".into(),
            range_end: "c".into(),
            access: Access::Read,
        },
        AccountChange::GrantRole {
            user: ann(),
            role: role(),
        },
        AccountChange::Enable {
            key: Hidden([7; 32]),
        },
    ] {
        state
            .apply(AT, state::Command::Account(Caller::Server, change))
            .unwrap();
    }
    state
}

fn database(state: &State) -> Vec<u8> {
    let database = Database::new(&state.store, &state.accounts, "old", true);
    Writer::new(|| database.buckets()).chunk(usize::MAX)
}

fn with_hash(mut file: Vec<u8>) -> Vec<u8> {
    let hash = Sha256::digest(&file);
    file.extend_from_slice(&hash);
    file
}

fn changes(state: &State) -> Vec<Event> {
    state.store.contents().export().collect()
}

/// Imports a database, and asserts that the state round-trips through the state machine's own
/// snapshot.
fn imported(database: &[u8]) -> io::Result<Imported> {
    let imported = Imported::read(
        Reader::open(Cursor::new(database), database.len() as u64)?,
        b"hash",
    )?;
    let mut bytes = Vec::new();
    let mut restored = State::default();
    imported.state.snapshot().write_to(&mut bytes).unwrap();
    restored.restore(&mut &bytes[..]).unwrap();
    assert_eq!(
        (restored.digest(), changes(&restored)),
        (imported.state.digest(), changes(&imported.state))
    );
    Ok(imported)
}

#[test]
fn state_with_history_leases_and_accounts_round_trips() {
    for seed in 0..40 {
        let state = random_state(seed, 4 * seed);
        let Imported {
            state: reimported,
            cluster,
            warnings,
        } = imported(&database(&state)).unwrap();
        assert_eq!(
            (cluster.as_deref(), warnings.len()),
            (Some("old"), 0),
            "seed {seed}"
        );
        assert_eq!(
            (reimported.store.digest(), changes(&reimported)),
            (state.store.digest(), changes(&state)),
            "{seed}"
        );
        for lease in state.store.leases() {
            assert_eq!(
                reimported.store.lease(lease).unwrap().keys,
                state.store.lease(lease).unwrap().keys
            );
        }
        assert_eq!(
            reimported.accounts.account_list(),
            state.accounts.account_list()
        );
        assert_eq!(
            (
                reimported.accounts.revision(),
                reimported.accounts.is_enabled()
            ),
            (state.accounts.revision(), true)
        );
    }
    let empty = imported(&database(&State::default())).unwrap().state;
    assert_eq!(
        (empty.digest(), empty.accounts.is_untouched()),
        (State::default().digest(), true)
    );
}

#[test]
fn imported_key_depends_on_passwords_and_admits_no_passwordless_user() {
    let accounts = |seed| {
        imported(&database(&random_state(seed, 0)))
            .unwrap()
            .state
            .accounts
    };
    assert_eq!(accounts(1).key(), accounts(1).key());
    assert_ne!(accounts(1).key(), accounts(2).key());
    let root = Caller::Password {
        user: "root".to_owned(),
        since: accounts(1).revision(),
    };
    assert_eq!(
        accounts(1).check_root(&root),
        Err(AccountRefusal::InvalidToken)
    );
}

/// Revision, key, creation revision and version. Version 0 marks a tombstone.
type Record = (u64, &'static str, i64, i64);

/// Imports a database like etcd's, with a finished and a scheduled compaction. The key "leased"
/// refers to a missing lease.
fn import_etcd_database(compactions: [u64; 2], records: &[Record]) -> Imported {
    let revision_key = |revision, sub_revision, is_delete| {
        RevisionKey {
            revision: Revision(revision),
            sub_revision,
            is_delete,
        }
        .encode()
    };
    let keys = (0..).zip(records).map(
        |(sub_revision, &(revision, key, create_revision, version))| {
            let mod_revision = revision.cast_signed();
            let lease = if key == "leased" { -5 } else { 0 };
            let pair = KeyValue {
                key: key.into(),
                create_revision,
                mod_revision,
                version,
                value: "v".into(),
                lease,
            };
            (
                revision_key(revision, sub_revision, version == 0),
                Bytes::from(pair.encode_to_vec()),
            )
        },
    );
    let keys: Vec<_> = keys.collect();
    let meta = [0, 1].map(|at| {
        (
            Bytes::from(schema::COMPACTIONS[at]),
            revision_key(compactions[at], 0, false),
        )
    });
    let buckets = || {
        let keys = keys.clone().into_iter();
        let meta = meta.clone().into_iter();
        vec![
            Bucket::new(schema::KEYS, keys),
            Bucket::new(schema::META, meta),
        ]
    };
    let first = imported(&Writer::new(buckets).chunk(usize::MAX)).unwrap();
    let again = imported(&database(&first.state)).unwrap().state;
    assert_eq!(
        (again.digest(), changes(&again)),
        (first.state.digest(), changes(&first.state))
    );
    first
}

/// Returns the oldest and the newest revision.
fn revision_range(imported: &Imported) -> (u64, u64) {
    let contents = imported.state.store.contents();
    (contents.compacted().0, contents.revision().0)
}

fn versions_at(imported: &Imported, revision: u64) -> Vec<u64> {
    let query = RangeQuery::new(KeyRange::all()).at(Revision(revision));
    imported
        .state
        .store
        .contents()
        .range(&query)
        .unwrap()
        .pairs
        .iter()
        .map(|pair| pair.version)
        .collect()
}

#[test]
fn import_changes_at_compaction_need_no_predecessors() {
    let found = import_etcd_database(
        [9, 9],
        &[
            (4, "a", 2, 2),
            (9, "b", 3, 5),
            (9, "c", 0, 0),
            (10, "b", 3, 6),
        ],
    );
    assert_eq!((revision_range(&found), found.warnings.len()), ((9, 10), 0));
    assert_eq!(
        (versions_at(&found, 9), versions_at(&found, 10)),
        (vec![2, 5], vec![2, 6])
    );
    assert!(changes(&found.state)[2].is_delete);
}

#[test]
fn import_without_newest_change_keeps_revision() {
    assert_eq!(
        revision_range(&import_etcd_database([9, 9], &[(4, "a", 2, 2)])),
        (9, 9)
    );
    assert_eq!(
        revision_range(&import_etcd_database([3, 9], &[(4, "a", 2, 2)])),
        (9, 9),
        "the compaction was in progress"
    );
    assert_eq!(
        revision_range(&import_etcd_database(
            [0, 0],
            &[(2, "a", 2, 1), (1000, "", 0, 1)]
        )),
        (1000, 1000),
        "the revision was bumped"
    );
}

#[test]
fn import_during_compaction_drops_leftovers() {
    let found = import_etcd_database(
        [0, 7],
        &[
            (3, "a", 0, 0),
            (4, "b", 2, 2),
            (5, "b", 0, 0),
            (8, "a", 8, 1),
        ],
    );
    assert_eq!(
        (
            revision_range(&found),
            versions_at(&found, 7),
            versions_at(&found, 8)
        ),
        ((7, 8), vec![], vec![1])
    );
}

#[test]
fn import_with_history_gap_compacts_up_to_gap() {
    let found = import_etcd_database(
        [0, 0],
        &[
            (2, "a", 2, 1),
            (3, "a", 2, 2),
            (7, "a", 2, 3),
            (8, "b", 8, 1),
        ],
    );
    assert_eq!(
        (
            revision_range(&found),
            versions_at(&found, 6),
            versions_at(&found, 8)
        ),
        ((6, 8), vec![2], vec![3, 1])
    );
    assert!(found.warnings[0].contains("compacted at revision 6"));
    let found = import_etcd_database([0, 0], &[(2, "a", 2, 1), (3, "a", 2, 7), (4, "a", 2, 8)]);
    assert_eq!(
        (revision_range(&found), versions_at(&found, 3)),
        ((3, 4), vec![7])
    );
}

#[test]
fn import_key_with_missing_lease_keeps_key() {
    let found = import_etcd_database([0, 0], &[(2, "leased", 2, 1)]);
    let lease = found.state.store.lease(LeaseId(-5)).unwrap();
    assert_eq!(
        (lease.keys, lease.ttl_seconds > 1 << 30),
        (vec![Bytes::from("leased")], true)
    );
    assert!(found.warnings[0].contains("leases that it lacks"));
}

#[test]
fn import_flipped_bytes_fails_or_gives_valid_state() {
    let mut file = database(&random_state(5, 12));
    let rng = &mut Prng::of(1, NodeId(1));
    let structural: Vec<_> = (0..file.len())
        .filter(|at| ![0, 7].contains(&file[*at]))
        .collect();
    for _ in 0..2000 {
        let at = structural[rng.below(structural.len() as u64) as usize];
        let flipped = 1_u8 << rng.below(8);
        file[at] ^= flipped;
        if let Err(error) = imported(&file) {
            assert_eq!(
                error.kind(),
                io::ErrorKind::InvalidData,
                "byte {at}: {error}"
            );
        }
        file[at] ^= flipped;
    }
}

fn backup_of(file: &[u8]) -> io::Result<Vec<u8>> {
    let mut backup = Vec::new();
    snapshot_to_backup(Cursor::new(file), &mut backup).map(|_| backup)
}

#[test]
fn invalid_file_error_names_cause() {
    let file = with_hash(database(&random_state(1, 10)));
    let mut flipped = file.clone();
    flipped[3000] ^= 1;
    let other = Writer::new(|| vec![Bucket::new("other", std::iter::empty())]).chunk(usize::MAX);
    for (file, cause) in [
        (&flipped[..], "SHA-256"),
        (&file[..file.len() - 1], "ends early"),
        (&file[..file.len() - 512], "ends early"),
        (&[][..], "not a snapshot"),
        (&[1; 544][..], "not a snapshot"),
        (&other[..], "not a snapshot"),
    ] {
        let refusal = backup_of(file).unwrap_err().to_string();
        assert!(refusal.contains(cause), "{cause}: {refusal}");
    }
}

async fn restored(backup: Vec<u8>) -> State {
    let new = NewCluster {
        name: "new".to_owned(),
        members: vec![NodeId(1)],
    };
    let backup = Cursor::new(backup);
    let log = (NodeId(1), MemoryLog::new());
    restore_backup::<Raft, _>("old", backup, &new, log, State::default())
        .await
        .unwrap()
}

#[tokio::test]
async fn backup_from_snapshot_is_deterministic_and_restorable() {
    let mut state = random_state(3, 50);
    let long = Command::Transaction(Transaction::new().then(Put::new("long", vec![1; 1 << 20])));
    state
        .apply(AT, state::Command::As(Caller::Server, long))
        .unwrap();
    let backup = backup_of(&with_hash(database(&state))).unwrap();
    assert!(backup == backup_of(&database(&state)).unwrap());
    let info = BackupInfo::read(Cursor::new(backup.clone())).await.unwrap();
    assert_eq!(info.version.machine, state.machine_version());
    assert_eq!(restored(backup).await.store.digest(), state.store.digest());
}

#[test]
fn import_warns_of_alarms_unknown_buckets_and_changed_leases() {
    let record = |key: Vec<u8>, value: Vec<u8>| (Bytes::from(key), Bytes::from(value));
    let alarm = crate::wire::AlarmMember {
        member_id: 0xab,
        alarm: state::Alarm::CORRUPT,
    };
    let lease = |id: i64, ttl_seconds| {
        let lease = schema::Lease { id, ttl_seconds };
        record(id.to_be_bytes().to_vec(), lease.encode_to_vec())
    };
    let buckets = || {
        let alarms = [record(alarm.encode_to_vec(), Vec::new())];
        vec![
            Bucket::new(schema::ALARMS, alarms.into_iter()),
            Bucket::new(schema::KEYS, std::iter::empty()),
            Bucket::new(schema::LEASES, [lease(1, 1), lease(2, 60)].into_iter()),
            Bucket::new(schema::META, std::iter::empty()),
            Bucket::new("novel", std::iter::empty()),
        ]
    };
    let found = imported(&Writer::new(buckets).chunk(usize::MAX)).unwrap();
    let expected = [
        "1 of its leases",
        "CORRUPT of member ab is not carried over",
        "\"novel\" is unknown",
    ];
    assert_eq!(found.warnings.len(), expected.len(), "{:?}", found.warnings);
    for (warning, words) in found.warnings.iter().zip(expected) {
        assert!(warning.contains(words), "{warning}");
    }
}

#[test]
fn state_warns_of_dropped_alarm_invalid_hash_and_full_accounts() {
    let mut state = random_state(1, 0);
    assert_eq!(state.restore_warnings(), [""; 0]);
    state.alarms.insert(state::Alarm {
        member: 1,
        kind: state::Alarm::NO_SPACE,
    });
    assert!(state.restore_warnings()[0].contains("NOSPACE of member 1"));
    let name = "r".repeat(16 << 20);
    let add = state::Command::Account(Caller::Server, AccountChange::AddRole { name });
    state.apply(AT, add).unwrap();
    let warnings = state.startup_warnings(&crate::ServerConfig::default());
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert!(
        warnings[0].contains("\"ann\" cannot log in"),
        "{warnings:?}"
    );
    assert!(warnings[1].contains("none can be added"), "{warnings:?}");
}
